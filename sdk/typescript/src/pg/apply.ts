/** Applies a single event inside an open transaction. */

import type { Applied, Completion, Duplicate, InDoubt, Mismatch, TooOld } from "../api/event.js";
import { RejectError, RetryableError, findMark, scopeError, throwIfError } from "../do/handler-error.js";
import type { Decision, Entry } from "./admission.js";
import { type HandlerRun, applyEvents } from "./apply-events.js";
import { savepoint } from "./queries.js";
import { RollBack } from "./rejection.js";
import type { Session } from "./session.js";
import { checkCompletion, invalid } from "./validate.js";

/**
 * The result of applying an event. Switch on `decision`, and acknowledge the message if `accepted` is true.
 *
 * - GRANTED: this call ran the handler. `stored` is the recorded result.
 * - DUPLICATE: an earlier transaction completed the event. `stored` is its result.
 * - MISMATCH: the event ID was already used for different content. Dead-letter the message.
 * - TOO_OLD: the event has no record, but is so old that its record may have expired. Send it for review.
 * - IN_DOUBT: the record has no outcome, because the transaction was ended while its handler ran, most likely by
 *   the handler itself. The effect may be partial. Inspect it, then delete the row or set its outcome (1 for
 *   succeeded, 2 for rejected).
 */
export type InboxResult = Applied | Duplicate | Mismatch | TooOld | InDoubt;

/**
 * Applies an event's effect through the transaction `tx`.
 *
 * - Return a completion, or nothing, on success. The inbox stores it and replays it to every duplicate.
 * - Throw `reject(completion)`, or return a REJECTED completion, to reject the event permanently. The rejection is
 *   also stored and replayed. The handler's changes are undone, unless `keepRejectedWrites` is set.
 * - Any other error discards the handler's changes and the record. So does returning anything but a completion, such as
 *   `{ receipt }`, a string or a query's result. The call then throws INVALID.
 *
 * The handler must await all of its queries, and must not end the transaction. Savepoints work. `signal` aborts when the
 * caller's signal does.
 *
 * With node-postgres, `tx` is a proxy for the connection, and its queries fail once the handler has ended. `tx.release()`
 * does nothing. BEGIN, COMMIT, ROLLBACK or `end()` on it fails the delivery with an error whose `code` is "2D000", and
 * nothing is committed. With other libraries, `tx` is the library's own transaction.
 *
 * With `inbox.apply`, use this `tx`, because your own reference to the client lacks the protections of the proxy.
 * With other libraries, a commit or rollback of `tx` can commit part of the effect and leave the event IN_DOUBT.
 *
 * An SQL error outside a savepoint or a nested transaction fails the delivery, even if you catch it. You can still
 * reject the event, unless `keepRejectedWrites` is set.
 */
// eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- a handler need not return anything
export type InboxHandler<C> = (tx: C, signal: AbortSignal) => Completion | void | Promise<Completion | void>;

export function checkHandler(handler: unknown): void {
  if (typeof handler !== "function") throw invalid("handler", "a function"); // JavaScript callers can pass any value
}

/** Runs the handler if the event is new. `resultOf` unpacks the decision. */
export function applyEvent(session: Session, entry: Entry, handler: InboxHandler<object>): Promise<Map<Entry, Decision>> {
  return applyEvents(session, [entry], async (_, run) => {
    const done = await run.call((tx, signal) => callHandler(handler, tx, signal));
    checkCompletion(done);
    if (done.outcome === "REJECTED" && !session.settings.keepRejectedWrites) await undoRejected(session, run, done);
    return [done];
  });
}

/** Returns the decision of `applyEvent`, or throws its failure. */
export function resultOf(decisions: ReadonlyMap<Entry, Decision>): InboxResult {
  const [decision] = decisions.values();
  if (decision === undefined) throw new Error("inbox: the event has no decision");
  if (decision.decision === "FAILED") throw decision.error;
  return decision;
}

async function undoRejected(session: Session, run: HandlerRun, rejection: Completion): Promise<void> {
  if (session.onRollbackToSavepoint === undefined) {
    await run.isAborted(); // throws if the connection is lost
    throw new RollBack(rejection);
  }
  await session.query(savepoint.undo);
  session.onRollbackToSavepoint();
}

/**
 * Returns the handler's completion or rejection, and rethrows any other error. A `retryable()` error says that this
 * handler had no effect. If the call is nested in another handler, that one may have had an effect, so `scopeError`
 * stops the error from counting as retryable there too.
 */
async function callHandler(handler: InboxHandler<object>, tx: object, signal: AbortSignal): Promise<Completion> {
  try {
    return throwIfError(await handler(tx, signal)) ?? {};
  } catch (error) {
    const mark = findMark(error);
    if (mark instanceof RejectError) return mark.completion;
    throw scopeError(error, mark instanceof RetryableError);
  }
}
