/** What to do with the message that brought an event. */

import { WarifuError } from "./error.js";
import type { ErrorKind } from "./error.js";
import type { Claim, Result } from "./event.js";
import { found } from "./verdict.js";

/**
 * What becomes of a message.
 *
 * - KEEP: neither ack nor nack yet. The event may be acted on, and what that comes to
 *   decides.
 * - ACK: the sender may stop sending.
 * - NACK: let it come again, not before `delayMs` is over.
 * - DEAD_LETTER: put it where somebody looks. Coming again cannot help.
 * - PARK: keep it apart until an operator has resolved the event, or, where the broker
 *   cannot, nack it with `delayMs`.
 *
 * `delayMs` is at least what the server asked for, up to half more by chance, so that
 * messages do not come back together, and at most 15 minutes.
 */
export type Action =
  | { readonly kind: "KEEP" | "ACK" | "DEAD_LETTER" }
  | { readonly kind: "NACK" | "PARK"; readonly delayMs: number };

/** The least delay where nobody said when to come again. */
const nackMs = 1000;
/** The least delay where somebody has to mend something first: a key, a consumer, a proxy, the server. */
const mendMs = 60_000;
/** The least delay of an event in doubt. */
const parkMs = 300_000;
/** Bounds delays, whatever was asked: an owner may complete long before its lease ends. */
const delayMaxMs = 900_000;

type Rule = readonly [kind: Action["kind"], leastMs: number];

const nack: Rule = ["NACK", nackMs];
const mend: Rule = ["NACK", mendMs];
const deadLetter: Rule = ["DEAD_LETTER", 0];

/** The errors that are not just nacked. */
const byKind: Partial<Record<ErrorKind, Rule>> = {
  INVALID: deadLetter,
  UNAUTHENTICATED: mend,
  PERMISSION_DENIED: mend,
  UNKNOWN_CONSUMER: mend,
  REPLY: mend,
  INTERNAL: mend,
};

/**
 * Says what to do with a message after `claim`, `record` or `do` answered. After GRANTED
 * and UNPROTECTED of a claim that is KEEP: ack when the completion is acknowledged, or the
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
      return never(answer, spread);
  }
}

/**
 * Says what to do with a message after a call for its event threw. A handler's own error
 * is nacked, whatever its calls for other events came to. A call's error counts also as
 * the cause of another one.
 */
export function dispositionOf(error: unknown, spread = Math.random()): Action {
  const called = found(error, (e) => e instanceof WarifuError);
  // An event that was completed without its result is no dead letter: its redelivery is a DUPLICATE.
  if (called === undefined || called.reason === "RESULT_OMITTED") return action(nack, 0, spread);
  return action(byKind[called.kind] ?? nack, called.retryAfterMs, spread);
}

function action([kind, leastMs]: Rule, askedMs: number, spread: number): Action {
  if (kind !== "NACK" && kind !== "PARK") return { kind };
  const ms = Math.min(Math.max(askedMs, leastMs), (delayMaxMs / 3) * 2);
  return { kind, delayMs: ms + (spread * ms) / 2 };
}

/** What is no decision, said by JavaScript's callers. */
function never(_: never, spread: number): Action {
  return action(nack, 0, spread);
}
