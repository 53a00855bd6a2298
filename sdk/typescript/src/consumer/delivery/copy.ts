/** Begins to park or dead-letter a message. copy-result.ts has what follows. */

import type { Effect } from "./effect.js";
import type { Machine } from "./machine.js";
import { atLimit, type Copy, newCopy, type ParkPurpose } from "./state.js";

/** Limits how long a copy waits for earlier messages of its order key. */
const turnWaitMaxMs = 5000;

export const parkReasons: Readonly<Record<ParkPurpose, Copy["reason"]>> = {
  "for-delivery-limit": "DELIVERY_LIMIT",
  "for-doubt": "IN_DOUBT",
  "for-restore-mark": "RESTORED",
  "for-last-try": "CRASHED",
  "for-retry": "HANDLER_FAILED",
  "for-room": "HANDLER_FAILED",
  "for-report": "HANDLER_FAILED",
  "for-completion": "UNRECORDED",
};

export const putBack: Copy = { ...newCopy, purpose: "to-put-back" };

export const parks = (purpose: Copy["purpose"]): purpose is ParkPurpose => purpose in parkReasons;

/** Whether the message may wait in the parking destination. */
export function mayPark(m: Machine): boolean {
  return m.state.copyable && !m.state.unparkable && !keepsPlace(m);
}

/** Whether later messages must not overtake this one. */
export function keepsPlace({ policy, state }: Machine): boolean {
  return state.ordered || (policy.sequential && state.message.origin !== "parking");
}

export function park(m: Machine, purpose: ParkPurpose): Effect {
  const { origin, retryAt } = m.state.message;
  const copy = parkedCopy(m, purpose);
  if (purpose !== "for-doubt" || origin !== "parking" || retryAt > 0) return publish(m, copy);
  // The copy has no room for its retry time, so it would be parked and retried in a busy loop.
  m.state.copy = { ...copy, due: m.worker.now };
  return m.wait("copy-delayed", m.policy.parkDelayMs);
}

export function parkedCopy(m: Machine, purpose: ParkPurpose): Copy {
  const beforeLastTry = purpose !== "for-doubt" && purpose !== "for-completion" && m.state.lastTry;
  const reason = beforeLastTry ? "CRASHED" : parkReasons[purpose];
  return { ...newCopy, purpose, reason, due: m.worker.now + parkedMs(m, purpose) };
}

function parkedMs({ policy, state, worker }: Machine, purpose: ParkPurpose): number {
  if (purpose === "for-doubt" || purpose === "for-restore-mark") return policy.parkDelayMs;
  // The next worker must report the failure before a duplicate takes it for a crash.
  if (worker.stopping && worker.unreported) return 0;
  return Math.min(Math.max(state.schedule.next - worker.now, 0), policy.parkDelayMs);
}

/** Keeps the order of a key's copies where it can. A last delivery does not wait, because a crash would then lose it. */
export function copyInTurn(m: Machine, copy: Copy): Effect {
  if (atLimit(m.state.message)) return publish(m, copy);
  m.state.copy = copy;
  return m.await("copy-delayed", { kind: "await-turn", delayMs: turnWaitMaxMs });
}

export function publish(m: Machine, copy: Copy): Effect {
  m.state.copy = copy;
  if (parks(copy.purpose)) return m.await("copying", { kind: "park" });
  return m.await("copying", { kind: copy.purpose === "to-put-back" ? "put-back" : "dead-letter" });
}
