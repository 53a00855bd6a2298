/** What becomes of runs that nobody had granted. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { expect } from "vitest";
import type { ReconcileItemSchema } from "../../src/gen/warifu/v1/claim_pb.js";
import { Evidence, Outcome, ResultOmitted, Settlement, State } from "../../src/gen/warifu/v1/claim_pb.js";
import type { Event, OnBoth } from "./scene.js";
import { brief, completed, digest, done, forgotten, granted, id, live, other, own, released, seconds } from "./scene.js";
import type { Subject } from "./subject.js";

type Item = MessageInitShape<typeof ReconcileItemSchema>;
interface More {
  readonly ranAt?: ReturnType<typeof seconds>;
  readonly digests?: ReturnType<typeof digest>[];
  readonly completion?: typeof done;
}
const evidences = { ran: Evidence.RAN, may: Evidence.MAY_HAVE_RUN, abandoned: Evidence.NOT_STARTED };
/** Of which event, by whom, how, and what it comes to: sent first, and sent again. */
type Row = readonly [name: string, attemptId: string, kind: keyof typeof evidences, first: string, again: string, more?: More];

const secondsNow = Math.floor(Date.now() / 1000);
const long = { ranAt: seconds(secondsNow - 72 * 3600) };

const rows: readonly Row[] = [
  ["absent", own, "ran", "RECORDED COMPLETED", "UNCHANGED COMPLETED", { completion: done }],
  ["old", own, "ran", "CANNOT_TELL ABSENT, finding", "CANNOT_TELL ABSENT, finding", long],
  ["nothing", own, "may", "UNKNOWN_RUN ABSENT, finding", "UNKNOWN_RUN ABSENT, finding"],
  ["own", own, "ran", "COMPLETED COMPLETED", "UNCHANGED COMPLETED"],
  ["held", own, "may", "UNCHANGED IN_PROGRESS", "UNCHANGED IN_PROGRESS"],
  ["held", other, "ran", "MAY_RUN_TWICE IN_PROGRESS, finding", "MAY_RUN_TWICE IN_PROGRESS, finding"],
  ["done", other, "ran", "RAN_TWICE COMPLETED, finding", "RAN_TWICE COMPLETED, finding"],
  ["done", other, "may", "MAY_RUN_TWICE COMPLETED, finding", "MAY_RUN_TWICE COMPLETED, finding"],
  ["done", own, "ran", "UNCHANGED COMPLETED", "UNCHANGED COMPLETED"],
  ["released", other, "ran", "MAY_RUN_TWICE RELEASED, finding", "RAN_TWICE COMPLETED, finding"],
  ["released", own, "ran", "COMPLETED COMPLETED", "UNCHANGED COMPLETED"],
  ["forgotten", own, "ran", "UNCHANGED FORGOTTEN", "UNCHANGED FORGOTTEN"],
  ["forgotten", other, "may", "UNKNOWN_RUN FORGOTTEN, finding", "UNKNOWN_RUN FORGOTTEN, finding"],
  ["buried", other, "ran", "RECORDED COMPLETED", "UNCHANGED COMPLETED"],
  ["digest", other, "ran", "RAN_TWICE COMPLETED, finding", "RAN_TWICE COMPLETED, finding", { digests: [digest("3")] }],
  ["digest", other, "ran", "CONFLICT COMPLETED, finding", "CONFLICT COMPLETED, finding", { digests: [digest("4")] }],
  ["digest", own, "may", "CONFLICT COMPLETED, finding", "CONFLICT COMPLETED, finding", { digests: [digest("4")] }],
  ["lost", own, "abandoned", "RELEASED RELEASED", "UNCHANGED RELEASED"],
  ["superseded", own, "abandoned", "RELEASED RELEASED", "UNCHANGED COMPLETED"],
  ["superseded", other, "ran", "RECORDED COMPLETED", "UNCHANGED COMPLETED"],
  ["running", other, "abandoned", "UNCHANGED IN_PROGRESS", "UNCHANGED IN_PROGRESS"],
  ["done", own, "abandoned", "UNCHANGED COMPLETED", "UNCHANGED COMPLETED"],
  ["forgotten", own, "abandoned", "UNCHANGED FORGOTTEN", "UNCHANGED FORGOTTEN"],
  ["nothing", own, "abandoned", "UNCHANGED ABSENT", "UNCHANGED ABSENT"],
];

export function theRuns(onBoth: OnBoth): void {
  onBoth("each run is settled by what is stored, and once", async (s) => {
    const event = (name: string): Event => ({ consumer: "plain", eventId: s.prefix + name });
    await live(s, event("own"));
    await live(s, event("held"));
    await live(s, event("lost"));
    await live(s, event("superseded"));
    await live(s, event("running"));
    await completed(s, event("done"));
    await released(s, event("released"));
    await forgotten(s, event("forgotten"));
    await forgotten(s, event("buried"));
    await granted(s, { ...event("digest"), attemptId: own, digests: [digest("3")], record: done });

    expect(await settled(s, event)).toEqual(rows.map((row) => row[3]));
    expect(await settled(s, event)).toEqual(rows.map((row) => row[4]));

    const replay = await s.rpc.claim({ ...event("absent"), attemptId: other });
    const at = new Date(secondsNow * 1000).toISOString().replace(".000", "");
    expect(replay.result?.metadata).toEqual({ order: "1", "warifu.unprotected_at": at });
    const unknown = await s.rpc.claim({ ...event("own"), attemptId: other });
    expect([unknown.result?.outcome, unknown.result?.resultOmitted]).toEqual([Outcome.SUCCEEDED, ResultOmitted.UNPROTECTED]);
  });

  onBoth("a released attempt does not hide an earlier one's expired lease", async (s) => {
    const event = { consumer: "plain", eventId: `${s.prefix}hidden` };
    await brief(s, event);
    await s.pass();
    await s.rpc.release({ ...event, attemptId: id(3), fence: (await granted(s, { ...event, attemptId: id(3) })).fence });
    await granted(s, { ...event, attemptId: id(4) });
    const abandoned = await s.rpc.reconcile({ items: [{ ...event, attemptId: id(4), evidence: Evidence.NOT_STARTED }] });
    expect(abandoned.results[0]?.result.value).toMatchObject({ settlement: Settlement.RELEASED });
    const run = { ...event, attemptId: other, evidence: Evidence.RAN, ranAt: seconds(secondsNow) };
    const { results } = await s.rpc.reconcile({ items: [run] });
    expect(results[0]?.result.value).toMatchObject({ settlement: Settlement.MAY_RUN_TWICE });
  });
}

async function settled(s: Subject, event: (name: string) => Event): Promise<string[]> {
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
