/**
 * Time boundaries of the memory server, tested with a manual clock. Every interval excludes its end, and 0.001 ms is the
 * clock's resolution. With `hold`, an expired lease puts the event in doubt instead of allowing another attempt.
 */

import { describe, expect, it } from "vitest";
import type { ClaimResponse } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, Evidence, Outcome, Settlement, Status } from "../../src/gen/warifu/v1/claim_pb.js";
import type { ConsumerPolicy } from "../../src/testing.js";
import { createMemoryServer } from "../../src/testing.js";
import { rawClientOver } from "./raw.js";
import { bytes, digest, doneCompletion, attemptUuid, ownAttemptId, otherAttemptId, seconds } from "./fixtures.js";

const hour = 3_600_000;
const lease = 30_000;
const event = { consumer: "c", eventId: "e" };

/** Creates a consumer with a redelivery window of one hour and a retention of two. `expiresAt` counts from the start. */
function setup(policy: ConsumerPolicy = {}) {
  const server = createMemoryServer({ start: new Date(1_700_000_000_000) });
  server.consumer("c", { windowMs: hour, retentionMs: 2 * hour, ...policy });
  const rpc = rawClientOver(server.transport, server.apiKey);
  const claim = (attemptId: string, more: object = {}): Promise<ClaimResponse> => rpc.claim({ ...event, attemptId, ...more });
  // Returns the decision as text. "GRANTED 2" is a grant to the event's second attempt.
  const decide = async (attemptId: string, more?: object): Promise<string> => {
    const { decision, grant } = await claim(attemptId, more);
    return grant === undefined ? Decision[decision] : `GRANTED ${String(grant.attempt)}${grant.recorded ? " recorded" : ""}`;
  };
  const complete = async (attemptId: string, fence = 0n): Promise<string | undefined> =>
    Status[(await rpc.complete({ ...event, attemptId, fence, completion: doneCompletion })).status];
  const expiresAt = (): number => (server.lookup("c", "e").expiresAt?.getTime() ?? 0) - 1_700_000_000_000;
  return { server, rpc, claim, decide, complete, expiresAt, clock: server.clock };
}

describe("a lease", () => {
  it.each([
    [{}, "GRANTED 2"],
    [{ hold: true }, "IN_DOUBT"],
    [{ attemptsMax: 1 }, "IN_DOUBT"],
    [{ attemptsMax: 2 }, "GRANTED 2"],
  ] as const)("expires exactly at its deadline: %o", async (policy, expected) => {
    const { clock, decide } = setup(policy);
    expect(await decide(ownAttemptId)).toBe("GRANTED 1");
    clock.advance(lease - 0.001);
    expect(await decide(otherAttemptId)).toBe("IN_PROGRESS");
    clock.advance(0.001);
    expect(await decide(otherAttemptId)).toBe(expected);
  });

  it("is renewed by its own attempt after expiry, even at the attempt cap, if no other attempt has claimed", async () => {
    const { clock, claim, decide } = setup({ attemptsMax: 1 });
    const first = await claim(ownAttemptId);
    clock.advance(2 * lease);
    const again = await claim(ownAttemptId);
    expect([again.grant?.fence, again.grant?.leaseRemaining?.seconds]).toEqual([first.grant?.fence, 30n]);
    expect(await decide(otherAttemptId)).toBe("IN_PROGRESS");
  });

  it("reports its remaining time in grants, retry delays and extensions", async () => {
    const { clock, claim, rpc } = setup({ leaseMaxMs: 60_000, holdMaxMs: 100_000 });
    const { grant } = await claim(ownAttemptId);
    clock.advance(12_345.678);
    const { grant: again } = await claim(ownAttemptId);
    expect(again?.leaseRemaining).toMatchObject({ seconds: 17n, nanos: 654_322_000 });
    // A retry delay is the rest of the lease, rounded up to a millisecond and capped at 5 s.
    expect((await claim(otherAttemptId)).retryAfter).toMatchObject({ seconds: 5n, nanos: 0 });
    clock.advance(15_000);
    expect((await claim(otherAttemptId)).retryAfter).toMatchObject({ seconds: 2n, nanos: 655_000_000 });
    const items = [{ ...event, attemptId: ownAttemptId, fence: grant?.fence ?? 0n, lease: seconds(60) }];
    // A grant may last 100 s in total. Extensions at 27.3 s, 47.3 s and 67.3 s therefore get 60 s, 52.7 s and 32.7 s.
    for (const left of [60n, 52n, 32n]) {
      const result = (await rpc.extend({ items })).results[0]?.result;
      expect(result?.case === "extend" ? result.value.leaseRemaining?.seconds : result).toBe(left);
      clock.advance(20_000);
    }
  });

  it("can be completed after expiry, until another attempt is granted", async () => {
    // Columns: the policy, the decision for another attempt after expiry, and the status of the late completion.
    for (const [policy, next, late] of [[{}, "GRANTED 2", "STALE"], [{ hold: true }, "IN_DOUBT", "OK"]] as const) {
      const { clock, claim, decide, complete } = setup(policy);
      const fence = (await claim(ownAttemptId)).grant?.fence;
      clock.advance(lease);
      expect(await decide(otherAttemptId)).toBe(next);
      expect(await complete(ownAttemptId, fence)).toBe(late);
    }
    const { clock, claim, complete, decide } = setup();
    const fence = (await claim(ownAttemptId)).grant?.fence;
    clock.advance(hour);
    expect(await complete(ownAttemptId, fence)).toBe("OK");
    expect(await decide(otherAttemptId)).toBe("DUPLICATE");
  });
});

