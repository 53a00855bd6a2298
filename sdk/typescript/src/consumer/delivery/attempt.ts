/** Decides what follows an attempt. */

import { awaitRestoreMark, claim, isEarly, mustFailClosed, pause, poll } from "./claim.js";
import { mayPark, park } from "./copy.js";
import { afterDeferral } from "./deferred.js";
import { stopGraceMs } from "./delays.js";
import type { Effect } from "./effect.js";
import { deadLetter, giveUp } from "./give-up.js";
import type { InputKind } from "./input.js";
import type { Machine } from "./machine.js";
import { awaitSchedule, fail } from "./retry.js";
import { emptySchedule } from "./schedule.js";
import type { Reason } from "./state.js";

/** The dead letter's reason for each input that no retry can change. */
export const refusals: Readonly<Partial<Record<InputKind, Reason>>> = {
  "no-id": "NO_ID",
  invalid: "INVALID",
  mismatch: "MISMATCH",
  "too-old": "TOO_OLD",
};

export function afterAttempt(m: Machine): Effect {
  const { state, input: { kind, ran = false } } = m;
  noteRun(m);
  if (kind !== "undecided") m.resumeFetching();
  if (kind === "accepted") return m.finish("acknowledge");
  if (kind === "interrupted") return giveUp(m);
  if (kind === "outdated") return claim(m);
  if (kind === "deferred") return afterDeferral(m);
  if (kind === "failed" || kind === "unavailable" || kind === "permanent") return fail(m);
  const unanswered = kind === "in-progress" || kind === "undecided";
  if (unanswered && isEarly(m) && state.schedule.onRecord && !ran) {
    m.resumeFetching();
    return awaitSchedule(m);
  }
  if (kind === "in-progress" || (kind === "undecided" && mustFailClosed(m))) return poll(m);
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
    state.crashes = 0;
    state.lastTry = false;
  }
  if (input.applied) state.completion = "unrecorded";
  else if (input.outcomeUnknown && m.worker.cancelled && state.completion === "none") state.completion = "interrupted";
}
