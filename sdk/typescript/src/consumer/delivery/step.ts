/** The entry to the machine, and a delivery's way to its first claim. */

import { afterAttempt, refusals } from "./attempt.js";
import { isEarly, queue } from "./claim.js";
import { copyInTurn, park, parkedCopy, publish, putBack } from "./copy.js";
import { afterPublish } from "./copy-result.js";
import { stopGraceMs } from "./delays.js";
import type { Effect, Signal } from "./effect.js";
import { deadLetter, giveUp } from "./give-up.js";
import { type Input, results, type Situation } from "./input.js";
import { Machine } from "./machine.js";
import { afterFailure, awaitSchedule, claimUnlessOutage, countFailure } from "./retry.js";
import { nearLimit, newCopy, type Policy, putsBack, type State } from "./state.js";
import { killsReaders, movesUnread, readsAlone } from "./unread.js";

/** The runner performs the signals, and then `next`. */
export interface Stepped {
  readonly state: State;
  readonly signals: readonly Signal[] | undefined;
  readonly next: Effect;
}

/** Returns the delivery after an input. It throws unless the input is a result of the previous step's effect. */
export function step(policy: Policy, state: State, input: Input, worker: Situation): Stepped {
  const { awaited, phase } = state;
  const legal = awaited === undefined ? input.kind === "arrived" : results[awaited].includes(input.kind);
  if (!legal) throw new Error(`the input ${input.kind} cannot follow the effect ${awaited ?? "none"} in the phase ${phase}`);
  const m = new Machine(policy, { ...state }, input, worker);
  const next = dispatch(m);
  return { state: m.state, signals: m.signals, next };
}

function dispatch(m: Machine): Effect {
  switch (m.state.phase) {
    case "new":
      return arrive(m);
    case "reading":
      return afterRead(m);
    case "queued":
      return afterTurn(m);
    case "claiming":
      return afterAttempt(m);
    case "checking-outage":
      return countFailure(m, !m.worker.outage);
    case "saving":
      return afterFailure(m);
    case "copying":
      return afterPublish(m);
    case "stopping-worker":
      m.signal("stop-worker");
      return giveUp(m);
    default:
      return afterWait(m);
  }
}

function afterWait(m: Machine): Effect {
  const { phase, copy } = m.state;
  if (m.input.kind === "interrupted") return giveUp(m);
  if (m.input.kind === "misconfigured") return m.wait("stopping-worker", stopGraceMs);
  if (phase === "awaiting-function") return read(m);
  if (phase === "checking-ids") return deadLetterUnusable(m);
  if (phase === "delayed") return start(m);
  return phase === "backoff" ? claimUnlessOutage(m) : publish(m, copy);
}

const read = (m: Machine): Effect => m.await("reading", { kind: "read" });

const deadLetterUnusable = (m: Machine): Effect => deadLetter(m, refusals[m.state.identity] ?? "INVALID");

function arrive(m: Machine): Effect {
  const { message } = m.state;
  m.state.arrivedAt = m.worker.now;
  m.state.lastTry = message.crashCopy;
  if (putsBack(message)) return copyInTurn(m, putBack);
  if (killsReaders(message)) return publish(m, { ...newCopy, reason: "CRASHED" });
  return movesUnread(message) ? park(m, "for-delivery-limit") : read(m);
}

function afterRead(m: Machine): Effect {
  const { state, input } = m;
  const first = state.identity === "arrived";
  state.identity = input.kind;
  state.ordered = input.ordered === true;
  state.copyable = input.copyable === true;
  continueSchedule(m);
  if (input.kind === "skipped") return m.finish("acknowledge");
  if (first && state.copyable && readsAlone(state.message)) return park(m, "for-delivery-limit");
  if (first && state.copyable && nearLimit(state.message)) return copyInTurn(m, parkedCopy(m, "for-delivery-limit"));
  return queue(m);
}

function afterTurn(m: Machine): Effect {
  const { state: { identity, message }, input: { delayMs = 0 }, worker } = m;
  continueSchedule(m); // the delivery that this one replaces may have ended only now
  if (identity === "misconfigured") return m.wait("stopping-worker", stopGraceMs);
  if (worker.stopping || worker.revoked) return giveUp(m);
  if (identity === "unavailable") return read(m);
  if (identity !== "identified") return message.tombstone ? deadLetterUnusable(m) : m.await("checking-ids", { kind: "check-ids" });
  return delayMs > 0 ? m.wait("delayed", delayMs) : start(m);
}

function continueSchedule({ state, input }: Machine): void {
  if (state.schedule.next === 0 && input.schedule !== undefined) state.schedule = input.schedule;
}

/**
 * A parked copy is due every `parkDelayMs`, long before its next run, so that it does not hold up the copies behind it. It
 * then asks the record, which an operator or a duplicate may have changed.
 */
function start(m: Machine): Effect {
  const { state } = m;
  state.started = true;
  state.waits = 0;
  state.failing = false;
  return isEarly(m) && !state.schedule.onRecord ? awaitSchedule(m) : claimUnlessOutage(m);
}
