/** What to do with the message that brought an event. */

import { WarifuError } from "./error.js";
import type { ErrorKind } from "./error.js";
import type { Claim, Result } from "./event.js";
import { findCause } from "../do/handler-error.js";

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
 * `delayMs` is the delay that the server requested plus up to 50% of random jitter, and at most 15 minutes.
 */
export type Action =
  | { readonly kind: "KEEP" | "ACK" | "DEAD_LETTER" }
  | { readonly kind: "NACK" | "PARK"; readonly delayMs: number };

/** The least delay where nobody said when to come again. */
const nackMs = 1000;
/** The least delay where somebody has to mend something first: a key, a consumer, a proxy, the server. */
const operatorFixMs = 60_000;
/** The least delay of an event in doubt. */
const parkMs = 300_000;
/** Bounds delays, whatever was asked: an owner may complete long before its lease ends. */
const delayMaxMs = 900_000;

type Rule = readonly [kind: Action["kind"], leastMs: number];

const nack: Rule = ["NACK", nackMs];
const awaitFix: Rule = ["NACK", operatorFixMs];
const deadLetter: Rule = ["DEAD_LETTER", 0];

/** The errors that are not just nacked. */
const byKind: Partial<Record<ErrorKind, Rule>> = {
  INVALID: deadLetter,
  UNAUTHENTICATED: awaitFix,
  PERMISSION_DENIED: awaitFix,
  UNKNOWN_CONSUMER: awaitFix,
  REPLY: awaitFix,
  INTERNAL: awaitFix,
};

/**
 * Returns the action for a message after `claim`, `record` or `do` has returned. For a claim that is GRANTED or
 * UNPROTECTED, the action is KEEP. Ack that message once the server has confirmed the completion, or once the
 * unprotected effect has finished.
 */
export function disposition(answer: Claim | Result, spread = Math.random()): Action {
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
    default:
      return unknownDecision(answer, spread);
  }
}

/**
 * Returns the action for a message after a call for its event has thrown. A handler's own error always gives NACK,
 * even if it came from a call for another event. A call's error is also recognized as the `cause` of another error.
 */
export function dispositionOf(error: unknown, spread = Math.random()): Action {
  const callError = findCause(error, (e) => e instanceof WarifuError);
  // An event that was completed without its result is no dead letter: its redelivery is a DUPLICATE.
  if (callError === undefined || callError.reason === "RESULT_OMITTED") return action(nack, 0, spread);
  return action(byKind[callError.kind] ?? nack, callError.retryAfterMs, spread);
}

function action([kind, minMs]: Rule, retryAfterMs: number, spread: number): Action {
  if (kind !== "NACK" && kind !== "PARK") return { kind };
  const ms = Math.min(Math.max(retryAfterMs, minMs), (delayMaxMs / 3) * 2);
  return { kind, delayMs: ms + (spread * ms) / 2 };
}

/** What is no decision, said by JavaScript's callers. */
function unknownDecision(_: never, spread: number): Action {
  return action(nack, 0, spread);
}
