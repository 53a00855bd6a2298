/** Ends a delivery whose event has no outcome. */

import { park, parkedCopy, publish, putBack } from "./copy.js";
import { secondCrash } from "./crash-evidence.js";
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
  if (state.leaving) return purpose === "for-restart" || purpose === "for-completion" ? release(m) : m.finish("release");
  state.leaving = true;
  const stopping = worker.stopping || state.phase === "stopping-worker";
  if (worker.finished && state.copyable) {
    // Even an ordered message may lose its place now, because its handler has finished.
    state.schedule = emptySchedule;
    return park(m, "for-completion");
  }
  if (stopping && state.completion !== "none") m.signal(`log-${state.completion}`);
  else if (worker.revoked && state.started && policy.retryPeriodMs > 0 && state.schedule.next > 0) m.signal("keep-schedule");
  return stopping && outlivedLastTry(m) ? parkAfterLastTry(m) : release(m);
}

/** Returns the message to the broker. A last delivery is copied instead, or the broker would drop it. */
function release(m: Machine): Effect {
  const { message, copyable } = m.state;
  if (atLimit(message) && message.origin === "deadLetter") return publish(m, putBack);
  if (atLimit(message) && copyable) return park(m, "for-delivery-limit");
  return m.finish("release");
}

/**
 * Whether a parked copy has had its last try without a crash. An outage may have kept the worker from releasing the marker,
 * and the next worker would then dead-letter the message.
 */
function outlivedLastTry({ state: { message, copyable, survived, crashes } }: Machine): boolean {
  return message.origin === "parking" && message.crashCopy && copyable && survived > 0 && crashes.level <= secondCrash;
}

function parkAfterLastTry(m: Machine): Effect {
  const { state } = m;
  state.schedule = { ...state.schedule, attempt: state.survived, next: state.schedule.next || m.worker.now };
  const copy = parkedCopy(m, "for-restart");
  // Without a period, the next worker ignores the schedule, so the copy must lose its reason instead.
  return publish(m, m.policy.retryPeriodMs === 0 ? { ...copy, reason: "HANDLER_FAILED" } : copy);
}

/** If the shutdown has cancelled the handler, the broker redelivers the message instead. */
export function deadLetter(m: Machine, reason: Reason): Effect {
  return m.worker.cancelled ? giveUp(m) : publish(m, { ...newCopy, reason });
}
