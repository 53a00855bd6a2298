/**
 * Contract tests of Reconcile, by which a client reports handlers that ran without a grant during an outage. The server
 * settles each run: it records it if it can, and opens a finding for an operator if the event may have run twice.
 */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { expect } from "vitest";
import type { ReconcileItemSchema } from "../../src/gen/warifu/v1/claim_pb.js";
import { Evidence, Outcome, ResultOmitted, Settlement, State } from "../../src/gen/warifu/v1/claim_pb.js";
import type { Event, OnBoth } from "./fixtures.js";
import {
  claimWithShortLease, claimAndComplete, digest, doneCompletion, completeAndForget, expectGrant, attemptUuid, claimWithLongLease,
  otherAttemptId, ownAttemptId, claimAndRelease, seconds,
} from "./fixtures.js";
import type { Subject } from "./subject.js";

type Item = MessageInitShape<typeof ReconcileItemSchema>;
interface Extra {
  readonly ranAt?: ReturnType<typeof seconds>;
  readonly digests?: ReturnType<typeof digest>[];
  readonly completion?: typeof doneCompletion;
}
/** What the client knows: the handler finished, it may have run, or the client gave up its claim before it started. */
const evidences = { ran: Evidence.RAN, may: Evidence.MAY_HAVE_RUN, abandoned: Evidence.NOT_STARTED };
/**
 * One reported run. `name` selects an event, which the first test puts into a state under `ownAttemptId`. `first` and `again`
 * are the results of the first report and of a resend: the settlement, the record's state, and whether there is a finding.
 * Rows apply in order, so a row sees the changes of earlier rows for the same event.
 */
type Row = readonly [name: string, attemptId: string, kind: keyof typeof evidences, first: string, again: string, more?: Extra];

const secondsNow = Math.floor(Date.now() / 1000);
const beyondRetention = { ranAt: seconds(secondsNow - 72 * 3600) };

const rows: readonly Row[] = [
  ["absent", ownAttemptId, "ran", "RECORDED COMPLETED", "UNCHANGED COMPLETED", { completion: doneCompletion }],
  ["old", ownAttemptId, "ran", "CANNOT_TELL ABSENT, finding", "CANNOT_TELL ABSENT, finding", beyondRetention],
  ["nothing", ownAttemptId, "may", "UNKNOWN_RUN ABSENT, finding", "UNKNOWN_RUN ABSENT, finding"],
  ["own", ownAttemptId, "ran", "COMPLETED COMPLETED", "UNCHANGED COMPLETED"],
  ["held", ownAttemptId, "may", "UNCHANGED IN_PROGRESS", "UNCHANGED IN_PROGRESS"],
  ["held", otherAttemptId, "ran", "MAY_RUN_TWICE IN_PROGRESS, finding", "MAY_RUN_TWICE IN_PROGRESS, finding"],
  ["done", otherAttemptId, "ran", "RAN_TWICE COMPLETED, finding", "RAN_TWICE COMPLETED, finding"],
  ["done", otherAttemptId, "may", "MAY_RUN_TWICE COMPLETED, finding", "MAY_RUN_TWICE COMPLETED, finding"],
  ["done", ownAttemptId, "ran", "UNCHANGED COMPLETED", "UNCHANGED COMPLETED"],
  ["released", otherAttemptId, "ran", "MAY_RUN_TWICE RELEASED, finding", "RAN_TWICE COMPLETED, finding"],
  ["released", ownAttemptId, "ran", "COMPLETED COMPLETED", "UNCHANGED COMPLETED"],
  ["forgotten", ownAttemptId, "ran", "UNCHANGED FORGOTTEN", "UNCHANGED FORGOTTEN"],
  ["forgotten", otherAttemptId, "may", "UNKNOWN_RUN FORGOTTEN, finding", "UNKNOWN_RUN FORGOTTEN, finding"],
  ["buried", otherAttemptId, "ran", "RECORDED COMPLETED", "UNCHANGED COMPLETED"],
  ["digest", otherAttemptId, "ran", "RAN_TWICE COMPLETED, finding", "RAN_TWICE COMPLETED, finding", { digests: [digest("3")] }],
  ["digest", otherAttemptId, "ran", "CONFLICT COMPLETED, finding", "CONFLICT COMPLETED, finding", { digests: [digest("4")] }],
  ["digest", ownAttemptId, "may", "CONFLICT COMPLETED, finding", "CONFLICT COMPLETED, finding", { digests: [digest("4")] }],
  ["lost", ownAttemptId, "abandoned", "RELEASED RELEASED", "UNCHANGED RELEASED"],
  ["superseded", ownAttemptId, "abandoned", "RELEASED RELEASED", "UNCHANGED COMPLETED"],
  ["superseded", otherAttemptId, "ran", "RECORDED COMPLETED", "UNCHANGED COMPLETED"],
  ["running", otherAttemptId, "abandoned", "UNCHANGED IN_PROGRESS", "UNCHANGED IN_PROGRESS"],
  ["done", ownAttemptId, "abandoned", "UNCHANGED COMPLETED", "UNCHANGED COMPLETED"],
  ["forgotten", ownAttemptId, "abandoned", "UNCHANGED FORGOTTEN", "UNCHANGED FORGOTTEN"],
  ["nothing", ownAttemptId, "abandoned", "UNCHANGED ABSENT", "UNCHANGED ABSENT"],
];

