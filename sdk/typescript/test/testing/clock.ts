/** What only a clock that the test moves can show: every boundary is half open. */

import { describe, expect, it } from "vitest";
import type { ClaimResponse } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, Evidence, Outcome, Settlement, Status } from "../../src/gen/warifu/v1/claim_pb.js";
import type { ConsumerPolicy } from "../../src/testing.js";
import { createMemoryServer } from "../../src/testing.js";
import { rawClientOver } from "./raw.js";
import { bytes, digest, done, id, own, other, seconds } from "./scene.js";

const hour = 3_600_000;
const lease = 30_000;
const event = { consumer: "c", eventId: "e" };

function scene(policy: ConsumerPolicy = {}) {
  const server = createMemoryServer({ start: new Date(1_700_000_000_000) });
  server.consumer("c", { windowMs: hour, retentionMs: 2 * hour, ...policy });
  const rpc = rawClientOver(server.transport, server.apiKey);
  const claim = (attemptId: string, more: object = {}): Promise<ClaimResponse> => rpc.claim({ ...event, attemptId, ...more });
  const decided = async (attemptId: string, more?: object): Promise<string> => {
    const { decision, grant } = await claim(attemptId, more);
    return grant === undefined ? Decision[decision] : `GRANTED ${String(grant.attempt)}${grant.recorded ? " recorded" : ""}`;
  };
  const complete = async (attemptId: string, fence = 0n): Promise<string | undefined> =>
    Status[(await rpc.complete({ ...event, attemptId, fence, completion: done })).status];
  const expiresAt = (): number => (server.lookup("c", "e").expiresAt?.getTime() ?? 0) - 1_700_000_000_000;
  return { server, rpc, claim, decided, complete, expiresAt, clock: server.clock };
}

describe("a lease", () => {
  it.each([
    [{}, "GRANTED 2"],
    [{ hold: true }, "IN_DOUBT"],
    [{ attemptsMax: 1 }, "IN_DOUBT"],
    [{ attemptsMax: 2 }, "GRANTED 2"],
  ] as const)("ends exactly at its end: %o", async (policy, then) => {
    const { clock, decided } = scene(policy);
    expect(await decided(own)).toBe("GRANTED 1");
    clock.advance(lease - 0.001);
    expect(await decided(other)).toBe("IN_PROGRESS");
    clock.advance(0.001);
    expect(await decided(other)).toBe(then);
  });

  it("is renewed by its own attempt, also at the cap, as long as nobody met it there", async () => {
    const { clock, claim, decided } = scene({ attemptsMax: 1 });
    const first = await claim(own);
    clock.advance(2 * lease);
    const again = await claim(own);
    expect([again.grant?.fence, again.grant?.leaseRemaining?.seconds]).toEqual([first.grant?.fence, 30n]);
    expect(await decided(other)).toBe("IN_PROGRESS");
  });

  it("is told by what is left of it", async () => {
    const { clock, claim, rpc } = scene({ leaseMaxMs: 60_000, holdMaxMs: 100_000 });
    const { grant } = await claim(own);
    clock.advance(12_345.678);
    const { grant: again } = await claim(own);
    expect(again?.leaseRemaining).toMatchObject({ seconds: 17n, nanos: 654_322_000 });
    expect((await claim(other)).retryAfter).toMatchObject({ seconds: 5n, nanos: 0 });
    clock.advance(15_000);
    expect((await claim(other)).retryAfter).toMatchObject({ seconds: 2n, nanos: 655_000_000 });
    const items = [{ ...event, attemptId: own, fence: grant?.fence ?? 0n, lease: seconds(60) }];
    for (const left of [60n, 52n, 32n]) { // up to 100 s from the grant
      const answer = (await rpc.extend({ items })).results[0]?.result;
      expect(answer?.case === "extend" ? answer.value.leaseRemaining?.seconds : answer).toBe(left);
      clock.advance(left === 60n ? 20_000 : 20_000);
    }
  });

  it("of a lapsed attempt may still be completed, until the next grant", async () => {
    for (const [policy, next, late] of [[{}, "GRANTED 2", "STALE"], [{ hold: true }, "IN_DOUBT", "OK"]] as const) {
      const { clock, claim, decided, complete } = scene(policy);
      const fence = (await claim(own)).grant?.fence;
      clock.advance(lease);
      expect(await decided(other)).toBe(next);
      expect(await complete(own, fence)).toBe(late);
    }
    const { clock, claim, complete, decided } = scene();
    const fence = (await claim(own)).grant?.fence;
    clock.advance(hour);
    expect(await complete(own, fence)).toBe("OK");
    expect(await decided(other)).toBe("DUPLICATE");
  });
});

