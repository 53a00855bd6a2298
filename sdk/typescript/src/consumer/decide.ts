/** Pure functions that decide what the consumer loop does with a message. */

import { backoff } from "../runtime/clock.js";
import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import { eventTimeSkewMaxMs } from "../api/validate.js";
import type { Delivery, Destination } from "./broker.js";
import { crashedMessage, type Suspicion } from "./crash-isolation.js";
import { type Attempt, IdentityLostError, isPermanent } from "./handler.js";

/** Why a message was parked or dead-lettered. */
export type Reason = "NO_ID" | "INVALID" | "MISMATCH" | "TOO_OLD" | "HANDLER_FAILED" | "IN_DOUBT" | "CRASHED" | "DELIVERY_LIMIT";

/** A message that waits for a restore mark is only ever parked. */
export type ParkReason = Reason | "RESTORED";

/**
 * The loop's next step for a message.
 *
 * - retry: the handler failed.
 * - wait: another attempt holds the lease.
 * - pause: Warifu or the inbox database cannot decide.
 * - defer: wait for an operator to settle a restore mark, while later events continue.
 * - stop: every message would fail in the same way.
 * - isolate: try again while no other handler runs.
 */
export type Step =
  | { readonly action: "ack" | "wait" | "isolate" }
  | { readonly action: "retry" | "pause" | "defer" | "stop"; readonly cause: unknown }
  | { readonly action: Destination; readonly reason: Reason; readonly cause: unknown };

/** Returns the step after an attempt. `last` is true if this was the last attempt that the `maxAttempts` option allows. */
export function decide(event: WarifuEvent, attempt: Attempt, last: boolean, now: number): Step {
  switch (attempt.outcome) {
    case "GRANTED":
    case "UNPROTECTED":
    case "DUPLICATE":
      return { action: "ack" };
    case "IN_PROGRESS":
      return { action: "wait" };
    case "IN_DOUBT":
      return { action: "parking", reason: "IN_DOUBT", cause: attempt.cause ?? "the event is in doubt until an operator resolves it" };
    case "MISMATCH":
      return { action: "deadLetter", reason: "MISMATCH", cause: "the event ID was used for different content" };
    case "TOO_OLD":
      return { action: "deadLetter", reason: "TOO_OLD", cause: "the event is older than the retention or a restore mark" };
    case "FAILED":
      if (attempt.error instanceof IdentityLostError) return { action: "deadLetter", reason: "NO_ID", cause: attempt.error };
      return last || isPermanent(attempt.error)
        ? { action: "deadLetter", reason: "HANDLER_FAILED", cause: attempt.error }
        : { action: "retry", cause: attempt.error };
    case "UNDECIDED":
      return undecided(event, attempt.error, now);
  }
}

function undecided(event: WarifuEvent, cause: unknown, now: number): Step {
  if (!(cause instanceof WarifuError)) return { action: "pause", cause };
  if (cause.kind === "CLOSED") return { action: "stop", cause };
  // Without event times, a restore mark stops later events too.
  if (cause.reason === "RESTORED" && event.time !== undefined && !cause.applied) return { action: "defer", cause };
  // Pause and retry, unless the server rejected the claim itself as INVALID. With `applied` or RESULT_OMITTED, the
  // claim was valid and the handler has already run, so the next claim finds the event completed.
  if (cause.kind !== "INVALID" || cause.applied || cause.reason === "RESULT_OMITTED") return { action: "pause", cause };
  // Only an invalid event time can be this message's fault, because its event ID was validated earlier.
  if (event.time === undefined || !cause.field.endsWith("event_time")) return { action: "stop", cause };
  const time = Number(event.time);
  // A time that is right by the worker's clock means that the server's is behind, and will get there.
  if (time > 0 && time - now <= eventTimeSkewMaxMs) return { action: "pause", cause };
  return { action: "deadLetter", reason: "INVALID", cause };
}

/** Returns the step for a message whose handler was not run because the message may have crashed a worker before. */
export function decideSuspect(suspicion: Suspicion): Step {
  if (suspicion === "crashedParked") return { action: "deadLetter", reason: "CRASHED", cause: crashedMessage };
  return suspicion === "crashedOften" ? { action: "parking", reason: "CRASHED", cause: crashedMessage } : { action: "isolate" };
}

/**
 * Reports whether a message is about to reach the broker's delivery limit. It keeps one delivery in reserve, because a
 * prefetch can use one up without the loop ever seeing the message.
 */
export function nearLimit({ count = 0, limit = 0 }: Delivery): boolean {
  return limit > 0 && count > 1 && count >= limit - 1;
}

export function atLimit({ count = 0, limit = 0 }: Delivery): boolean {
  return limit > 0 && count >= limit;
}

/** The first and the longest backoff. */
export type Delays = readonly [baseMs: number, maxMs: number];
export const pollDelays: Delays = [20, 2000];
export const pauseDelays: Delays = [250, 5000];
export const retryDelayMaxMs = 60_000;

/** The delay that the server asked for, or 0. */
export function retryAfterMs(cause: unknown): number {
  return cause instanceof WarifuError ? Math.min(cause.retryAfterMs, retryDelayMaxMs) : 0;
}

/** The backoff before retry `n`, counted from 0. `random` is in [0,1). */
export function delay([baseMs, maxMs]: Delays, n: number, random: number): number {
  return (backoff(baseMs, Math.max(baseMs, maxMs), n) * (1 + random)) / 2;
}
