/** Ensures that a failed inbox handler's writes are not stored, even if the caller commits the transaction. */

import type { TransactionClient } from "./driver.js";
import { withTimeout } from "./deadline.js";
import { isConnectionLost, sqlState } from "./retry.js";

/** Bounds each cleanup statement after a handler failure. */
export const undoTimeoutMs = 5000;

/**
 * Aborts the transaction with `poison`, a statement that always fails. Throws if the handler's writes could still be
 * committed. Aborting costs one round trip per failure, whereas a savepoint would cost two for every event.
 */
export async function abortTransaction(tx: TransactionClient, poison: string): Promise<void> {
  try {
    await withTimeout(tx.query(poison), undoTimeoutMs, "abort the transaction");
  } catch (error) {
    // After a database error or a lost connection, the transaction cannot commit.
    if (sqlState(error) !== undefined || isConnectionLost(error)) return;
    if (tx.end === undefined) throw new Error("inbox: cannot abort the transaction; do not commit it", { cause: error });
    // The statement did not reach the database, most likely because the handler left a query open. Closing the
    // connection is the last resort, because it also removes any savepoint that the caller could retry from.
    tx.end().catch(() => undefined); // the connection is unusable even if this fails
    return;
  }
  throw new Error("inbox: cannot abort the transaction; do not commit it");
}