export function reconcileTests(onBoth: OnBoth): void {
  onBoth("each run is settled according to the stored record, and a resend applies nothing twice", async (s) => {
    const event = (name: string): Event => ({ consumer: "plain", eventId: s.prefix + name });
    // "absent", "old" and "nothing" have no record.
    await claimWithLongLease(s, event("own"));
    await claimWithLongLease(s, event("held"));
    await claimWithLongLease(s, event("lost"));
    await claimWithLongLease(s, event("superseded"));
    await claimWithLongLease(s, event("running"));
    await claimAndComplete(s, event("done"));
    await claimAndRelease(s, event("released"));
    await completeAndForget(s, event("forgotten"));
    await completeAndForget(s, event("buried"));
    await expectGrant(s, { ...event("digest"), attemptId: ownAttemptId, digests: [digest("3")], record: doneCompletion });

    expect(await reconcileRows(s, event)).toEqual(rows.map((row) => row[3]));
    expect(await reconcileRows(s, event)).toEqual(rows.map((row) => row[4]));

    // A reconciled run is replayed with its time. One that was reported without a completion has no result to replay.
    const replay = await s.rpc.claim({ ...event("absent"), attemptId: otherAttemptId });
    const at = new Date(secondsNow * 1000).toISOString().replace(".000", "");
    expect(replay.result?.metadata).toEqual({ order: "1", "warifu.unprotected_at": at });
    const unknown = await s.rpc.claim({ ...event("own"), attemptId: otherAttemptId });
    expect([unknown.result?.outcome, unknown.result?.resultOmitted]).toEqual([Outcome.SUCCEEDED, ResultOmitted.UNPROTECTED]);
  });

  // The first attempt's lease expired, so it may have had its effect. Attempts 3 and 4 end without one.
  onBoth("a released attempt does not hide an earlier one's expired lease", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}hidden` };
    await claimWithShortLease(s, event);
    await s.expireShortLease();
    await s.rpc.release({
      ...event, attemptId: attemptUuid(3), fence: (await expectGrant(s, { ...event, attemptId: attemptUuid(3) })).fence,
    });
    await expectGrant(s, { ...event, attemptId: attemptUuid(4) });
    const abandoned = await s.rpc.reconcile({ items: [{ ...event, attemptId: attemptUuid(4), evidence: Evidence.NOT_STARTED }] });
    expect(abandoned.results[0]?.result.value).toMatchObject({ settlement: Settlement.RELEASED });
    const run = { ...event, attemptId: otherAttemptId, evidence: Evidence.RAN, ranAt: seconds(secondsNow) };
    const { results } = await s.rpc.reconcile({ items: [run] });
    expect(results[0]?.result.value).toMatchObject({ settlement: Settlement.MAY_RUN_TWICE });
  });
}

async function reconcileRows(s: Subject, event: (name: string) => Event): Promise<string[]> {
  const items = rows.map(([name, attemptId, kind, , , more]): Item => ({
    ...event(name), attemptId, evidence: evidences[kind], ranAt: seconds(secondsNow), ...more,
  }));
  const { results } = await s.rpc.reconcile({ items });
  return results.map(({ result }) => {
    if (result.case !== "reconcile") return `error: ${String(result.value?.message)}`;
    const { settlement, state, findingId } = result.value;
    return `${Settlement[settlement]} ${State[state]}${findingId === "" ? "" : ", finding"}`;
  });
}
