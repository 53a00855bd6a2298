/**
 * A run with an unknown outcome leaves its lease to expire. To the next worker that looks like a crash, and a message that
 * waits in place has no copy to say otherwise, so each restart would add a run. The worker therefore saves the schedule under
 * the number of the grant. The next delivery reads it under its own first grant, and gives that grant back if the run is not due.
 */

import { mayPark } from "./copy.js";
import type { Machine } from "./machine.js";
import { emptySchedule } from "./schedule.js";

/** Whether no copy will carry the message's schedule. */
export const staysInPlace = (m: Machine): boolean => m.policy.retryPeriodMs > 0 && !mayPark(m);

/** Follows a failure that does not end the delivery. */
export function savesSchedule(m: Machine): boolean {
  const { failure: { costly }, schedule, evidence, message } = m.state;
  const limitsRuns = staysInPlace(m) && (costly || schedule.costly > 0);
  const resemblesSecondCrash = costly && evidence.attempt > 1;
  return evidence.grant === "granted" && message.origin !== "deadLetter" && (limitsRuns || resemblesSecondCrash);
}

/**
 * Applies the result of "read-schedule". A message that can be parked keeps its own schedule, because the saved one may be a
 * duplicate's.
 */
export function adoptSchedule(m: Machine): void {
  const { state, input: { kind, schedule = emptySchedule } } = m;
  const adopts = kind === "found" && staysInPlace(m);
  if (adopts) state.schedule = { ...schedule, attempt: state.evidence.attempt };
  state.evidence = { ...state.evidence, schedule: adopts && schedule.next > m.worker.now ? "early" : "settled" };
}
