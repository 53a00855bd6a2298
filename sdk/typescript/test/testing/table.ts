/** The table of the contract: what each call meets in each state. */

import { Code, ConnectError } from "@connectrpc/connect";
import { expect } from "vitest";
import type { ClaimResponse } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, State, Status, Takeover } from "../../src/gen/warifu/v1/claim_pb.js";
import type { Event, OnBoth, Reach, Reached, policies } from "./scene.js";
import { brief, completed, done, forgotten, id, live, other, own, released, seconds } from "./scene.js";
import type { Subject } from "./subject.js";

interface Row {
  readonly state: string;
  readonly consumer: keyof typeof policies;
  readonly reach: Reach;
  /** Time passes before the cells are asked, and then this happens. */
  readonly then?: (s: Subject, event: Event) => Promise<unknown>;
  readonly other: Decision;
  readonly takeover?: Takeover;
  /** "ENDED" is the error ATTEMPT_ENDED. */
  readonly own: Decision | "ENDED";
  readonly extend: Status;
  readonly complete: Status;
  readonly release: Status;
  readonly seen: State;
}

const none = (): Promise<undefined> => Promise.resolve(undefined);
/** Meets the attempt cap, and writes so. */
const met = (s: Subject, event: Event): Promise<ClaimResponse> => s.rpc.claim({ ...event, attemptId: id(99) });
const { GRANTED, DUPLICATE, IN_PROGRESS, IN_DOUBT } = Decision;
const { OK, STALE } = Status;

const rows: readonly Row[] = [
  { state: "absent", consumer: "plain", reach: () => Promise.resolve(1n), other: GRANTED, own: GRANTED, extend: STALE, complete: STALE, release: STALE, seen: State.ABSENT },
  { state: "forgotten", consumer: "plain", reach: forgotten, other: GRANTED, own: "ENDED", extend: STALE, complete: STALE, release: STALE, seen: State.FORGOTTEN },
  { state: "live", consumer: "plain", reach: live, other: IN_PROGRESS, own: GRANTED, extend: OK, complete: OK, release: OK, seen: State.IN_PROGRESS },
  { state: "live under HOLD", consumer: "hold", reach: live, other: IN_PROGRESS, own: GRANTED, extend: OK, complete: OK, release: OK, seen: State.IN_PROGRESS },
  { state: "lapsed", consumer: "plain", reach: brief, then: none, other: GRANTED, takeover: Takeover.LEASE_LAPSED, own: GRANTED, extend: STALE, complete: OK, release: OK, seen: State.IN_PROGRESS },
  { state: "lapsed under HOLD", consumer: "hold", reach: brief, then: none, other: IN_DOUBT, own: IN_DOUBT, extend: STALE, complete: OK, release: OK, seen: State.IN_DOUBT },
  { state: "in doubt at the cap", consumer: "capped", reach: brief, then: met, other: IN_DOUBT, own: IN_DOUBT, extend: STALE, complete: OK, release: OK, seen: State.IN_DOUBT },
  { state: "released", consumer: "plain", reach: released, other: GRANTED, takeover: Takeover.RELEASED, own: "ENDED", extend: STALE, complete: OK, release: OK, seen: State.RELEASED },
  { state: "released at the cap", consumer: "capped", reach: released, other: GRANTED, takeover: Takeover.RELEASED, own: "ENDED", extend: STALE, complete: OK, release: OK, seen: State.RELEASED },
  { state: "completed", consumer: "plain", reach: completed, other: DUPLICATE, own: DUPLICATE, extend: STALE, complete: OK, release: STALE, seen: State.COMPLETED },
];

export function theTable(onBoth: OnBoth): void {
  for (const row of rows) {
    onBoth(row.state, async (s) => {
      const cells = ["other", "own", "extend", "complete", "release", "stranger"] as const;
      const event = (cell: string): Event => ({ consumer: row.consumer, eventId: `${s.prefix}${cell}` });
      const reached = Object.fromEntries(
        await Promise.all(cells.map(async (cell) => [cell, { ...event(cell), fence: await row.reach(s, event(cell)) }] as const)),
      );
      if (row.then !== undefined) await s.pass();
      for (const cell of cells) await row.then?.(s, event(cell));
      await cellsOf(s, row, (cell) => reached[cell] ?? { ...event(cell), fence: 0n });
    });
  }
}

