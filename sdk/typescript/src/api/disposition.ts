/** Maps a decision or an error to an action on the broker message. */

import { findCause } from "../do/handler-error.js";
import type { Failed } from "./batch.js";
import { type ErrorKind, WarifuError } from "./error.js";
import type { Claim, Result } from "./event.js";

/**
 * What to do with a broker message.
 *
 * - KEEP: do not ack or nack yet. Process the event, and let its outcome decide.
 * - ACK: acknowledge the message.
 * - NACK: have the broker redeliver the message after `delayMs`.
 * - DEAD_LETTER: move the message to a dead-letter queue. A redelivery cannot succeed.
 * - PARK: set the message aside until an operator resolves the event. If the broker cannot do that, nack it with
 *   `delayMs`.
 *
 * `delayMs` is the delay that the server requested or the error's minimum delay, whichever is longer, plus up to 50%
 * of random jitter. It is at most 15 minutes.
 */
export type Action =
  | { readonly kind: "KEEP" | "ACK" | "DEAD_LETTER" }
  | { readonly kind: "NACK" | "PARK"; readonly delayMs: number };

/** The minimum redelivery delay. */
const nackMs = 1000;
/** The minimum delay after an error that an operator must fix, such as a revoked key or a broken proxy. */
const operatorFixMs = 60_000;
/** The minimum delay for an event in doubt. */
const parkMs = 300_000;
/** Caps every delay. The server may ask to wait out a long lease, but its holder may complete much sooner. */
const delayMaxMs = 900_000;

type Rule = readonly [kind: Action["kind"], minMs: number];

const nack: Rule = ["NACK", nackMs];
const awaitFix: Rule = ["NACK", operatorFixMs];
const deadLetter: Rule = ["DEAD_LETTER", 0];

/** The action and minimum delay for each kind of error. Kinds that are not listed use `nack`. */
const byKind: Partial<Record<ErrorKind, Rule>> = {
  INVALID: deadLetter,
  IN_DOUBT: ["PARK", parkMs],
  UNAUTHENTICATED: awaitFix,
  PERMISSION_DENIED: awaitFix,
  UNKNOWN_CONSUMER: awaitFix,
  REPLY: awaitFix,
  INTERNAL: awaitFix,
};

/**
 * Returns the action for a message after `claim`, `record` or `do` has returned. For a claim that is GRANTED or
 * UNPROTECTED, the action is KEEP. Ack that message once the server has confirmed the completion, or once the
 * unprotected effect has finished. It also takes each result of a batch call.
 */
export function disposition(answer: Claim | Result | Failed, spread = Math.random()): Action {
  if (answer.accepted) return { kind: "ACK" };
  switch (answer.decision) {
    case "GRANTED":
    case "UNPROTECTED":
      return { kind: "KEEP" };
    case "DUPLICATE":
      return { kind: "ACK" };
    case "IN_PROGRESS":
      return action(nack, answer.retryAfterMs, spread);
    case "IN_DOUBT":
      return action(["PARK", parkMs], answer.retryAfterMs, spread);
    case "MISMATCH":
    case "TOO_OLD":
      return action(deadLetter, 0, spread);
    case "FAILED":
      return dispositionOf(answer.error, spread);
    default: // an invalid decision from an untyped caller
      answer satisfies never;
      return action(nack, 0, spread);
  }
}

/**
 * Returns the action for a message after a client call for its event has thrown. It also finds that call's error if it
 * is wrapped as the `cause` of another. An error that the handler threw always gives NACK, even a `WarifuError` from a
 * call that the handler made for another event.
 *
 * INVALID gives DEAD_LETTER. UNAUTHENTICATED, PERMISSION_DENIED, UNKNOWN_CONSUMER, REPLY and INTERNAL give a NACK of
 * at least a minute, because an operator must fix them. IN_DOUBT, which a handler with an open step causes, gives PARK.
 */
export function dispositionOf(error: unknown, spread = Math.random()): Action {
  const callError = findCause(error, (e) => e instanceof WarifuError);
  // RESULT_OMITTED means that the event was completed. Its redelivery is a DUPLICATE, so do not dead-letter it.
  if (callError === undefined || callError.reason === "RESULT_OMITTED") return action(nack, 0, spread);
  return action(byKind[callError.kind] ?? nack, callError.retryAfterMs, spread);
}

function action([kind, minMs]: Rule, retryAfterMs: number, spread: number): Action {
  if (kind !== "NACK" && kind !== "PARK") return { kind };
  const ms = Math.min(Math.max(retryAfterMs, minMs), (delayMaxMs / 3) * 2); // leaves room for 50% of jitter
  return { kind, delayMs: ms + (spread * ms) / 2 };
}
