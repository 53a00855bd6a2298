/**
 * Identifies a message whose handler kills the process. A crash interrupts every running handler, so any of their
 * messages could be the cause. The consumer loop therefore reruns each one alone, while no other handler runs.
 */

import type { ProtectedGrant } from "../api/event.js";

/**
 * How likely it is that a message kills the process. Each level determines how the loop treats the message:
 *
 * - crashedOnce: the message keeps its grant and runs alone.
 * - crashedAgain: it is claimed only after other handlers have stopped, so that their crashes cannot count against it.
 * - crashedOften: it is parked.
 * - crashedParked: it crashed again after parking, and is dead-lettered.
 */
export type Suspicion = "unsuspected" | "crashedOnce" | "crashedAgain" | "crashedOften" | "crashedParked";

const ascending: readonly Suspicion[] = ["unsuspected", "crashedOnce", "crashedAgain", "crashedOften", "crashedParked"];

export function stronger(a: Suspicion, b: Suspicion): Suspicion {
  return ascending.indexOf(a) > ascending.indexOf(b) ? a : b;
}

/**
 * How long a message may keep other handlers waiting after its first crash. It is short because most messages that were
 * running in a crash did not cause it.
 */
export const briefIsolationMs = 5000;
export const fullIsolationMs = 30_000;
/** How long the broker gets to persist acknowledgements before the loop runs a message that is likely to crash. */
export const settleTimeMs = 1000;
export const parkAtCrashes = 3;
/**
 * A crash rolls back an inbox's transaction and leaves no record. Unless the broker counts deliveries, the consumer
 * then cannot tell which messages were interrupted. It therefore suspects every message after startup, until it has run
 * `earlyRuns * concurrency` handlers or received `earlyDeliveries` messages.
 */
export const earlyRuns = 4;
export const earlyDeliveries = 10_000;

export const crashedMessage = "attempts at this event keep ending without an outcome; its handler probably kills the worker";

/** Returns a delivery's suspicion level from its first grant. `quarantined` means that it was parked because of crashes. */
export function suspectGrant({ takeover, attempt }: ProtectedGrant, quarantined: boolean): Suspicion {
  if (quarantined) return "crashedAgain";
  if (takeover !== "LEASE_LAPSED") return "unsuspected";
  return attempt > 2 ? "crashedAgain" : "crashedOnce";
}

/**
 * Returns an inbox event's suspicion level, given how many of its attempts started but did not finish. Some of those
 * may be duplicates that are still running, so the message is parked or dead-lettered only if this attempt runs alone.
 */
export function suspectCount(unfinished: number, quarantined: boolean, alone: boolean): Suspicion {
  if (unfinished === 0) return "unsuspected";
  if (alone && quarantined && unfinished > parkAtCrashes) return "crashedParked";
  return alone && !quarantined && unfinished >= parkAtCrashes ? "crashedOften" : "crashedAgain";
}
