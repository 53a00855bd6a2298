/** The contract's state table: the result of each call in each state of a record. */

import { Code, ConnectError } from "@connectrpc/connect";
import { expect } from "vitest";
import type { ClaimResponse } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, State, Status, Takeover } from "../../src/gen/warifu/v1/claim_pb.js";
import type { Event, OnBoth, Arrange, ArrangedEvent, policies } from "./fixtures.js";
import {
  claimWithShortLease, claimAndComplete, doneCompletion, completeAndForget, attemptUuid, claimWithLongLease, otherAttemptId,
  ownAttemptId, claimAndRelease, seconds,
} from "./fixtures.js";
import type { Subject } from "./subject.js";

interface Row {
  readonly state: string;
  readonly consumer: keyof typeof policies;
  readonly arrange: Arrange;
  /** If set, short leases expire and this function runs before the calls are checked. */
  readonly afterExpiry?: (s: Subject, event: Event) => Promise<unknown>;
  /** The decision for a claim by another attempt. */
  readonly other: Decision;
  readonly takeover?: Takeover;
  /** The decision for a repeated claim by the owner. "ENDED" stands for the error ATTEMPT_ENDED. */
  readonly own: Decision | "ENDED";
  /** The statuses of the owner's extend, complete and release calls. */
  readonly extend: Status;
  readonly complete: Status;
  readonly release: Status;
  /** The state that a lookup reports. */
  readonly lookupState: State;
}

const none = (): Promise<undefined> => Promise.resolve(undefined);
/** Claims with a new attempt, which makes the server record that the attempt cap is reached. */
const hitAttemptCap = (s: Subject, event: Event): Promise<ClaimResponse> => s.rpc.claim({ ...event, attemptId: attemptUuid(99) });
const { GRANTED, DUPLICATE, IN_PROGRESS, IN_DOUBT } = Decision;
const { OK, STALE } = Status;

// Under HOLD, an expired lease puts the event in doubt: no attempt is granted until an operator resolves it. The consumer
// "capped" allows one attempt, so its expired lease has the same result.
const rows: readonly Row[] = [
  {
    state: "absent", consumer: "plain", arrange: () => Promise.resolve(1n), other: GRANTED, own: GRANTED, extend: STALE,
    complete: STALE, release: STALE, lookupState: State.ABSENT,
  },
  {
    state: "forgotten", consumer: "plain", arrange: completeAndForget, other: GRANTED, own: "ENDED", extend: STALE,
    complete: STALE, release: STALE, lookupState: State.FORGOTTEN,
  },
  {
    state: "live", consumer: "plain", arrange: claimWithLongLease, other: IN_PROGRESS, own: GRANTED, extend: OK, complete: OK,
    release: OK, lookupState: State.IN_PROGRESS,
  },
  {
    state: "live under HOLD", consumer: "hold", arrange: claimWithLongLease, other: IN_PROGRESS, own: GRANTED, extend: OK,
    complete: OK, release: OK, lookupState: State.IN_PROGRESS,
  },
  {
    state: "lease expired", consumer: "plain", arrange: claimWithShortLease, afterExpiry: none, other: GRANTED,
    takeover: Takeover.LEASE_LAPSED, own: GRANTED, extend: STALE, complete: OK, release: OK, lookupState: State.IN_PROGRESS,
  },
  {
    state: "lease expired under HOLD", consumer: "hold", arrange: claimWithShortLease, afterExpiry: none, other: IN_DOUBT,
    own: IN_DOUBT, extend: STALE, complete: OK, release: OK, lookupState: State.IN_DOUBT,
  },
  {
    state: "in doubt at the cap", consumer: "capped", arrange: claimWithShortLease, afterExpiry: hitAttemptCap, other: IN_DOUBT,
    own: IN_DOUBT, extend: STALE, complete: OK, release: OK, lookupState: State.IN_DOUBT,
  },
  {
    state: "released", consumer: "plain", arrange: claimAndRelease, other: GRANTED, takeover: Takeover.RELEASED, own: "ENDED",
    extend: STALE, complete: OK, release: OK, lookupState: State.RELEASED,
  },
  {
    state: "released at the cap", consumer: "capped", arrange: claimAndRelease, other: GRANTED, takeover: Takeover.RELEASED,
    own: "ENDED", extend: STALE, complete: OK, release: OK, lookupState: State.RELEASED,
  },
  {
    state: "completed", consumer: "plain", arrange: claimAndComplete, other: DUPLICATE, own: DUPLICATE, extend: STALE,
    complete: OK, release: STALE, lookupState: State.COMPLETED,
  },
];

