/** Contract tests beyond the state table: digests, event age, one-shot claims, long polls, batches and operator actions. */

import { Code } from "@connectrpc/connect";
import { expect } from "vitest";
import type { ClaimResponse } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, Outcome, ResultOmitted, State, Status, Takeover } from "../../src/gen/warifu/v1/claim_pb.js";
import type { OnBoth } from "./fixtures.js";
import {
  claimWithShortLease, bytes, claimAndComplete, digest, doneCompletion, expectGrant, attemptUuid, otherAttemptId, ownAttemptId,
  seconds,
} from "./fixtures.js";

const { GRANTED, DUPLICATE, IN_PROGRESS, MISMATCH, TOO_OLD } = Decision;
const { OK, STALE, RESULT_CONFLICT } = Status;

// The consumers are declared in fixtures.ts. "plain" has the default policy, which keeps records for 48 hours. Under "hold",
// an expired lease puts the event in doubt until an operator resolves it. `ownAttemptId` makes the first claim of an event.
export function claimTests(onBoth: OnBoth): void {
  onBoth("a differing digest in any common scheme is a mismatch and leaves the record unchanged", async (s) => {
    type Digests = ReturnType<typeof digest>[];
    const claim = (consumer: string, eventId: string, attemptId: string, digests: Digests): Promise<ClaimResponse> =>
      s.rpc.claim({ consumer, eventId: s.prefix + eventId, attemptId, digests });
    // `digest(value, scheme)` uses the scheme "raw-sha256" by default.
    expect((await claim("plain", "d", ownAttemptId, [digest("3")])).decision).toBe(GRANTED);
    expect((await claim("plain", "d", otherAttemptId, [digest("4")])).decision).toBe(MISMATCH);
    expect((await claim("plain", "d", ownAttemptId, [digest("4")])).decision).toBe(MISMATCH);
    expect((await claim("plain", "d", otherAttemptId, [digest("3"), digest("x", "jcs")])).decision).toBe(IN_PROGRESS);
    expect((await claim("plain", "d", otherAttemptId, [digest("x", "jcs")])).decision).toBe(MISMATCH); // no common scheme
    expect((await claim("plain", "d", otherAttemptId, [])).decision).toBe(MISMATCH);
    // "lenient" accepts a claim that shares no scheme with the record.
    expect((await claim("lenient", "d", ownAttemptId, [digest("3")])).decision).toBe(GRANTED);
    expect((await claim("lenient", "d", otherAttemptId, [digest("x", "jcs")])).decision).toBe(IN_PROGRESS);
    expect((await claim("lenient", "d", otherAttemptId, [digest("4")])).decision).toBe(MISMATCH);
    const { record } = await s.rpc.lookup({ consumer: "plain", eventId: `${s.prefix}d` });
    expect([record?.attemptId, record?.digestSchemes]).toEqual([ownAttemptId, ["raw-sha256"]]);
  });

  onBoth("a worker name and a trace ID are validated", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}caller`, attemptId: ownAttemptId };
    const badWorkers = [`${"é".repeat(64)}x`, "a\0"].map((historyWorker) => ({ historyWorker }));
    for (const bad of [...badWorkers, { historyTraceId: "abc" }, { historyTraceId: "g".repeat(32) }]) {
      await expect(s.rpc.claim({ ...event, ...bad })).rejects.toMatchObject({ code: Code.InvalidArgument });
    }
    const longest = { historyWorker: "é".repeat(64), historyTraceId: "aB".repeat(16) };
    expect((await s.rpc.claim({ ...event, ...longest })).decision).toBe(GRANTED);
  });

  onBoth("a record keeps the operation and reference of the latest grant that set them", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}described` };
    // Each step holds the fields that a grant sends, and the operation and reference that a lookup must then return.
    // The 401-byte reference is cut to 255 bytes, at a character boundary.
    const steps = [
      [{ historyOperation: "POST /a\0", historyReference: `x${"é".repeat(200)}` }, ["POST /a\0", `x${"é".repeat(127)}`]],
      [{}, ["POST /a\0", `x${"é".repeat(127)}`]],
      [{ historyOperation: "POST /b" }, ["POST /b", ""]],
    ] as const;
    for (const [n, [sent, want]] of steps.entries()) {
      const attempt = { ...event, attemptId: attemptUuid(n + 1) };
      const { fence } = await expectGrant(s, { ...attempt, ...sent });
      await s.rpc.claim({ ...event, attemptId: attemptUuid(9), historyReference: "not granted" });
      await s.rpc.release({ ...attempt, fence });
      const { record } = await s.rpc.lookup(event);
      expect([record?.operation, record?.reference]).toEqual(want);
    }
  });

  onBoth("a takeover keeps the digest schemes of both attempts", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}u` };
    const grant = await expectGrant(s, { ...event, attemptId: ownAttemptId, digests: [digest("3")] });
    await s.rpc.release({ ...event, attemptId: ownAttemptId, fence: grant.fence });
    const next = await expectGrant(s, { ...event, attemptId: otherAttemptId, digests: [digest("x", "jcs"), digest("3")] });
    expect([next.attempt, next.takeover]).toEqual([2, Takeover.RELEASED]);
    expect((await s.rpc.lookup(event)).record?.digestSchemes).toEqual(["raw-sha256", "jcs"]);
    expect(
      (await s.rpc.claim({ ...event, attemptId: attemptUuid(3), digests: [digest("x", "jcs")] })).decision,
    ).toBe(IN_PROGRESS);
  });

  onBoth("an unknown event older than the retention is TOO_OLD, unless the policy grants it", async (s) => {
    const claim = (consumer: string, eventId: string, ageHours: number): Promise<ClaimResponse> => {
      const eventTime = seconds(Math.floor(Date.now() / 1000) - ageHours * 3600);
      return s.rpc.claim({ consumer, eventId: s.prefix + eventId, attemptId: ownAttemptId, eventTime });
    };
    expect((await claim("plain", "old", 72)).decision).toBe(TOO_OLD);
    expect((await claim("plain", "old", 49)).decision).toBe(TOO_OLD);
    expect((await s.rpc.lookup({ consumer: "plain", eventId: `${s.prefix}old` })).record?.state).toBe(State.ABSENT);
    expect((await claim("plain", "young", 40)).decision).toBe(GRANTED);
    expect((await claim("plain", "young", 72)).decision).toBe(GRANTED); // an event that has a record is never too old
    expect((await claim("too-old-granted", "old", 72)).decision).toBe(GRANTED);
  });

  // A one-shot claim carries its completion in `record`, so one call both claims and completes the event.
  onBoth("a one-shot claim completes the event, and is safe to resend", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}shot` };
    const first = await s.rpc.claim({ ...event, attemptId: ownAttemptId, record: doneCompletion });
    const again = await s.rpc.claim({ ...event, attemptId: ownAttemptId, record: doneCompletion });
    for (const reply of [first, again]) {
      const { decision, accepted, grant } = reply;
      expect([decision, accepted, grant?.recorded, grant?.leaseRemaining]).toEqual([GRANTED, true, true, undefined]);
    }
    expect(again.grant?.fence).toBe(first.grant?.fence);
    // The same attempt with a different completion is not a resend.
    const another = await s.rpc.claim({
      ...event, attemptId: ownAttemptId, record: { ...doneCompletion, result: bytes("else") },
    });
    expect([another.decision, another.ownAttempt, another.result?.result]).toEqual([DUPLICATE, true, bytes("done")]);
    expect((await s.rpc.claim({ ...event, attemptId: otherAttemptId, record: doneCompletion })).decision).toBe(DUPLICATE);
    // While the event is in progress, only the holder's one-shot claim completes it.
    const held = { ...event, eventId: `${s.prefix}held` };
    const grant = await expectGrant(s, { ...held, attemptId: ownAttemptId });
    expect((await s.rpc.claim({ ...held, attemptId: otherAttemptId, record: doneCompletion })).decision).toBe(IN_PROGRESS);
    const onOwn = await expectGrant(s, { ...held, attemptId: ownAttemptId, record: doneCompletion });
    expect([onOwn.recorded, onOwn.fence]).toEqual([true, grant.fence]);
  });

  onBoth("the server generates a missing attempt ID, except under HOLD", async (s) => {
    const grant = await expectGrant(s, { consumer: "plain", eventId: `${s.prefix}made` });
    expect(grant.attemptId).toMatch(/^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
    await expect(s.rpc.claim({ consumer: "hold", eventId: `${s.prefix}made` })).rejects.toThrow("client-generated UUID");
    const upper = await expectGrant(
      s, { consumer: "plain", eventId: `${s.prefix}upper`, attemptId: ownAttemptId.toUpperCase().replaceAll("-", "") },
    );
    expect(upper.attemptId).toBe(ownAttemptId);
  });

  onBoth("a waiting claim returns when the holder completes or releases", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}wait` };
    const grant = await expectGrant(s, { ...event, attemptId: ownAttemptId });
    const waiting = [2, 3].map((n) => s.rpc.claim({ ...event, attemptId: attemptUuid(n), wait: seconds(20) }));
    await s.rpc.complete({ ...event, attemptId: ownAttemptId, fence: grant.fence, completion: doneCompletion });
    for (const { decision, result } of await Promise.all(waiting)) expect([decision, result?.result]).toEqual([DUPLICATE, bytes("done")]);
    const releasedEvent = { ...event, eventId: `${s.prefix}let` };
    const held = await expectGrant(s, { ...releasedEvent, attemptId: ownAttemptId });
    const waiters = [2, 3].map((n) => s.rpc.claim({ ...releasedEvent, attemptId: attemptUuid(n), wait: seconds(20) }));
    await s.rpc.release({ ...releasedEvent, attemptId: ownAttemptId, fence: held.fence });
    const { grant: next } = await Promise.race(waiters);
    if (next === undefined) throw new Error("no waiting claim was granted");
    // While the winner holds the claim, a short wait times out.
    expect((await s.rpc.claim({ ...releasedEvent, attemptId: attemptUuid(4), wait: seconds(1) })).decision).toBe(IN_PROGRESS);
    await s.rpc.complete({ ...releasedEvent, attemptId: next.attemptId, fence: next.fence, completion: doneCompletion });
    expect((await Promise.all(waiters)).map((r) => r.decision).sort()).toEqual([GRANTED, DUPLICATE]);
  });
}

export function ownerTests(onBoth: OnBoth): void {
  onBoth("a different second completion is a conflict, and the first result stays", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}c` };
    const fence = await claimAndComplete(s, event);
    const completeWith = async (change: object): Promise<Status> =>
      (await s.rpc.complete({ ...event, attemptId: ownAttemptId, fence, completion: { ...doneCompletion, ...change } })).status;
    expect(await completeWith({})).toBe(OK);
    for (const change of [{ result: bytes("x") }, { outcome: Outcome.REJECTED }, { contentType: "x" }, { metadata: {} }]) {
      expect(await completeWith(change)).toBe(RESULT_CONFLICT);
    }
    // A resend that omits the result still matches by its hash.
    const sum = new Uint8Array(await crypto.subtle.digest("SHA-256", doneCompletion.result));
    expect(await completeWith({ result: bytes(""), resultOmitted: ResultOmitted.TOO_LARGE, resultSha256: sum })).toBe(OK);
    expect((await s.rpc.claim({ ...event, attemptId: otherAttemptId })).result?.result).toEqual(doneCompletion.result);
  });

  onBoth("a lease grows up to the maximum hold, and never shrinks", async (s) => {
    const event = { consumer: "short", eventId: `${s.prefix}x` };
    const grant = await expectGrant(s, { ...event, attemptId: ownAttemptId, lease: seconds(1000) });
    const extend = async (lease?: ReturnType<typeof seconds>): Promise<number> => {
      const item = { ...event, attemptId: ownAttemptId, fence: grant.fence, ...(lease === undefined ? {} : { lease }) };
      const { results } = await s.rpc.extend({ items: [item] });
      const result = results[0]?.result;
      if (result?.case !== "extend") throw new Error("the response has no extend result");
      expect(result.value.status).toBe(OK);
      return Number(result.value.leaseRemaining?.seconds) + Number(result.value.leaseRemaining?.nanos) / 1e9;
    };
    await s.expireShortLease();
    // "short" limits a grant to 2000 s in total, and one second has passed. The last two requests ask for less than is left.
    for (const lease of [seconds(2001), seconds(2000), seconds(1), undefined]) {
      const left = await extend(lease);
      expect(left).toBeLessThanOrEqual(1999);
      expect(left).toBeGreaterThan(1000);
    }
  });

  onBoth("batch items apply in order, and each gets its own result", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}b` };
    const { results } = await s.rpc.batchClaim({
      items: [
        { ...event, attemptId: ownAttemptId },
        { ...event, attemptId: otherAttemptId },
        { ...event, attemptId: ownAttemptId, record: doneCompletion },
        { ...event, attemptId: otherAttemptId },
        { consumer: "plain", eventId: "", attemptId: ownAttemptId },
        { ...event, attemptId: ownAttemptId, wait: seconds(1) },
      ],
    });
    expect(results.map(({ result }) => (result.case === "claim" ? result.value.decision : result.value?.message))).toEqual([
      GRANTED, IN_PROGRESS, GRANTED, DUPLICATE,
      "items[4].event_id: must be 1-512 bytes of UTF-8 without NUL", "items[5].wait: must be unset in a batch",
    ]);
    const twice = await s.rpc.batchComplete({
      items: [
        { ...event, attemptId: ownAttemptId, fence: 1n, completion: doneCompletion },
        { ...event, attemptId: ownAttemptId, fence: 1n },
      ],
    });
    expect(twice.results.map(({ result }) => (result.case === "complete" ? result.value.status : result.value?.message))).toEqual([
      STALE, "items[1].completion.outcome: must be OUTCOME_SUCCEEDED or OUTCOME_REJECTED",
    ]);
  });

  onBoth("bodies beyond 1 MiB are left out of a batch's reply", async (s) => {
    const large = { ...doneCompletion, result: new Uint8Array(256 << 10).fill(7) };
    const events = [1, 2, 3, 4, 5].map((n) => ({ consumer: "plain", eventId: `${s.prefix}large${String(n)}` }));
    await Promise.all(events.map((event) => s.rpc.claim({ ...event, attemptId: ownAttemptId, record: large })));
    const { results } = await s.rpc.batchClaim({ items: events.map((event) => ({ ...event, attemptId: otherAttemptId })) });
    const omitted = results.map(({ result }) => (result.case === "claim" ? result.value.result?.resultOmitted : undefined));
    // Four results of 256 KiB fill the 1 MiB. 0 means that the result is included.
    expect(omitted).toEqual([0, 0, 0, 0, ResultOmitted.BATCH_BUDGET]);
  });
}

export function operatorTests(onBoth: OnBoth): void {
  onBoth("an in-doubt event can be resolved as done or for a retry", async (s) => {
    const [doneEvent, retryEvent] = ["done", "retry"].map((name) => ({ consumer: "hold", eventId: s.prefix + name }));
    if (doneEvent === undefined || retryEvent === undefined) throw new Error("no events");
    const fences = [await claimWithShortLease(s, doneEvent), await claimWithShortLease(s, retryEvent)];
    await s.expireShortLease();
    await s.resolveDone(doneEvent.consumer, doneEvent.eventId, "found");
    const replay = await s.rpc.claim({ ...doneEvent, attemptId: ownAttemptId });
    expect([replay.decision, replay.ownAttempt, replay.result?.result]).toEqual([DUPLICATE, true, bytes("found")]);
    await s.resolveRetry(retryEvent.consumer, retryEvent.eventId);
    await expect(s.rpc.claim({ ...retryEvent, attemptId: ownAttemptId })).rejects.toThrow("claim with a new attempt ID");
    const next = await expectGrant(s, { ...retryEvent, attemptId: otherAttemptId });
    expect([next.attempt, next.takeover, next.fence > (fences[1] ?? 0n)]).toEqual([2, Takeover.RELEASED, true]);
    // An event that is in progress again can be neither resolved nor forgotten.
    await expect(s.resolveDone(retryEvent.consumer, retryEvent.eventId, "no")).rejects.toThrow();
    await expect(s.forget(retryEvent.consumer, retryEvent.eventId)).rejects.toThrow();
  });
}
