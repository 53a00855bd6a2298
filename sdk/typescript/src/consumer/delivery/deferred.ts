/**
 * A claim is deferred if the event's record holds it back. The record has the crashes and the retry schedule that all
 * deliveries of the event share.
 */

import { claim, parkAtCrashes } from "./claim.js";
import { afterCrashes, wasSentAgain } from "./crash.js";
import type { Effect, Gate } from "./effect.js";
import { deadLetter } from "./give-up.js";
import type { Machine } from "./machine.js";
import { awaitSchedule, recordedSchedule } from "./retry.js";

export function afterDeferral(m: Machine): Effect {
  const { state, worker, input: { attempt = 0, crashes = 0, delayMs = 0, givenUp = false } } = m;
  state.attempt = attempt;
  const restart: Gate = { crashesMax: 0, restart: true, expectedAttempt: attempt }; // a duplicate may restart the event first
  if (restartsReplay(m)) return claim(m, restart);
  if (givenUp && wasSentAgain(m)) {
    state.schedule = recordedSchedule(m);
    return claim(m, restart);
  }
  if (givenUp) return deadLetter(m, "HANDLER_FAILED");
  if (crashes > 0 && delayMs === 0) return afterCrashes(m);
  state.crashes = 0;
  state.lastTry = false;
  state.schedule = { ...recordedSchedule(m), next: Math.ceil(worker.now + delayMs), onRecord: true };
  return awaitSchedule(m);
}

/**
 * Whether a dead letter may drop its event's progress. It keeps the crashes of earlier replays, or else one that kills the
 * replay would stop every later one too.
 */
function restartsReplay({ state: { message }, input }: Machine): boolean {
  const { attempt = 0, crashes = 0, delayMs = 0, givenUp = false } = input;
  const crashed = crashes > 0 && !givenUp && delayMs === 0;
  const ranSince = attempt !== message.deadAttempt && !message.headerless;
  const onWorkers = message.crashCopy && crashes > parkAtCrashes; // its replays stop at the first crash
  return message.origin === "deadLetter" && (!crashed || !ranSince || onWorkers);
}