async function cellsOf(s: Subject, row: Row, at: (cell: string) => Reached): Promise<void> {
  const strange = at("stranger");
  const record = await s.rpc.lookup(strange);
  expect(record.record?.state).toBe(row.seen);
  for (const [attemptId, fence] of [[other, strange.fence], [own, strange.fence + 1n]] as const) {
    const stranger = { ...strange, attemptId, fence };
    const stale = [await s.rpc.release(stranger), await s.rpc.complete({ ...stranger, completion: done })];
    expect(stale.map((r) => [r.status, r.state])).toEqual([[STALE, row.seen], [STALE, row.seen]]);
  }
  expect(await s.rpc.lookup(strange)).toEqual(record); // who is not the owner changes nothing

  const by = await s.rpc.claim({ ...at("other"), attemptId: other });
  expect(by.decision).toBe(row.other);
  expect(by.grant?.takeover ?? Takeover.UNSPECIFIED).toBe(row.takeover ?? Takeover.UNSPECIFIED);
  if (by.grant !== undefined) expect(by.grant.fence).toBeGreaterThan(at("other").fence);
  expect([by.accepted, by.protocolVersion, by.consumer, by.eventId]).toEqual([
    row.other === DUPLICATE, 1, row.consumer, at("other").eventId,
  ]);
  expect((by.retryAfter?.seconds ?? 0n) > 0n).toBe(row.other === IN_PROGRESS || row.other === IN_DOUBT);
  await ownCell(s, row, at("own"));

  const extended = await s.rpc.extend({ items: [{ ...at("extend"), attemptId: own, lease: seconds(6000) }] });
  const answer = extended.results[0]?.result;
  if (answer?.case !== "extend") throw new Error("no answer to an extension");
  expect([answer.value.status, answer.value.state]).toEqual([row.extend, row.seen]);
  expect(Number(answer.value.leaseRemaining?.seconds ?? 0n) > 5000).toBe(row.extend === OK);

  const complete = await s.rpc.complete({ ...at("complete"), attemptId: own, completion: done });
  const ok = row.complete === OK;
  expect([complete.status, complete.state, complete.accepted]).toEqual([row.complete, ok ? State.COMPLETED : row.seen, ok]);
  if (row.complete === OK) {
    const replay = await s.rpc.claim({ ...at("complete"), attemptId: other });
    expect([replay.decision, replay.ownAttempt]).toEqual([DUPLICATE, false]);
    expect(replay.result).toMatchObject(done);
  }
  const release = await s.rpc.release({ ...at("release"), attemptId: own });
  expect([release.status, release.state]).toEqual([row.release, row.release === OK ? State.RELEASED : row.seen]);
}

async function ownCell(s: Subject, row: Row, at: Reached): Promise<void> {
  if (row.own === "ENDED") {
    const error = await s.rpc.claim({ ...at, attemptId: own }).then(() => undefined, (e: unknown) => ConnectError.from(e));
    expect([error?.code, error?.rawMessage]).toEqual([
      Code.FailedPrecondition, "this attempt was released or forgotten; claim with a new attempt ID",
    ]);
    return;
  }
  const reply = await s.rpc.claim({ ...at, attemptId: own });
  expect([reply.decision, reply.ownAttempt]).toEqual([row.own, row.own === DUPLICATE]);
  if (reply.grant !== undefined && row.state !== "absent") {
    expect([reply.grant.fence, reply.grant.attempt, reply.grant.attemptId]).toEqual([at.fence, 1, own]);
    expect(Number(reply.grant.leaseRemaining?.seconds)).toBeGreaterThan(20); // renewed, where it had lapsed
  }
}
