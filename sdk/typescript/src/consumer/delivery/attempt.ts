/** Decides what follows a grant, and the end of an attempt. */

import { awaitRestoreMark, claim, pause, poll } from "./claim.js";
import { mayPark, park } from "./copy.js";
import { admit, afterDecline } from "./crash.js";
import { addEvidence, assessGrant, noCrash } from "./crash-evidence.js";
import { stopGraceMs } from "./delays.js";
import type { Effect } from "./effect.js";
import { deadLetter, giveUp } from "./give-up.js";
import type { InputKind } from "./input.js";
import type { Machine } from "./machine.js";
import { fail } from "./retry.js";
import { emptySchedule } from "./schedule.js";
import type { Reason } from "./state.js";

/** The dead letter's reason for each input that no retry can change. */
export const refusals: Readonly<Partial<Record<InputKind, Reason>>> = {
  "no-id": "NO_ID",
  invalid: "INVALID",
  mismatch: "MISMATCH",
  "too-old": "TOO_OLD",
  permanent: "HANDLER_FAILED",
};
const grants: readonly InputKind[] = ["granted", "unprotected", "counted"];
const findings: readonly InputKind[] = ["isolated", "found", "absent", "refused", "errored"];

export function duringAttempt(m: Machine): Effect {
  const { kind } = m.input;
  if (grants.includes(kind)) assessGrant(m);
  else if (findings.includes(kind)) addEvidence(m);
  else return kind === "renamed" ? claim(m) : afterAttempt(m);
  return admit(m);
}

function afterAttempt(m: Machine): Effect {
  const { state, input: { kind } } = m;
  noteRun(m);
  const declined = state.phase === "declining";
  state.alone = (declined && state.evidence.next !== "wait") || state.evidence.incomplete === true;
  if (kind !== "undecided" || declined) m.resumeFetching();
  if (kind === "interrupted") return giveUp(m);
  if (declined) return afterDecline(m);
  if (kind === "accepted") return m.finish("acknowledge");
  if (kind === "failed" || kind === "unavailable") return fail(m);
  if (kind === "in-progress") return poll(m);
  if (kind === "in-doubt") {
    state.schedule = emptySchedule; // an operator's retry starts a new period
    return park(m, "for-doubt");
  }
  if (kind === "restored") return mayPark(m) ? park(m, "for-restore-mark") : awaitRestoreMark(m);
  if (kind === "misconfigured") return m.wait("stopping-worker", stopGraceMs);
  const reason = refusals[kind];
  return reason === undefined ? pause(m, "backoff") : deadLetter(m, reason);
}

function noteRun(m: Machine): void {
  const { state, input } = m;
  if (input.ran) {
    state.ran = true;
    state.completion = "none";
    if (state.crashes.level > noCrash) m.signal("forget");
  }
  if (input.applied) state.completion = "unrecorded";
  else if (input.outcomeUnknown && m.worker.cancelled && state.completion === "none") state.completion = "interrupted";
}
