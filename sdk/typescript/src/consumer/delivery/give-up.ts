/** Ends a delivery whose event has no outcome. */

import { keepsPlace, park, publish, putBack } from "./copy.js";
import type { Effect } from "./effect.js";
import type { Machine } from "./machine.js";
import { emptySchedule } from "./schedule.js";
import { atLimit, newCopy, type Reason } from "./state.js";

/**
 * The worker stops, or the broker has taken the message back. The messages behind it give up too, so none overtakes it. This
 * runs again if a final copy is interrupted.
 */
export function giveUp(m: Machine): Effect {
  const { policy, state, worker } = m;
  const { purpose } = state.copy;
  // A client that goes on running also goes on resending the completion.
  if (state.leaving && purpose === "for-completion" && worker.stopping) m.signal("log-unrecorded");
  if (state.leaving) return purpose === "for-report" || purpose === "for-completion" ? requeue(m) : m.finish("requeue");
  state.leaving = true;
  const stopping = worker.stopping || state.phase === "stopping-worker";
  if (worker.finished && state.copyable) {
    // Even an ordered message may lose its place now, because its handler has finished.
    state.schedule = emptySchedule;
    return park(m, "for-completion");
  }
  const unshared = policy.retryPeriodMs > 0 && state.schedule.next > 0 && !state.schedule.onRecord;
  if (stopping && state.completion !== "none") m.signal(`log-${state.completion}`);
  else if (worker.revoked && state.started && unshared) m.signal("keep-schedule");
  const mayMove = state.copyable && (state.message.origin === "parking" || !keepsPlace(m));
  // A redelivery would count the failure as a crash.
  return stopping && worker.unreported && mayMove ? park(m, "for-report") : requeue(m);
}

/** Returns the message to the broker. A last delivery is copied instead, or the broker would drop it. */
function requeue(m: Machine): Effect {
  const { message, copyable } = m.state;
  if (atLimit(message) && message.origin === "deadLetter") return publish(m, putBack);
  if (atLimit(message) && copyable) return park(m, "for-delivery-limit");
  return m.finish("requeue");
}

/** If the shutdown has cancelled the handler, the broker redelivers the message instead. */
export function deadLetter(m: Machine, reason: Reason): Effect {
  return m.worker.cancelled ? giveUp(m) : publish(m, { ...newCopy, reason });
}
