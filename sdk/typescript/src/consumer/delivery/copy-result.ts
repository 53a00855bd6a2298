/**
 * The loop moves a message by publishing a copy, and acknowledges the original only after the broker has confirmed that. If
 * the confirmation is lost, it publishes again, so the broker may hold two copies. Both have the same lineage. A worker
 * publishes for only one of them at a time, and drops the other once a copy of the next generation is confirmed
 * (`Situation.superseded`).
 */

import { awaitRestoreMark, queue } from "./claim.js";
import { parkReasons, parks, publish } from "./copy.js";
import { delay, pauseDelays, retryDelayMaxMs } from "./delays.js";
import type { Effect } from "./effect.js";
import { giveUp } from "./give-up.js";
import type { Machine } from "./machine.js";
import { retryExcused, waitInPlace } from "./retry.js";
import { atLimit, nearLimit, newCopy } from "./state.js";
import { movesUnread } from "./unread.js";

const smaller = { all: "without-error", "without-error": "only-reason", "only-reason": "none", none: "none" } as const;

export function afterPublish(m: Machine): Effect {
  const { state, input: { kind } } = m;
  const { copy } = state;
  if (kind === "confirmed") {
    logCopy(m);
    return m.finish("acknowledge");
  }
  if (kind === "interrupted") return giveUp(m);
  if (kind === "too-large") return mayShrink(m) ? publish(m, { ...copy, headers: smaller[copy.headers] }) : afterTooLarge(m);
  // The copy or its confirmation is lost. It waits longer if a release would lose the message, or its completion.
  state.copy = { ...copy, failures: copy.failures + 1 };
  m.signal("yield");
  const delayMs = delay(pauseDelays, copy.failures, m.worker.random);
  const persists = atLimit(state.message) || copy.purpose === "for-completion" || copy.purpose === "for-report";
  return m.await("copy-delayed", { kind: persists ? "wait-in-drain" : "wait", delayMs });
}

/** Whether a copy with fewer headers would still be handled correctly. */
function mayShrink({ state: { copy, schedule }, input }: Machine): boolean {
  const { headers, reason, purpose } = copy;
  if (headers === "none") return false;
  if (headers === "all" || !parks(purpose)) return true;
  if (purpose === "for-completion" || purpose === "for-report") return false; // it would carry nothing
  if (reason === "RESTORED" || reason === "CRASHED" || purpose === "for-retry") return false; // without a retry time, it would not wait
  if (reason === "HANDLER_FAILED" && schedule.failures > 0) return false; // without a schedule, its retries might never end
  return input.portable === true;
}

function afterTooLarge(m: Machine): Effect {
  const { state } = m;
  const { purpose } = state.copy;
  if (!parks(purpose)) {
    state.copy = { ...state.copy, headers: "all" };
    m.signal("log-too-large", "yield");
    return m.wait("copy-delayed", retryDelayMaxMs);
  }
  if (purpose === "for-delivery-limit" && !atLimit(state.message) && !movesUnread(state.message)) return queue(m);
  if (purpose === "for-room") return retryExcused(m);
  if (purpose === "for-report" || purpose === "for-completion") return giveUp(m);
  if (purpose === "for-retry" || purpose === "for-restore-mark" || purpose === "for-last-try") {
    state.unparkable = true;
    if (purpose === "for-last-try") m.signal("log-awaits-last-try");
    return purpose === "for-restore-mark" ? awaitRestoreMark(m) : waitInPlace(m);
  }
  return publish(m, { ...newCopy, purpose: "instead-of-parking", reason: parkReasons[purpose] });
}

function logCopy(m: Machine): void {
  const { copy, message, schedule, ran } = m.state;
  const again = message.origin === "parking";
  if (copy.headers !== "all" && (!parks(copy.purpose) || !again)) m.signal("log-headers-dropped");
  const forOperator = copy.purpose === "for-doubt" || copy.purpose === "for-restore-mark";
  const goesOnWaiting = again && ((forOperator && !ran) || schedule.next > m.worker.now);
  if (copy.purpose === "to-put-back") {
    if (nearLimit(message)) m.signal("log-put-back");
  } else if (!parks(copy.purpose)) {
    m.signal("log-dead-lettered");
  } else if (!goesOnWaiting) {
    m.signal(copy.purpose === "for-doubt" ? "log-parked-in-doubt" : "log-parked");
  }
}
