import { describe, expect, it, onTestFinished, vi } from "vitest";

import { RetryBudget } from "../../src/retry/retry-budget.js";
import type { FailedCall } from "../../src/retry/retry-budget.js";
import type { Op } from "../../src/api/error.js";
import fc from "../fast-check.js";

// The retry budget starts with 10 tokens and a reserve of 5 for completions. A retry costs 1, or 2 after a timeout.
const second = 1000;
const hour = 3_600_000;
const delayMaxMs = 2000;
const timeout = "deadline_exceeded";

/** Returns `n` failed calls. `record` clears their `retryable` flag if the budget denies the retry. */
function failures(n: number, op: Op, code = "unavailable", overrides: Partial<FailedCall> = {}): FailedCall[] {
  return Array.from(
    { length: n }, () => ({ op, code, reason: "", notApplied: true, retryAfterMs: 0, retryable: true, jitter: -1, ...overrides }),
  );
}

function retriesAllowed(failed: readonly FailedCall[]): number {
  return failed.filter((f) => f.retryable).length;
}

function setup(): { budget: RetryBudget; now: { ms: number } } {
  const now = { ms: 5 };
  return { budget: new RetryBudget(delayMaxMs, 0, () => now.ms), now };
}

describe("the budget limits retries per item", () => {
  // Columns: name, earlier successes, idle time, the failures, and how many of them are retried.
  const rows: readonly (readonly [string, number, number, readonly FailedCall[], number])[] = [
    ["one request of many claims", 0, 0, failures(500, "claim"), 10],
    ["timeouts cost double", 0, 0, failures(500, "claim", timeout), 5],
    ["completions have a reserve", 0, 0, failures(500, "complete"), 15],
    ["completions that timed out", 0, 0, failures(500, "complete", timeout), 7],
    ["claims cannot use the completions' reserve", 0, 0, [...failures(500, "claim"), ...failures(500, "complete")], 15],
    ["releases have no reserve", 0, 0, failures(500, "release"), 10],
    ["extensions have no reserve", 0, 0, failures(500, "extend"), 10],
    ["failures that are not retryable cost nothing", 0, 0,
      [...failures(20, "claim", "internal", { retryable: false }), ...failures(10, "claim")], 10],
    ["a retry delay above the maximum costs nothing", 0, 0,
      [...failures(20, "claim", "unavailable", { retryAfterMs: delayMaxMs + 1 }), ...failures(7, "claim")], 7],
    ["a retry delay at the maximum is retried", 0, 0, failures(9, "claim", "unavailable", { retryAfterMs: delayMaxMs }), 9],
    ["each success earns a tenth of a token", 1000, 0, failures(500, "claim"), 110],
    ["the reserve earns half as much", 1000, 0, failures(500, "complete"), 110 + 55],
    ["earned tokens decay", 1000, 10 * second, failures(500, "claim"), 10 + 36], // 100/e
    ["earned tokens decay to the base budget", 1000, hour, failures(500, "claim"), 10],
    ["a clock that steps back changes nothing", 1000, -hour, failures(500, "claim"), 110],
  ];
  it.each(rows)("%s", (_, succeeded, idleMs, failed, want) => {
    const { budget, now } = setup();
    budget.record(succeeded, []);
    now.ms += idleMs;
    budget.record(0, failed);
    expect(retriesAllowed(failed)).toBe(want);
  });
});

it("successes refill the budget, and time slowly refills only the reserve", () => {
  const { budget, now } = setup();
  const retriesFor = (op: Op, n: number, succeeded = 0): number => {
    const failed = failures(n, op, "");
    budget.record(succeeded, failed);
    return retriesAllowed(failed);
  };
  retriesFor("complete", 500);
  now.ms += hour;
  expect(retriesFor("claim", 1), "time alone must not refill the budget").toBe(0);
  expect(retriesFor("complete", 20), "an hour fills the reserve").toBe(5);
  expect(retriesFor("claim", 2, 11)).toBe(1); // 11, because tenths do not add up to 1
  retriesFor("complete", 20);
  now.ms += 11 * second;
  expect(retriesFor("complete", 20)).toBe(1);
});