describe("a record", () => {
  it("expires exactly at its retention, but its own attempt sees it until it is swept", async () => {
    const { clock, decide, expiresAt } = setup();
    expect(await decide(ownAttemptId, { record: doneCompletion })).toBe("GRANTED 1 recorded");
    expect(expiresAt()).toBe(2 * hour);
    clock.advance(2 * hour - 0.001);
    expect(await decide(otherAttemptId)).toBe("DUPLICATE");
    clock.advance(0.001);
    expect(await decide(ownAttemptId)).toBe("DUPLICATE");
    clock.advance(hour - 0.001);
    expect(await decide(ownAttemptId)).toBe("DUPLICATE");
    clock.advance(0.001); // the one-hour grace period ends, and the record is swept
    expect(await decide(ownAttemptId)).toBe("GRANTED 1");
  });

  it("is recreated after expiry, with a larger fence and a new digest", async () => {
    const { clock, claim } = setup();
    const first = await claim(ownAttemptId, { record: doneCompletion, digests: [digest("3")] });
    clock.advance(2 * hour);
    const next = await claim(otherAttemptId, { digests: [digest("4")] });
    // The event starts over: this is its first attempt, and not a takeover.
    expect([next.grant?.attempt, next.grant?.takeover]).toEqual([1, 0]);
    expect(next.grant?.fence).toBeGreaterThan(first.grant?.fence ?? 0n);
  });

  it("is kept for a redelivery window after the last write", async () => {
    const { clock, claim, complete, expiresAt } = setup();
    const fence = (await claim(ownAttemptId, { lease: seconds(3600) })).grant?.fence;
    expect(expiresAt()).toBe(2 * hour);
    clock.advance(1.5 * hour);
    await complete(ownAttemptId, fence);
    expect(expiresAt()).toBe(2.5 * hour);
  });

  it("never expires in doubt", async () => {
    const { clock, decide } = setup({ hold: true });
    await decide(ownAttemptId);
    clock.advance(1000 * hour);
    expect(await decide(otherAttemptId)).toBe("IN_DOUBT");
  });

  it("with sliding retention is extended by a duplicate, in steps of at least a sixteenth", async () => {
    const { clock, decide, expiresAt } = setup({ sliding: true });
    await decide(ownAttemptId, { record: doneCompletion });
    // A sixteenth of the two-hour retention is an eighth of an hour.
    clock.advance(hour / 8 - 0.001);
    expect([await decide(otherAttemptId), expiresAt()]).toEqual(["DUPLICATE", 2 * hour]);
    clock.advance(0.001);
    expect([await decide(otherAttemptId), expiresAt()]).toEqual(["DUPLICATE", 2.125 * hour]);
    clock.advance(2.125 * hour);
    expect(await decide(otherAttemptId)).toBe("GRANTED 1"); // an expired record is not extended
  });

  it("keeps its original policy when the consumer's policy changes", async () => {
    const { clock, server, decide } = setup();
    await decide(ownAttemptId);
    server.consumer("c", { hold: true, windowMs: hour, retentionMs: 2 * hour });
    clock.advance(lease);
    expect(await decide(otherAttemptId)).toBe("GRANTED 2");
  });
});

