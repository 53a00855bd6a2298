/**
 * A message that waits in place has no copy to carry its schedule. Each restart would begin its period anew, so frequent
 * deploys would block its key for good. The worker therefore stores numbered retry markers, which say how much of the
 * period has passed. A later delivery reads them up to the first free number, and continues from there. Unlike a start
 * time, they leave out outages and time without a worker.
 */

import { mayPark } from "./copy.js";
import type { Effect } from "./effect.js";
import type { Machine } from "./machine.js";
import { credited } from "./schedule.js";
import type { Phase } from "./state.js";

/**
 * The interval between markers doubles from the first of these fractions of the period to the second. A delivery that ends
 * at any later moment has recorded at least half of its time, apart from waits for other attempts.
 */
const [divisorFirst, divisorLast] = [320, 20];
const markersMax = 1000;

const elapsedMs = ({ state, worker }: Machine): number => worker.now - state.schedule.since;

/** Follows each failure that counts. */
export function progressIsDue(m: Machine): boolean {
  m.state.progress ??= { count: 0, began: m.worker.now, inheritedMs: elapsedMs(m), ownMs: m.policy.retryPeriodMs / divisorFirst };
  return untilProgressMs(m) <= 0 && !m.worker.stopping;
}

/** The time until the next marker is due. After an unknown outcome, even a message that may be parked waits in place. */
export function untilProgressMs(m: Machine): number {
  const { progress, schedule, message: { origin } } = m.state;
  const carried = origin === "deadLetter" || (mayPark(m) && (origin === "parking" || schedule.costly === 0));
  if (carried || progress === undefined || progress.ownMs === 0 || progress.count === markersMax) return Infinity;
  const dueMs = progress.inheritedMs + progress.ownMs;
  return dueMs > m.policy.retryPeriodMs ? Infinity : Math.ceil(dueMs - elapsedMs(m));
}

export function recordProgress(m: Machine, phase: Phase): Effect {
  return m.await(phase, { kind: "record-progress", number: (m.state.progress?.count ?? 0) + 1, delayMs: elapsedMs(m) });
}

/** Applies the result of "record-progress", and reports whether the next marker must be read too. */
export function addProgress(m: Machine): boolean {
  const { policy, state, worker, input: { kind, at = 0, elapsedMs: coveredMs = 0 } } = m;
  if (state.progress === undefined) return false;
  const progress = { ...state.progress };
  if (kind === "found" || kind === "absent") progress.count++;
  // A later marker is this delivery's own, or a duplicate's that covers the same time.
  const earlier = kind === "found" && at < progress.began;
  const creditMs = Math.min(coveredMs, policy.retryPeriodMs) - progress.inheritedMs;
  if (earlier && creditMs > 0) {
    state.schedule = credited(state.schedule, policy, creditMs, worker.now);
    progress.inheritedMs += creditMs;
  }
  const ownMs = elapsedMs(m) - progress.inheritedMs;
  progress.ownMs = ownMs + Math.min(Math.max(ownMs, policy.retryPeriodMs / divisorFirst), policy.retryPeriodMs / divisorLast);
  state.progress = progress;
  return earlier && progress.count < markersMax && !worker.stopping;
}
