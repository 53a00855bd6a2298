/** Begins an attempt, and waits between those that do not run the handler. */

import { delay, pauseDelays, pollDelays } from "./delays.js";
import type { Effect, Gate, Isolation } from "./effect.js";
import { giveUp } from "./give-up.js";
import type { Machine } from "./machine.js";
import type { Phase, State } from "./state.js";

/** About a second, by which time the other attempt has usually finished. */
const yieldAfterPolls = 6;
/** How many claims must fail before the event, and not an outage, may be the cause. */
const yieldAfterPauses = 3;
/** The number of crashes after which an event waits for its last try. */
export const parkAtCrashes = 3;

export const noCrashes: Gate = { crashesMax: 0, restart: false, expectedAttempt: 0 };

export function claim(m: Machine, gate = noCrashes): Effect {
  const { state, worker } = m;
  if (worker.superseded && state.completion !== "unrecorded" && !worker.finished) return m.finish("acknowledge");
  if (worker.stopping || worker.revoked) return giveUp(m);
  const isolation = isolationOf(m, gate);
  if (isolation === "alone" || isolation === "last-try") m.signal("log-runs-alone");
  state.claimed = true;
  const { crashesMax, restart, expectedAttempt } = gate;
  const [failClosed, counted] = [mustFailClosed(m), mayHaveProgress(state, worker.fresh)];
  return m.await("claiming", { kind: "claim", crashesMax, restart, expectedAttempt, isolation, failClosed, counted });
}

/** Returns how far a claim through the gate must keep other handlers out. */
function isolationOf({ state }: Machine, { crashesMax, restart }: Gate): Isolation {
  // The record does not announce this last try: it is a replay, or a copy from release 0.2.0.
  const unannounced = state.lastTry && !state.schedule.onRecord && (!state.claimed || restart);
  if (crashesMax >= parkAtCrashes || unannounced) return "last-try";
  if (crashesMax > 1) return "alone";
  return crashesMax === 1 ? "briefly" : "shared";
}

/** Whether the next run is not due. Only a record's gate can then keep a claim from running it. */
export function isEarly({ state, worker }: Machine): boolean {
  return state.schedule.next > worker.now;
}

export function mustFailClosed(m: Machine): boolean {
  const { schedule, crashes, lastTry } = m.state;
  return (isEarly(m) && schedule.onRecord) || crashes > 1 || lastTry;
}

/** Whether the event may have failed or crashed before. Some brokers do not count deliveries. */
export function mayHaveProgress({ message, ran, attempt, crashes }: State, fresh: boolean): boolean {
  const redelivered = message.origin !== "source" || message.count > 1 || (message.count === 0 && fresh);
  return redelivered || ran || attempt > 0 || crashes > 0;
}

/** Whether the delivery waits for its turn, and would then claim with `noCrashes`. An inbox batch may run it earlier. */
export function mayRunAhead({ phase, identity, message, schedule }: State): boolean {
  return phase === "queued" && identity === "identified" && message.origin === "source" && schedule.next === 0;
}

/** Waits for another attempt, or for Warifu while other messages may run unprotected. */
export function poll(m: Machine): Effect {
  const { state, worker } = m;
  if (state.waits >= yieldAfterPolls) m.signal("yield");
  const delayMs = delay(pollDelays, state.waits, worker.random);
  state.waits++;
  return m.wait("backoff", delayMs);
}

/**
 * Waits after a failed claim, or for an unavailable function. It assumes an outage and stops fetching, until other events
 * succeed while this one keeps failing.
 */
export function pause(m: Machine, phase: Phase): Effect {
  const { state, worker, input: { delayMs = 0, unreachable = false } } = m;
  const persists = !state.failing && state.waits >= yieldAfterPauses && delayMs === 0;
  if (!state.failing && !worker.paused) {
    state.waits = 0;
    state.accepted = worker.accepted;
    m.signal("pause-fetching");
  } else if (persists && worker.accepted > state.accepted) {
    state.failing = true;
    m.signal("resume-fetching", "yield", "log-failing-event");
  } else if (persists && !unreachable) {
    m.signal("allow-probe");
  }
  return m.wait(phase, Math.max(delayMs, delay(pauseDelays, state.waits++, worker.random)));
}

export function awaitRestoreMark(m: Machine): Effect {
  if (!m.state.restored) m.signal("log-awaits-restore-mark");
  m.state.restored = true;
  m.signal("yield");
  return m.wait("backoff", Math.max(m.input.delayMs ?? 0, pauseDelays[1]));
}

/** Waits for the message's turn. Only the first message of each key tests an unavailable function. */
export function queue(m: Machine): Effect {
  if (m.state.identity === "unavailable" && !m.worker.behind) return pause(m, "awaiting-function");
  m.resumeFetching();
  return m.await("queued", { kind: "await-turn" });
}
