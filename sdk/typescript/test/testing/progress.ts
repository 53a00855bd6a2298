/** Claims with a gate, and the crashes and saved failures that defer them. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { expect } from "vitest";
import type { ClaimResponse, FailureSchema, GateSchema, Progress } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, State, Status } from "../../src/gen/warifu/v1/claim_pb.js";
import {
  type Event, type OnBoth, attemptUuid, bytes, claimWithLongLease, claimWithShortLease, doneCompletion, expectGrant, seconds,
} from "./fixtures.js";
import type { Subject } from "./subject.js";

type Gate = MessageInitShape<typeof GateSchema>;
type Failure = MessageInitShape<typeof FailureSchema>;

interface Owner extends Event {
  readonly attemptId: string;
  readonly fence: bigint;
}

const note = bytes("schedule");
const inTenMinutes = { dueIn: seconds(600), note };
const shortLease = { lease: seconds(1) };

function gatedClaim(s: Subject, event: Event, attempt: number, gate: Gate = {}): Promise<ClaimResponse> {
  return s.rpc.claim({ ...event, attemptId: attemptUuid(attempt), gate });
}

/** Returns the save's status and the event's state after it. */
async function save(s: Subject, owner: Owner, failure: Failure): Promise<readonly [Status, State]> {
  const { results: [item] } = await s.rpc.save({ items: [{ ...owner, failure }] });
  if (item?.result.case !== "save") throw new Error("the save was refused");
  return [item.result.value.status, item.result.value.state];
}

/** Claims a new event as attempt 1. */
async function firstOwner(s: Subject, consumer: string, arrange = claimWithLongLease): Promise<readonly [Event, Owner]> {
  const event = { consumer, eventId: `${s.prefix}progress` };
  return [event, { ...event, attemptId: attemptUuid(1), fence: await arrange(s, event) }];
}

/** Rounds the time until the next run to minutes, because real time passes during the test. */
export function summaryOf(p: Progress | undefined): unknown {
  if (p === undefined) return undefined;
  const dueInMinutes = p.dueIn && Math.round(Number(p.dueIn.seconds) / 60);
  return { crashes: p.crashes, attempt: p.attempt, dueInMinutes, givenUp: p.givenUp, note: new TextDecoder().decode(p.note) };
}

export function progressTests(onBoth: OnBoth): void {
  crashTests(onBoth);
  scheduleTests(onBoth);
  lateSaveTests(onBoth);
  clearingTests(onBoth);
}

function crashTests(onBoth: OnBoth): void {
  onBoth("a gate defers crashes without counting them twice, and a failure resets them", async (s) => {
    const [event] = await firstOwner(s, "plain", claimWithShortLease);
    await s.expireShortLease();
    for (const attempt of [2, 3]) {
      const deferred = await gatedClaim(s, event, attempt);
      expect(deferred).toMatchObject({ decision: Decision.DEFERRED, accepted: false, progress: { crashes: 1, attempt: 1 } });
      expect([deferred.grant, deferred.retryAfter, deferred.progress?.dueIn]).toEqual([undefined, undefined, undefined]);
    }
    expect((await s.rpc.lookup(event)).record?.progress).toBeUndefined();
    await expectGrant(s, { ...event, attemptId: attemptUuid(2), gate: { crashesMax: 1 }, ...shortLease });
    await s.expireShortLease();
    const twice = await gatedClaim(s, event, 3, { crashesMax: 1 });
    expect(twice).toMatchObject({ decision: Decision.DEFERRED, progress: { crashes: 2 } });
    expect((await s.rpc.lookup(event)).record).toMatchObject({ failed: false, progress: { crashes: 2, attempt: 2 } });
    const third = await gatedClaim(s, event, 3, { crashesMax: 2 });
    expect(third).toMatchObject({ decision: Decision.GRANTED, progress: { crashes: 2, attempt: 3 } });
    expect(third.progress?.age?.seconds).toBeLessThan(60n);
    await save(s, { ...event, attemptId: attemptUuid(3), fence: third.grant?.fence ?? 0n }, { release: true });
    expect(await gatedClaim(s, event, 4)).toMatchObject({ decision: Decision.GRANTED, progress: { crashes: 0, attempt: 4 } });
  });

  onBoth("a takeover without a gate stores no crash", async (s) => {
    const [event] = await firstOwner(s, "plain", claimWithShortLease);
    await s.expireShortLease();
    const reply = await s.rpc.claim({ ...event, attemptId: attemptUuid(2) });
    expect([reply.decision, reply.progress]).toEqual([Decision.GRANTED, undefined]);
  });

  onBoth("a gate applies to a recovery, and leaves the doubt as it was", async (s) => {
    const [event, { fence }] = await firstOwner(s, "hold", claimWithShortLease);
    await s.expireShortLease();
    expect((await gatedClaim(s, event, 2)).decision).toBe(Decision.IN_DOUBT);
    const recovery = { ...event, attemptId: attemptUuid(2), recoverFence: fence };
    const deferred = await s.rpc.claim({ ...recovery, gate: {} });
    expect(deferred).toMatchObject({ decision: Decision.DEFERRED, progress: { crashes: 1 } });
    expect((await s.rpc.lookup(event)).record?.state).toBe(State.IN_DOUBT);
    const accepted = await s.rpc.claim({ ...recovery, gate: { crashesMax: 1 } });
    expect(accepted).toMatchObject({ decision: Decision.GRANTED, progress: { crashes: 1 } });
  });
}

