/** Decides what follows a handler's error. */

import { keepsPlace, mayPark, park } from "./copy.js";
import { delay, pauseDelays, retryDelayMaxMs } from "./delays.js";
import type { Effect } from "./effect.js";
import { deadLetter, giveUp } from "./give-up.js";
import type { Machine } from "./machine.js";
import { addProgress, progressIsDue, recordProgress, untilProgressMs } from "./progress.js";
import { savesSchedule } from "./saved-schedule.js";
import { afterFailure, emptySchedule, isExhausted } from "./schedule.js";
import type { Phase } from "./state.js";

/** The longest wait for which the worker keeps a message that it could park. */
const inPlaceMaxMs = 16_000;

/** An `unavailable` error never counts, so it never dead-letters a message. */
export function fail(m: Machine): Effect {
  const { policy, state, input: { kind, at = 0, costly = false, atFault = false, counts = false } } = m;
  state.failures++;
  state.waits = 0;
  state.failure = { startedAt: at, costly, atFault };
  if (kind === "unavailable") return excuseFailure(m);
  if (counts && policy.maxAttempts === 1 && policy.detectOutages) {
    // The first failure of an outage would dead-letter its message, so give other events time to fail too.
    return m.wait("checking-outage", Math.min(policy.retryDelayMs / 2, pauseDelays[1]));
  }
  return countFailure(m, counts);
}

export function countFailure(m: Machine, counts: boolean): Effect {
  const { policy, state, worker } = m;
  const { costly, atFault } = state.failure;
  // A bad message must not use other events' outages to run more often than `maxAttempts`.
  const mustCount = policy.retryPeriodMs > 0 && atFault && costly;
  if (!counts && !mustCount) return excuseFailure(m);
  const schedule = afterFailure(state.schedule, policy, state.failure, worker);
  state.schedule = { ...schedule, attempt: state.evidence.attempt, atFault };
  return progressIsDue(m) ? recordProgress(m, "recording-failure") : afterCountedFailure(m);
}

function afterCountedFailure(m: Machine): Effect {
  const { policy, state, worker } = m;
  if (isExhausted(state.schedule, policy, worker.now)) return deadLetter(m, "HANDLER_FAILED");
  m.signal("log-failure");
  return saveSchedule(m);
}

function saveSchedule(m: Machine): Effect {
  return savesSchedule(m) ? m.await("saving-schedule", { kind: "save-schedule", number: m.state.evidence.attempt }) : retry(m);
}

/** Follows a failure once it is recorded. After an excused one, only a crowded worker parks the message, even while it stops. */
export function retry(m: Machine): Effect {
  const { policy, state, worker } = m;
  const overflows = worker.crowded && state.message.origin === "source" && !keepsPlace(m);
  if (state.failure.excused) return overflows ? park(m, "for-room") : retryExcused(m);
  if (worker.cancelled) return giveUp(m);
  return policy.retryPeriodMs > 0 ? awaitSchedule(m) : retryIn(m, state.schedule.next - worker.now);
}

/** Handles a failure that an outage explains. */
function excuseFailure(m: Machine): Effect {
  const { state } = m;
  const { atFault } = state.failure;
  state.failure = { ...state.failure, excused: true };
  if (!atFault) {
    // The earlier failures were probably the start of this outage.
    state.schedule = emptySchedule;
    state.progress = undefined;
  }
  state.schedule = { ...state.schedule, attempt: state.evidence.attempt, atFault };
  m.signal("log-excused-failure", "yield");
  return saveSchedule(m);
}

export function retryExcused(m: Machine): Effect {
  return retryIn(m, delay([m.policy.retryDelayMs, retryDelayMaxMs], m.state.failures - 1, m.worker.random));
}

/** Waits in place. During an outage, the detector's probe interval replaces the delay. */
function retryIn(m: Machine, delayMs: number): Effect {
  m.signal("yield");
  if (m.worker.stopping) return giveUp(m); // the message is released to the broker, for the next worker
  return m.worker.outage ? m.await("backoff", { kind: "await-probe" }) : waitForRun(m, "backoff", delayMs);
}

function waitForRun(m: Machine, phase: Phase, delayMs: number): Effect {
  return m.await(phase, { kind: "wait", delayMs, watched: keepsPlace(m) });
}

/** Waits for the next run. For a long wait, it parks the message if the order allows that. */
export function awaitSchedule(m: Machine): Effect {
  const { schedule, message, ran, copyable, unparkable } = m.state;
  const long = schedule.next - m.worker.now > inPlaceMaxMs;
  const beforeLastTry = message.crashCopy && !ran && copyable && !unparkable;
  return long && (mayPark(m) || beforeLastTry) ? park(m, "for-retry") : waitInPlace(m);
}

export function waitInPlace(m: Machine): Effect {
  m.signal("yield");
  const untilRunMs = m.state.schedule.next - m.worker.now;
  const untilMarkerMs = untilProgressMs(m);
  return untilMarkerMs < untilRunMs ? waitForRun(m, "scheduled", untilMarkerMs) : waitForRun(m, "backoff", untilRunMs);
}

export function afterProgress(m: Machine): Effect {
  const { phase } = m.state;
  if (addProgress(m)) return recordProgress(m, phase);
  return phase === "recording-failure" ? afterCountedFailure(m) : waitInPlace(m);
}