export function stateTableTests(onBoth: OnBoth): void {
  for (const row of rows) {
    onBoth(row.state, async (s) => {
      // Each call gets a separate event in the row's state, so that the calls do not affect each other.
      const cells = ["other", "own", "extend", "complete", "release", "stranger"] as const;
      const event = (cell: string): Event => ({ consumer: row.consumer, eventId: `${s.prefix}${cell}` });
      const reached = Object.fromEntries(
        await Promise.all(
          cells.map(async (cell) => [cell, { ...event(cell), fence: await row.arrange(s, event(cell)) }] as const),
        ),
      );
      if (row.afterExpiry !== undefined) await s.expireShortLease();
      for (const cell of cells) await row.afterExpiry?.(s, event(cell));
      await checkRow(s, row, (cell) => reached[cell] ?? { ...event(cell), fence: 0n });
    });
  }
}

async function checkRow(s: Subject, row: Row, eventFor: (cell: string) => ArrangedEvent): Promise<void> {
  const untouched = eventFor("stranger");
  const record = await s.rpc.lookup(untouched);
  expect(record.record?.state).toBe(row.lookupState);
  // A non-owner has either another attempt ID or another fencing token.
  for (const [attemptId, fence] of [[otherAttemptId, untouched.fence], [ownAttemptId, untouched.fence + 1n]] as const) {
    const nonOwner = { ...untouched, attemptId, fence };
    const stale = [await s.rpc.release(nonOwner), await s.rpc.complete({ ...nonOwner, completion: doneCompletion })];
    expect(stale.map((r) => [r.status, r.state])).toEqual([[STALE, row.lookupState], [STALE, row.lookupState]]);
  }
  expect(await s.rpc.lookup(untouched)).toEqual(record); // calls by a non-owner change nothing

  const otherClaim = await s.rpc.claim({ ...eventFor("other"), attemptId: otherAttemptId });
  expect(otherClaim.decision).toBe(row.other);
  expect(otherClaim.grant?.takeover ?? Takeover.UNSPECIFIED).toBe(row.takeover ?? Takeover.UNSPECIFIED);
  if (otherClaim.grant !== undefined) expect(otherClaim.grant.fence).toBeGreaterThan(eventFor("other").fence);
  // The protocol version is 1.
  expect([otherClaim.accepted, otherClaim.protocolVersion, otherClaim.consumer, otherClaim.eventId]).toEqual([
    row.other === DUPLICATE, 1, row.consumer, eventFor("other").eventId,
  ]);
  expect((otherClaim.retryAfter?.seconds ?? 0n) > 0n).toBe(row.other === IN_PROGRESS || row.other === IN_DOUBT);
  await checkOwnClaim(s, row, eventFor("own"));

  const extended = await s.rpc.extend({ items: [{ ...eventFor("extend"), attemptId: ownAttemptId, lease: seconds(6000) }] });
  const extendResult = extended.results[0]?.result;
  if (extendResult?.case !== "extend") throw new Error("the response has no extend result");
  expect([extendResult.value.status, extendResult.value.state]).toEqual([row.extend, row.lookupState]);
  expect(Number(extendResult.value.leaseRemaining?.seconds ?? 0n) > 5000).toBe(row.extend === OK);

  const complete = await s.rpc.complete({ ...eventFor("complete"), attemptId: ownAttemptId, completion: doneCompletion });
  const ok = row.complete === OK;
  expect([complete.status, complete.state, complete.accepted]).toEqual([
    row.complete, ok ? State.COMPLETED : row.lookupState, ok,
  ]);
  if (row.complete === OK) {
    const replay = await s.rpc.claim({ ...eventFor("complete"), attemptId: otherAttemptId });
    expect([replay.decision, replay.ownAttempt]).toEqual([DUPLICATE, false]);
    expect(replay.result).toMatchObject(doneCompletion);
  }
  const release = await s.rpc.release({ ...eventFor("release"), attemptId: ownAttemptId });
  expect([release.status, release.state]).toEqual([row.release, row.release === OK ? State.RELEASED : row.lookupState]);
}

async function checkOwnClaim(s: Subject, row: Row, at: ArrangedEvent): Promise<void> {
  if (row.own === "ENDED") {
    const error = await s.rpc.claim({ ...at, attemptId: ownAttemptId }).then(
      () => undefined, (e: unknown) => ConnectError.from(e),
    );
    expect([error?.code, error?.rawMessage]).toEqual([
      Code.FailedPrecondition, "this attempt was released or forgotten; claim with a new attempt ID",
    ]);
    return;
  }
  const reply = await s.rpc.claim({ ...at, attemptId: ownAttemptId });
  expect([reply.decision, reply.ownAttempt]).toEqual([row.own, row.own === DUPLICATE]);
  if (reply.grant !== undefined && row.state !== "absent") {
    expect([reply.grant.fence, reply.grant.attempt, reply.grant.attemptId]).toEqual([at.fence, 1, ownAttemptId]);
    expect(Number(reply.grant.leaseRemaining?.seconds)).toBeGreaterThan(20); // an expired lease is renewed
  }
}