function scheduleTests(onBoth: OnBoth): void {
  onBoth("a schedule holds back only claims with a gate", async (s) => {
    const [event, owner] = await firstOwner(s, "plain");
    expect(await save(s, owner, { ...inTenMinutes, release: true })).toEqual([Status.OK, State.RELEASED]);
    const waiting = { crashes: 0, attempt: 1, dueInMinutes: 10, givenUp: false, note: "schedule" };
    const deferred = await gatedClaim(s, event, 2, { crashesMax: 9 });
    expect([deferred.decision, summaryOf(deferred.progress)]).toEqual([Decision.DEFERRED, waiting]);
    expect(deferred.retryAfter?.seconds).toBeGreaterThan(500n);
    expect(summaryOf((await s.rpc.lookup(event)).record?.progress)).toEqual({ ...waiting, note: "" });
    const ungated = await s.rpc.claim({ ...event, attemptId: attemptUuid(2) });
    expect([ungated.decision, summaryOf(ungated.progress)]).toEqual([Decision.GRANTED, { ...waiting, attempt: 2 }]);
  });

  onBoth("a failure that keeps its lease is no crash, and the next grant gets its note", async (s) => {
    const [event, owner] = await firstOwner(s, "plain", claimWithShortLease);
    expect(await save(s, owner, { dueIn: seconds(1), note })).toEqual([Status.OK, State.IN_PROGRESS]);
    expect((await s.rpc.lookup(event)).record?.failed).toBe(true);
    await s.expireShortLease();
    const next = await gatedClaim(s, event, 2);
    expect([next.decision, summaryOf(next.progress)]).toEqual([Decision.GRANTED, { crashes: 0, attempt: 2, givenUp: false, note: "schedule" }]);
    const { record } = await s.rpc.lookup(event);
    expect([record?.failed, summaryOf(record?.progress)]).toEqual([false, { crashes: 0, attempt: 2, givenUp: false, note: "" }]);
  });

  onBoth("an event that was given up waits for a restart", async (s) => {
    const [event, owner] = await firstOwner(s, "plain");
    await save(s, owner, { ...inTenMinutes, giveUp: true, release: true });
    const deferred = await gatedClaim(s, event, 2, { crashesMax: 9 });
    expect([deferred.decision, deferred.retryAfter]).toEqual([Decision.DEFERRED, undefined]);
    expect(summaryOf(deferred.progress)).toEqual({ crashes: 0, attempt: 1, givenUp: true, note: "schedule" });
    expect((await s.rpc.lookup(event)).record?.progress?.givenUp).toBe(true);
    expect((await gatedClaim(s, event, 2, { restart: true, expectedAttempt: 2 })).decision).toBe(Decision.DEFERRED);
    const restarted = await gatedClaim(s, event, 2, { restart: true, expectedAttempt: 1 });
    expect([restarted.decision, restarted.progress]).toEqual([Decision.GRANTED, undefined]);
  });
}

