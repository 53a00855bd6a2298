/**
 * A crash interrupts every running handler, so it does not show which event caused it. The worker therefore runs each
 * interrupted event alone, and moves one only if it keeps crashing alone.
 *
 * The event's record counts the crashes, so all duplicates share them. An ordinary claim accepts none. After a crash it is
 * deferred, which writes nothing, and `afterCrashes` decides.
 */

import { claim, noCrashes, parkAtCrashes } from "./claim.js";
import { park } from "./copy.js";
import type { Effect } from "./effect.js";
import { deadLetter } from "./give-up.js";
import type { Machine } from "./machine.js";
import { waitInPlace } from "./retry.js";
import { emptySchedule } from "./schedule.js";

export function afterCrashes(m: Machine): Effect {
  const { policy, state, input: { attempt = 0, crashes = 0, ageMs = 0 } } = m;
  state.crashes = crashes;
  // A copy can outlast its record, as after a clock jump. Every grant of the new record has then crashed. The record of a copy
  // from release 0.2.0 has no count. Otherwise a lower count means that a failure has reset it.
  const countLost = crashes < parkAtCrashes && (attempt === crashes || !state.schedule.onRecord);
  const lastTryCrashed = crashes > parkAtCrashes || (state.lastTry && countLost);
  if (lastTryCrashed && !wasSentAgain(m)) {
    m.signal("delay-isolation");
    return deadLetter(m, "CRASHED");
  }
  // Healthy events look like the cause while something else keeps killing the worker, so the last try comes late.
  const untilLastTryMs = policy.retryPeriodMs - ageMs;
  if (crashes === parkAtCrashes && untilLastTryMs > 0) return awaitLastTry(m, untilLastTryMs);
  return claim(m, { ...noCrashes, crashesMax: crashes });
}

/** Parks even a message with an order key, which would otherwise block its key for the whole period. */
function awaitLastTry(m: Machine, waitMs: number): Effect {
  const { state, worker } = m;
  state.lastTry = true;
  state.schedule = { ...emptySchedule, next: Math.ceil(worker.now + waitMs), onRecord: true };
  if (state.unparkable) return waitInPlace(m);
  if (!state.message.crashCopy) m.signal("delay-isolation");
  return park(m, "for-last-try");
}

/**
 * Whether the message was published after its event had been given up. A person may have done that after a fix, so it gets a
 * run. A redelivery does not, because it may be what has just killed the worker.
 */
export function wasSentAgain({ policy, state: { message, arrivedAt }, input, worker }: Machine): boolean {
  const { ageMs = 0, crashes = 0, givenUp = false } = input;
  const arrivedLater = ageMs > worker.now - arrivedAt;
  const firstDelivery = message.count === 1 || (message.count === 0 && givenUp); // some brokers do not count deliveries
  // Each crash after the last try doubles that time, or restarts that outlast the period would never end.
  const doublings = Math.max(crashes - (parkAtCrashes + 1), 0);
  const longAfter = policy.retryPeriodMs > 0 && ageMs >= policy.retryPeriodMs * 2 ** doublings;
  const movedDeadLetter = message.deadAttempt > 0 && message.deadAttempt === input.attempt; // it has had no run since
  return message.origin === "source" && (movedDeadLetter || (arrivedLater && (firstDelivery || longAfter)));
}
