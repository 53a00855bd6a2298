import { describe, expect, it, onTestFinished, vi } from "vitest";

import { RetryBudget } from "../../src/retry/retry-budget.js";
import type { FailedCall } from "../../src/retry/retry-budget.js";
import type { Op } from "../../src/api/error.js";
import fc from "../fast-check.js";

const second = 1000;
const hour = 3_600_000;
const patient = 2000;
const timeout = "deadline_exceeded";

/** Failures of one kind that the budget is asked about. */
function failures(n: number, op: Op, code = "unavailable", more: Partial<FailedCall> = {}): FailedCall[] {
  return Array.from({ length: n }, () => ({ op, code, reason: "", notApplied: true, retryAfterMs: 0, retryable: true, jitter: -1, ...more }));
}

function granted(failed: readonly FailedCall[]): number {
  return failed.filter((f) => f.retryable).length;
}

function setup(): { budget: RetryBudget; now: { ms: number } } {
  const now = { ms: 5 };
  return { budget: new RetryBudget(patient, 0, () => now.ms), now };
}

describe("the budget counts items", () => {
  // So many succeed, then time passes, then these fail, of whom so many are sent again.
  const rows: readonly (readonly [string, number, number, readonly FailedCall[], number])[] = [
    ["one request of many claims", 0, 0, failures(500, "claim"), 10],
    ["time-outs cost more", 0, 0, failures(500, "claim", timeout), 5],
    ["completions have a reserve", 0, 0, failures(500, "complete"), 15],
    ["completions that timed out", 0, 0, failures(500, "complete", timeout), 7],
    ["claims leave completions theirs", 0, 0, [...failures(500, "claim"), ...failures(500, "complete")], 15],
    ["releases have none", 0, 0, failures(500, "release"), 10],
    ["extensions have none", 0, 0, failures(500, "extend"), 10],
    ["what is not to be sent again costs nothing", 0, 0,
      [...failures(20, "claim", "internal", { retryable: false }), ...failures(10, "claim")], 10],
    ["who must wait longer than calls do costs nothing", 0, 0,
      [...failures(20, "claim", "unavailable", { retryAfterMs: patient + 1 }), ...failures(7, "claim")], 7],
    ["who must wait as long as calls do is sent again", 0, 0, failures(9, "claim", "unavailable", { retryAfterMs: patient }), 9],
    ["successes earn a tenth", 1000, 0, failures(500, "claim"), 110],
    ["and half of that for completions", 1000, 0, failures(500, "complete"), 110 + 55],
    ["earnings fade", 1000, 10 * second, failures(500, "claim"), 10 + 36], // 100/e
    ["to what everybody has", 1000, hour, failures(500, "claim"), 10],
    ["a clock that steps back changes nothing", 1000, -hour, failures(500, "claim"), 110],
  ];
  it.each(rows)("%s", (_, succeeded, idleMs, failed, want) => {
    const { budget, now } = setup();
    budget.record(succeeded, []);
    now.ms += idleMs;
    budget.record(0, failed);
    expect(granted(failed)).toBe(want);
  });
});

it("spent tokens come back with successes; those of the reserve, slowly, with time", () => {
  const { budget, now } = setup();
  const ask = (op: Op, n: number, succeeded = 0): number => {
    const failed = failures(n, op, "");
    budget.record(succeeded, failed);
    return granted(failed);
  };
  ask("complete", 500);
  now.ms += hour;
  expect(ask("claim", 1), "time filled the budget").toBe(0);
  expect(ask("complete", 20), "an hour fills the reserve").toBe(5);
  expect(ask("claim", 2, 11)).toBe(1); // 11, because tenths do not add up to 1
  ask("complete", 20);
  now.ms += 11 * second;
  expect(ask("complete", 20)).toBe(1);
});

it("those that failed together come back together", () => {
  const draws = [0.25, 0.75];
  const random = vi.spyOn(Math, "random").mockImplementation(() => draws.shift() ?? 0);
  onTestFinished(() => random.mockRestore());
  const budget = new RetryBudget(patient, 0, () => 0);
  const [first, second] = [failures(20, "claim"), failures(3, "complete")];
  budget.record(0, first);
  budget.record(0, second);
  expect(new Set(first.map((f) => f.jitter))).toEqual(new Set([0.25]));
  expect(new Set(second.map((f) => f.jitter))).toEqual(new Set([0.75]));
});

it("alive changes whenever anything succeeds", () => {
  const { budget } = setup();
  const seen = [budget.successes];
  for (const [succeeded, failed] of [[0, 5], [1, 0], [0, 0], [7, 7]] as const) {
    budget.record(succeeded, failures(failed, "claim"));
    seen.push(budget.successes);
  }
  expect(seen.map((n, i) => i > 0 && n !== seen[i - 1])).toEqual([false, false, true, false, true]);
});

it("spend pays as settle does", () => {
  const { budget } = setup();
  const many = (op: Op, code = ""): number => Array.from({ length: 30 }).filter(() => budget.spend({ op, code })).length;
  expect([many("lookup", timeout), many("lookup"), many("complete", timeout), many("complete")]).toEqual([5, 0, 2, 1]);
});

it("never grants more than it had and earned, whatever happens", () => {
  const step = fc.record({
    passed: fc.nat(20_000),
    succeeded: fc.nat(50),
    failed: fc.nat(50),
    op: fc.constantFrom<Op>("claim", "complete", "release"),
    code: fc.constantFrom("unavailable", timeout),
  });
  fc.assert(
    fc.property(fc.array(step), (steps) => {
      const { budget, now } = setup();
      let [plain, all, earned, refilled] = [0, 0, 0, 0.001]; // spent on what is not a completion, and on anything
      for (const { passed, succeeded, failed, op, code } of steps) {
        now.ms += passed;
        const fs = failures(failed, op, code);
        budget.record(succeeded, fs);
        earned += succeeded / 10;
        if (succeeded > 0) refilled += passed / 10_000;
        const spent = granted(fs) * (code === timeout ? 2 : 1);
        all += spent;
        if (op !== "complete") plain += spent;
        expect(plain).toBeLessThanOrEqual(10 + earned + refilled);
        expect(all).toBeLessThanOrEqual(15 + 1.5 * earned + now.ms / 10_000 + refilled);
      }
    }),
  );
});

it("retries one wave of timeouts for free in 20 s", () => {
  let now = 0;
  const budget = new RetryBudget(patient, 5000, () => now);
  const retried = [0, 499, 500, 4999, 5000, 19_999, 20_000].map((ms) => {
    now = ms;
    if (ms === 4999) budget.record(1, []);
    const calls = failures(40, "claim", timeout);
    budget.record(0, calls);
    return calls.filter(({ retryable }) => retryable).length;
  });
  expect(retried).toEqual([40, 40, 5, 40, 0, 0, 40]);
});

it("lets a quiet client retry again long after an outage", () => {
  let now = 0;
  const budget = new RetryBudget(patient, 5000, () => now);
  const retried = (notApplied: boolean) => {
    const calls = failures(20, "claim", "unavailable", { notApplied });
    budget.record(0, calls);
    return granted(calls);
  };
  expect(retried(true)).toBe(10);
  now += hour;
  expect(retried(true)).toBe(0); // the outage may still last
  now += hour;
  budget.record(1, []);
  expect([retried(true), retried(false)]).toEqual([10, 20]);
});
