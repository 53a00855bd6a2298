/** Begins an attempt, and waits between those that do not run the handler. */

import { lastTry } from "./crash-evidence.js";
import { delay, pauseDelays, pollDelays } from "./delays.js";
import type { Effect } from "./effect.js";
import { giveUp } from "./give-up.js";
import type { Machine } from "./machine.js";
import { yielded } from "./schedule.js";
import { noEvidence, type Phase } from "./state.js";

/** About a second, by which time the other attempt has usually finished. */
const yieldAfterPolls = 6;
/** How many claims must fail before the event, and not an outage, may be the cause. */
const yieldAfterPauses = 3;

export function claim(m: Machine): Effect {
  const { state, worker } = m;
  state.evidence = noEvidence;
  if (worker.superseded && state.completion !== "unrecorded" && !worker.finished) return m.finish("acknowledge");
  if (worker.stopping || worker.revoked) return giveUp(m);
  const isolated = lastTry(m) ? "claim-last-try" : "claim-alone";
  return m.await("claiming", { kind: state.alone ? isolated : "claim", counted: mayHaveCrashed(m) });
}

/** Whether an earlier delivery may have crashed a worker. Some brokers do not count deliveries. */
function mayHaveCrashed({ state: { message, ran, alone }, worker }: Machine): boolean {
  const redelivered = message.origin === "parking" || message.count > 1 || (message.count === 0 && worker.fresh);
  return !ran && (alone || redelivered);
}

export function poll(m: Machine): Effect {
  const { state, worker: { now, random }, input: { at = now } } = m;
  if (state.waits >= yieldAfterPolls) m.signal("yield");
  const delayMs = delay(pollDelays, state.waits, random);
  state.waits++;
  if (pollUsesPeriod(m)) state.schedule = yielded(state.schedule, at, now + delayMs);
  return m.wait("backoff", delayMs);
}

/**
 * Whether the wait for another attempt counts towards the retry period. If it never did, duplicates of a slow message would
 * multiply the period. After a costly run, the message may be waiting for that run's own lease.
 */
function pollUsesPeriod({ state: { schedule, failure, evidence }, worker }: Machine): boolean {
  const postponed = evidence.grant !== undefined;
  const inOutage = postponed || worker.outage || failure.excused === true;
  return schedule.since > 0 && schedule.costly === 0 && !inOutage;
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