describe("an old event", () => {
  // The skew allowance is how far a producer's clock may be ahead of the server's: five minutes here.
  it("is TOO_OLD from exactly the retention minus the skew allowance", async () => {
    const { clock, decide } = setup();
    const eventTime = seconds(1_700_000_000);
    clock.advance(2 * hour - 300_000 - 0.001);
    expect(await decide(ownAttemptId, { eventTime, eventId: "just" })).toBe("GRANTED 1");
    clock.advance(0.001);
    expect(await decide(ownAttemptId, { eventTime })).toBe("TOO_OLD");
    expect(await decide(ownAttemptId, { eventTime, eventId: "just" })).toBe("GRANTED 1");
    expect(await decide(ownAttemptId)).toBe("GRANTED 1"); // a claim without an event time is never too old
  });

  it("stays TOO_OLD when the retention is raised", async () => {
    const { clock, server, decide } = setup();
    clock.advance(hour);
    server.consumer("c", { windowMs: hour, retentionMs: 10 * hour });
    clock.advance(2 * hour);
    expect(await decide(ownAttemptId, { eventTime: seconds(1_700_000_000) })).toBe("TOO_OLD");
    // The new retention covers only events from more than the 300 s of skew allowance after the change.
    expect(await decide(ownAttemptId, { eventTime: seconds(1_700_000_000 + 3600 + 301) })).toBe("GRANTED 1");
  });

  // CANNOT_TELL means that the server cannot rule out an earlier run, because its record may have expired.
  it("reconciles as CANNOT_TELL once its run is as old as the retention", async () => {
    const { clock, rpc } = setup();
    const ranAt = seconds(1_700_000_000);
    const run = async (eventId: string): Promise<string | undefined> => {
      const { results } = await rpc.reconcile({
        items: [{ ...event, eventId, attemptId: ownAttemptId, evidence: Evidence.RAN, ranAt }],
      });
      return results[0]?.result.case === "reconcile" ? Settlement[results[0].result.value.settlement] : undefined;
    };
    clock.advance(2 * hour - 0.001);
    expect(await run("a")).toBe("RECORDED");
    clock.advance(0.001);
    expect(await run("b")).toBe("CANNOT_TELL");
  });
});

describe("the memory server", () => {
  it("issues increasing fences when its clock runs backwards", async () => {
    const { clock, claim, rpc } = setup();
    let fence = 0n;
    for (const n of [1, 2, 3]) {
      const { grant } = await claim(attemptUuid(n));
      expect(grant?.fence).toBeGreaterThan(fence);
      fence = grant?.fence ?? 0n;
      await rpc.release({ ...event, attemptId: attemptUuid(n), fence });
      clock.advance(-hour);
    }
  });

  it("has a frozen clock until run is called, and again after stop", () => {
    const { clock } = setup();
    const frozenAt = clock.now();
    expect(frozenAt.getTime()).toBe(1_700_000_000_000);
    clock.run();
    clock.set(new Date(1_800_000_000_000));
    expect(clock.now().getTime()).toBeGreaterThanOrEqual(1_800_000_000_000);
    clock.stop();
    const now = clock.now();
    expect(clock.now()).toEqual(now);
  });

  it("rejects inconsistent policies and invalid consumer names", () => {
    const { server } = setup();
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

it("copies result bodies on write and on read", async () => {
  const { claim } = setup();
  const body = bytes("kept");
  await claim(ownAttemptId, { record: { outcome: Outcome.SUCCEEDED, result: body } });
  body[0] = 0;
  const first = await claim(otherAttemptId);
  first.result?.result.fill(0);
  expect((await claim(otherAttemptId)).result?.result).toEqual(bytes("kept"));
});