function lateSaveTests(onBoth: OnBoth): void {
  onBoth("a resent save changes nothing, and a save after the next grant is stale", async (s) => {
    const [event, owner] = await firstOwner(s, "plain");
    await save(s, owner, inTenMinutes);
    expect(await save(s, owner, { giveUp: true, release: true })).toEqual([Status.OK, State.IN_PROGRESS]);
    expect((await s.rpc.lookup(event)).record?.progress?.givenUp).toBe(false);
    await s.rpc.release(owner);
    await gatedClaim(s, event, 2, { restart: true });
    expect(await save(s, owner, inTenMinutes)).toEqual([Status.STALE, State.IN_PROGRESS]);
  });

  onBoth("a failed attempt's resent claim is not granted again", async (s) => {
    const [event, owner] = await firstOwner(s, "plain", claimWithShortLease);
    await save(s, owner, inTenMinutes);
    await expect(gatedClaim(s, event, 1)).rejects.toMatchObject({ code: Code.FailedPrecondition });
    await s.expireShortLease();
    await expect(gatedClaim(s, event, 1)).rejects.toMatchObject({ code: Code.FailedPrecondition });
  });

  for (const [consumer, state] of [["plain", State.IN_PROGRESS], ["hold", State.IN_DOUBT]] as const) {
    for (const release of [false, true]) {
      onBoth(`a save is accepted after the lease has expired: ${consumer}, release ${String(release)}`, async (s) => {
        const [event, owner] = await firstOwner(s, consumer, claimWithShortLease);
        await s.expireShortLease();
        expect(await save(s, owner, { release })).toEqual([Status.OK, release ? State.RELEASED : state]);
        const next = await s.rpc.claim({ ...event, attemptId: attemptUuid(2), gate: {}, recoverFence: owner.fence });
        expect(next).toMatchObject({ decision: Decision.GRANTED, progress: { crashes: 0 } });
      });
    }
  }
}

function clearingTests(onBoth: OnBoth): void {
  for (const before of ["saved", "released", "in progress"]) {
    onBoth(`a delayed save does not undo an operator's retry: ${before}`, async (s) => {
      const [event, owner] = await firstOwner(s, "plain");
      const failure = { giveUp: true, note, release: true };
      if (before === "saved") await save(s, owner, failure);
      if (before === "released") await s.rpc.release(owner);
      await s.resolveRetry(event.consumer, event.eventId);
      expect(await save(s, owner, failure)).toEqual([Status.OK, State.RELEASED]);
      expect((await s.rpc.lookup(event)).record?.progress).toBeUndefined();
      const next = await gatedClaim(s, event, 2);
      expect([next.decision, next.progress]).toEqual([Decision.GRANTED, undefined]);
    });
  }

  onBoth("a claim with a result passes the gate, and drops the progress", async (s) => {
    const [event, owner] = await firstOwner(s, "plain");
    await save(s, owner, { giveUp: true, release: true });
    const recorded = await s.rpc.claim({ ...event, attemptId: attemptUuid(2), gate: {}, record: doneCompletion });
    expect([recorded.grant?.recorded, recorded.progress]).toEqual([true, undefined]);
  });

  onBoth("a completion drops the progress", async (s) => {
    const [event, owner] = await firstOwner(s, "plain");
    await save(s, owner, inTenMinutes);
    await s.rpc.complete({ ...owner, completion: doneCompletion });
    expect(await save(s, owner, inTenMinutes)).toEqual([Status.STALE, State.COMPLETED]);
    const { record } = await s.rpc.lookup(event);
    expect([record?.failed, record?.progress]).toEqual([false, undefined]);
  });

  onBoth("forgetting drops the progress", async (s) => {
    const [event, owner] = await firstOwner(s, "plain");
    await save(s, owner, { giveUp: true, release: true });
    await s.forget(event.consumer, event.eventId);
    expect(await save(s, owner, inTenMinutes)).toEqual([Status.STALE, State.FORGOTTEN]);
    expect((await s.rpc.lookup(event)).record?.progress).toBeUndefined();
    const next = await gatedClaim(s, event, 2);
    expect([next.decision, next.progress]).toEqual([Decision.GRANTED, undefined]);
  });
}
