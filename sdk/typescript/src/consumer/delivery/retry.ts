/** Decides what follows a handler's error. */

import { claim } from "./claim.js";
import { keepsPlace, mayPark, park } from "./copy.js";
import { delay, pauseDelays, retryDelayMaxMs } from "./delays.js";
import type { Effect } from "./effect.js";
import { deadLetter, giveUp } from "./give-up.js";
import type { Machine } from "./machine.js";
import { emptySchedule, isExhausted, limitsCostlyRuns, type Schedule, withFailure } from "./schedule.js";
import type { FailureKind } from "./state.js";

/** The longest wait for which the worker keeps a message that it could park. */
const inPlaceMaxMs = 16_000;

/** An `unavailable` error never counts, so it never dead-letters a message. */
export function fail(m: Machine): Effect {
  const { policy, state, worker, input: { kind, at = 0, costly = false, atFault = false, counts = false, gated = false } } = m;
  state.failures++;
  state.waits = 0;
  if (gated) joinSchedule(m);
  state.failure = { lateMs: at - state.schedule.next, costly, atFault, gated };
  if (worker.cancelled) return save(m, "stopped");
  if (kind === "permanent") return save(m, "final");
  if (kind === "unavailable") return excuseFailure(m);
  if (counts && policy.maxAttempts === 1 && policy.detectOutages) {
    // The first failure of an outage would dead-letter its message, so give other events time to fail too.
    return m.wait("checking-outage", Math.min(policy.retryDelayMs / 2, pauseDelays[1]));
  }
  return countFailure(m, counts);
}

/**
 * Continues from the record's schedule, which has the failures of all duplicates. The delivery's own is better only if it has
 * failures that no record has seen, as after unprotected runs. A replay counts alone.
 */
function joinSchedule(m: Machine): void {
  const { state, input: { attempt = 0 } } = m;
  state.attempt = attempt;
  if (state.message.origin === "deadLetter") return;
  const recorded = recordedSchedule(m);
  if (state.schedule.onRecord || recorded.failures > state.schedule.failures) state.schedule = recorded;
}

/** Returns the record's schedule. One that has ended a whole period ago no longer counts. */
export function recordedSchedule({ policy, input: { schedule = emptySchedule, givenUp = false, ageMs = 0 } }: Machine): Schedule {
  if (givenUp && ageMs >= policy.retryPeriodMs) return emptySchedule;
  return { ...schedule, onRecord: false }; // until the caller knows that the record keeps it
}

export function countFailure(m: Machine, counts: boolean): Effect {
  const { policy, state, worker } = m;
  if (!counts && !(state.failure.costly && limitsCostlyRuns(policy))) return excuseFailure(m);
  state.schedule = withFailure(state.schedule, policy, state.failure, worker);
  if (isExhausted(state.schedule, policy, worker.now)) return save(m, "final");
  m.signal("log-failure");
  return save(m, "counted");
}

function excuseFailure(m: Machine): Effect {
  const binding = m.state.failure.atFault || (m.state.schedule.costly > 0 && limitsCostlyRuns(m.policy));
  if (!binding) m.state.schedule = emptySchedule; // the earlier failures were probably the start of this outage
  m.signal("log-excused-failure", "yield");
  return save(m, "excused");
}

/** Reports the failure to the record, to which it would otherwise look like a crash. */
function save(m: Machine, kind: FailureKind): Effect {
  const { state } = m;
  const { gated, atFault } = state.failure;
  const onRecord = gated && state.message.origin !== "deadLetter";
  state.failure = { ...state.failure, kind };
  state.schedule = { ...state.schedule, attempt: state.attempt, atFault, onRecord };
  return gated ? m.await("saving", { kind: "save", giveUp: kind === "final" && onRecord }) : afterFailure(m);
}

/**
 * Does not wait for a save to be confirmed: the runner resends it before the next claim, and a parked copy carries it. After a
 * failure that an outage explains, only a crowded worker parks the message, even while it stops.
 */
export function afterFailure(m: Machine): Effect {
  const { policy, state, worker } = m;
  const { kind } = state.failure;
  if (kind === "final") {
    shareLastSchedule(m);
    return deadLetter(m, "HANDLER_FAILED");
  }
  const overflows = worker.crowded && state.message.origin === "source" && !keepsPlace(m);
  if (kind === "excused") return overflows ? park(m, "for-room") : retryExcused(m);
  if (kind === "stopped" || worker.cancelled) return giveUp(m);
  return policy.retryPeriodMs > 0 ? awaitSchedule(m) : retryIn(m, state.schedule.next - worker.now);
}

/** Stands in for a record, as in observe mode. The next duplicate gets one run, and no period of its own. */
function shareLastSchedule(m: Machine): void {
  const { policy, state } = m;
  if (policy.retryPeriodMs === 0 || state.schedule.failures === 0 || state.schedule.onRecord || state.message.origin === "deadLetter") return;
  state.schedule = { ...state.schedule, next: m.worker.now };
  m.signal("keep-schedule");
}

export function retryExcused(m: Machine): Effect {
  return retryIn(m, delay([m.policy.retryDelayMs, retryDelayMaxMs], m.state.failures - 1, m.worker.random));
}

/** Waits in place. During an outage, the detector's probe interval replaces the delay. */
function retryIn(m: Machine, delayMs: number): Effect {
  m.signal("yield");
  if (m.worker.stopping) return giveUp(m); // the message is released to the broker, for the next worker
  return m.worker.outage ? m.await("backoff", { kind: "await-probe" }) : waitForRun(m, delayMs);
}

function waitForRun(m: Machine, delayMs: number): Effect {
  return m.await("backoff", { kind: "wait", delayMs, watched: keepsPlace(m) });
}

/** Keeps an event's few costly runs for the end of an outage, as long as other events test it. */
export function claimUnlessOutage(m: Machine): Effect {
  const { policy, state, worker } = m;
  const limited = state.schedule.costly > 0 && limitsCostlyRuns(policy);
  const hasNews = m.input.kind === "resolved" || worker.unreported || state.completion !== "none";
  if (!limited || !worker.stillFailing || hasNews) return claim(m);
  const recheckMs = mayPark(m) ? policy.parkDelayMs : pauseDelays[1];
  state.schedule = { ...state.schedule, next: Math.max(state.schedule.next, worker.now + recheckMs) };
  m.resumeFetching();
  return awaitSchedule(m);
}

/** Waits for the next run. For a long wait, it parks the message if the order allows that. */
export function awaitSchedule(m: Machine): Effect {
  const { schedule, lastTry, copyable, unparkable } = m.state;
  const long = m.policy.retryPeriodMs > 0 && schedule.next - m.worker.now > inPlaceMaxMs;
  const beforeLastTry = lastTry && copyable && !unparkable;
  return long && (mayPark(m) || beforeLastTry) ? park(m, "for-retry") : waitInPlace(m);
}

/** Asks the record as often as a parked copy does. */
export function waitInPlace(m: Machine): Effect {
  const { policy, state: { schedule }, worker } = m;
  m.signal("yield");
  const untilRunMs = schedule.next - worker.now;
  return waitForRun(m, schedule.onRecord ? Math.min(untilRunMs, policy.parkDelayMs) : untilRunMs);
}