describe("what is remembered", () => {
  it("expires exactly at its retention, for others; its own attempt meets it until it is swept", async () => {
    const { clock, decided, expiresAt } = scene();
    expect(await decided(own, { record: done })).toBe("GRANTED 1 recorded");
    expect(expiresAt()).toBe(2 * hour);
    clock.advance(2 * hour - 0.001);
    expect(await decided(other)).toBe("DUPLICATE");
    clock.advance(0.001);
    expect(await decided(own)).toBe("DUPLICATE");
    clock.advance(hour - 0.001);
    expect(await decided(own)).toBe("DUPLICATE");
    clock.advance(0.001); // an hour's grace is over: it is gone
    expect(await decided(own)).toBe("GRANTED 1");
  });

  it("begins anew for others, with a larger fence and its own content", async () => {
    const { clock, claim } = scene();
    const first = await claim(own, { record: done, digests: [digest("3")] });
    clock.advance(2 * hour);
    const next = await claim(other, { digests: [digest("4")] });
    expect([next.grant?.attempt, next.grant?.takeover]).toEqual([1, 0]);
    expect(next.grant?.fence).toBeGreaterThan(first.grant?.fence ?? 0n);
  });

  it("is kept for a window after the last write", async () => {
    const { clock, claim, complete, expiresAt } = scene();
    const fence = (await claim(own, { lease: seconds(3600) })).grant?.fence;
    expect(expiresAt()).toBe(2 * hour);
    clock.advance(1.5 * hour);
    await complete(own, fence);
    expect(expiresAt()).toBe(2.5 * hour);
  });

  it("never expires in doubt", async () => {
    const { clock, decided } = scene({ hold: true });
    await decided(own);
    clock.advance(1000 * hour);
    expect(await decided(other)).toBe("IN_DOUBT");
  });

  it("slides while duplicates come, by a sixteenth at least", async () => {
    const { clock, decided, expiresAt } = scene({ sliding: true });
    await decided(own, { record: done });
    clock.advance(hour / 8 - 0.001);
    expect([await decided(other), expiresAt()]).toEqual(["DUPLICATE", 2 * hour]);
    clock.advance(0.001);
    expect([await decided(other), expiresAt()]).toEqual(["DUPLICATE", 2.125 * hour]);
    clock.advance(2.125 * hour);
    expect(await decided(other)).toBe("GRANTED 1"); // what is expired stays so
  });

  it("keeps its terms when the consumer's change", async () => {
    const { clock, server, decided } = scene();
    await decided(own);
    server.consumer("c", { hold: true, windowMs: hour, retentionMs: 2 * hour });
    clock.advance(lease);
    expect(await decided(other)).toBe("GRANTED 2");
  });
});

describe("what is too old", () => {
  it("is so exactly from its retention on, less the skew allowance", async () => {
    const { clock, decided } = scene();
    const eventTime = seconds(1_700_000_000);
    clock.advance(2 * hour - 300_000 - 0.001);
    expect(await decided(own, { eventTime, eventId: "just" })).toBe("GRANTED 1");
    clock.advance(0.001);
    expect(await decided(own, { eventTime })).toBe("TOO_OLD");
    expect(await decided(own, { eventTime, eventId: "just" })).toBe("GRANTED 1");
    expect(await decided(own)).toBe("GRANTED 1"); // without a time nobody can know
  });

  it("stays so when the retention is raised", async () => {
    const { clock, server, decided } = scene();
    clock.advance(hour);
    server.consumer("c", { windowMs: hour, retentionMs: 10 * hour });
    clock.advance(2 * hour);
    expect(await decided(own, { eventTime: seconds(1_700_000_000) })).toBe("TOO_OLD");
    expect(await decided(own, { eventTime: seconds(1_700_000_000 + 3600 + 301) })).toBe("GRANTED 1");
  });

  it("is a run that nobody can tell about", async () => {
    const { clock, rpc } = scene();
    const ranAt = seconds(1_700_000_000);
    const run = async (eventId: string): Promise<string | undefined> => {
      const { results } = await rpc.reconcile({ items: [{ ...event, eventId, attemptId: own, evidence: Evidence.RAN, ranAt }] });
      return results[0]?.result.case === "reconcile" ? Settlement[results[0].result.value.settlement] : undefined;
    };
    clock.advance(2 * hour - 0.001);
    expect(await run("a")).toBe("RECORDED");
    clock.advance(0.001);
    expect(await run("b")).toBe("CANNOT_TELL");
  });
});

describe("the clock", () => {
  it("holds fences growing where it runs backwards", async () => {
    const { clock, claim, rpc } = scene();
    let fence = 0n;
    for (const n of [1, 2, 3]) {
      const { grant } = await claim(id(n));
      expect(grant?.fence).toBeGreaterThan(fence);
      fence = grant?.fence ?? 0n;
      await rpc.release({ ...event, attemptId: id(n), fence });
      clock.advance(-hour);
    }
  });

  it("stands still, until it runs with the client's", () => {
    const { clock } = scene();
    const stood = clock.now();
    expect(stood.getTime()).toBe(1_700_000_000_000);
    clock.run();
    clock.set(new Date(1_800_000_000_000));
    expect(clock.now().getTime()).toBeGreaterThanOrEqual(1_800_000_000_000);
    clock.stop();
    const now = clock.now();
    expect(clock.now()).toEqual(now);
  });

  it("refuses policies that contradict themselves", () => {
    const { server } = scene();
    for (const [policy, rule] of [
      [{ windowMs: 1 }, "windowMs must be"], [{ windowMs: hour, retentionMs: 1 }, "retentionMs must be"], [{ leaseMs: 1 }, "leaseMs must be"],
      [{ leaseMaxMs: hour * 25 }, "leaseMaxMs must be"], [{ holdMaxMs: 1 }, "holdMaxMs must be"], [{ resultBytesMax: 1 << 20 }, "resultBytesMax must be"],
      [{ hold: true, onUnavailable: "FAIL_OPEN" }, "hold conflicts with FAIL_OPEN"], [{ attemptsMax: 0.5 }, "attemptsMax must be"],
    ] as const) {
      expect(() => { server.consumer("x", policy); }).toThrow(rule);
    }
    for (const name of ["", "a b", "x".repeat(129)]) {
      expect(() => { server.consumer(name, {}); }).toThrow("must be 1-128 characters");
    }
    server.consumer("x", { hold: true, onUnavailable: "FAIL_OPEN", acceptHoldFailOpen: true });
  });
});

it("hands bodies out as copies", async () => {
  const { claim } = scene();
  const body = bytes("kept");
  await claim(own, { record: { outcome: Outcome.SUCCEEDED, result: body } });
  body[0] = 0;
  const first = await claim(other);
  first.result?.result.fill(0);
  expect((await claim(other)).result?.result).toEqual(bytes("kept"));
});