it("calls that fail together get the same jitter", () => {
  const draws = [0.25, 0.75];
  const random = vi.spyOn(Math, "random").mockImplementation(() => draws.shift() ?? 0);
  onTestFinished(() => random.mockRestore());
  const budget = new RetryBudget(delayMaxMs, 0, () => 0);
  const [first, second] = [failures(20, "claim"), failures(3, "complete")];
  budget.record(0, first);
  budget.record(0, second);
  expect(new Set(first.map((f) => f.jitter))).toEqual(new Set([0.25]));
  expect(new Set(second.map((f) => f.jitter))).toEqual(new Set([0.75]));
});

it("the successes counter changes exactly when a call succeeds", () => {
  const { budget } = setup();
  const seen = [budget.successes];
  for (const [succeeded, failed] of [[0, 5], [1, 0], [0, 0], [7, 7]] as const) {
    budget.record(succeeded, failures(failed, "claim"));
    seen.push(budget.successes);
  }
  expect(seen.map((n, i) => i > 0 && n !== seen[i - 1])).toEqual([false, false, true, false, true]);
});

it("spend charges the same costs as record", () => {
  const { budget } = setup();
  const spendAll = (op: Op, code = ""): number => Array.from({ length: 30 }).filter(() => budget.spend({ op, code })).length;
  // The 10 tokens pay for 5 timeouts, which leaves none. The reserve of 5 pays for 2 timeouts and 1 other failure.
  expect([
    spendAll("lookup", timeout), spendAll("lookup"), spendAll("complete", timeout), spendAll("complete"),
  ]).toEqual([5, 0, 2, 1]);
});

it("in random histories, retries never exceed the initial and earned tokens", async () => {
  const step = fc.record({
    passed: fc.nat(20_000),
    succeeded: fc.nat(50),
    failed: fc.nat(50),
    op: fc.constantFrom<Op>("claim", "complete", "release"),
    code: fc.constantFrom("unavailable", timeout),
  });
  await fc.assert(
    fc.property(fc.array(step), (steps) => {
      const { budget, now } = setup();
      let [plain, all, earned, refilled] = [0, 0, 0, 0.001]; // `plain` is spent on calls other than completions
      for (const { passed, succeeded, failed, op, code } of steps) {
        now.ms += passed;
        const fs = failures(failed, op, code);
        budget.record(succeeded, fs);
        earned += succeeded / 10;
        if (succeeded > 0) refilled += passed / 10_000;
        const spent = retriesAllowed(fs) * (code === timeout ? 2 : 1);
        all += spent;
        if (op !== "complete") plain += spent;
        expect(plain).toBeLessThanOrEqual(10 + earned + refilled);
        expect(all).toBeLessThanOrEqual(15 + 1.5 * earned + now.ms / 10_000 + refilled);
      }
    }),
  );
});

it("one wave of timeouts every 20 s is retried for free", () => {
  let now = 0;
  const budget = new RetryBudget(delayMaxMs, 5000, () => now);
  const retried = [0, 499, 500, 4999, 5000, 19_999, 20_000].map((ms) => {
    now = ms;
    if (ms === 4999) budget.record(1, []);
    const calls = failures(40, "claim", timeout);
    budget.record(0, calls);
    return calls.filter(({ retryable }) => retryable).length;
  });
  // A wave lasts 500 ms, or the try timeout of 5 s once a call has succeeded. Outside it, the 10 tokens pay for 5 retries.
  expect(retried).toEqual([40, 40, 5, 40, 0, 0, 40]);
});

it("lets a quiet client retry again long after an outage", () => {
  let now = 0;
  const budget = new RetryBudget(delayMaxMs, 5000, () => now);
  const retried = (notApplied: boolean) => {
    const calls = failures(20, "claim", "unavailable", { notApplied });
    budget.record(0, calls);
    return retriesAllowed(calls);
  };
  expect(retried(true)).toBe(10);
  now += hour;
  expect(retried(true)).toBe(0); // the outage may still last
  now += hour;
  budget.record(1, []);
  // A success has refilled the 10 tokens. Failures with an unknown outcome, as on a dead connection, are retried for free.
  expect([retried(true), retried(false)]).toEqual([10, 20]);
});
