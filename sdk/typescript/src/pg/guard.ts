/** Makes sure that a commit after an error leaves nothing of an event. */

import type { TransactionClient } from "./client.js";
import { withTimeout } from "./client.js";
import { isConnectionLost, sqlState } from "./retry.js";

/** Bounds making a failed handler's work impossible to commit. */
export const undoTimeoutMs = 5000;

/**
 * Spoils the transaction, and throws when something of the event may still be committed. A
 * savepoint would be two more trips for every event; this is one after a failure.
 */
export async function abortTransaction(tx: TransactionClient, poison: string): Promise<void> {
  try {
    await withTimeout(tx.query(poison), undoTimeoutMs, "abort the transaction");
  } catch (error) {
    // The database's own answer, or nobody is there any more to commit anything.
    if (sqlState(error) !== undefined || isConnectionLost(error)) return;
    if (tx.end === undefined) throw new Error("inbox: cannot abort the transaction; do not commit it", { cause: error });
    // The statement has not reached the database, most likely because the handler left a
    // query open. Not the first choice: whoever retries from a savepoint of their own can
    // do so in a spoiled transaction, and not in one that is gone.
    tx.end().catch(() => undefined); // it is over either way
    return;
  }
  throw new Error("inbox: cannot abort the transaction; do not commit it");
}
