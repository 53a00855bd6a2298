/** Knex, which itself rejects queries that outlive their transaction. */

import { hasMethods } from "../shape.js";
import type { Checkout } from "./checkout.js";
import { rowsOf, type Library } from "./library.js";

interface Connection {
  query(text: string): Promise<unknown>;
}

interface Knex {
  readonly client: { acquireConnection(): Promise<Connection>; releaseConnection(connection: Connection): Promise<unknown> };
  readonly isTransaction?: boolean;
  readonly parentTransaction?: Knex;
  readonly executionPromise: Promise<unknown>;
  isCompleted(): boolean;
  commit: (value?: unknown) => Promise<unknown>;
  rollback(error: unknown): Promise<unknown>;
  raw(text: string, bindings: unknown[]): Promise<unknown>;
  transaction(work: (tx: Knex) => Promise<void>, config: { connection: Connection }): Promise<unknown>;
}

/** The transactions whose commits are watched. */
const watched = new WeakSet<Knex>();

export const knex: Library<Knex> = {
  matches: (db) => hasMethods(db, "raw", "transaction", "queryBuilder"),
  isPool: (db) => db.isTransaction !== true,
  query: async (db, text, values) => {
    const bindings = Array.from(text.matchAll(/\$(\d+)/g), (match) => values[Number(match[1]) - 1]);
    return rowsOf(await db.raw(text.replace(/\$\d+/g, "?"), bindings));
  },
  transaction,
  watchCommit,
};

async function transaction(db: Knex, work: (tx: Knex) => Promise<void>, checkout: Checkout): Promise<void> {
  const connection = await db.client.acquireConnection();
  try {
    checkout.holdClient(connection);
    // Knex runs the callback even after a failed BEGIN. Its queries would then hide that the connection was lost.
    const ifBegun = async (tx: Knex): Promise<void> => {
      await (tx.isCompleted() ? tx.executionPromise : work(tx));
    };
    await db.transaction(ifBegun, { connection }).catch(async (error: unknown) => {
      // Knex stops waiting for a ROLLBACK after 5 s. The connection must not return to the pool before it answers.
      await connection.query("SELECT 1").catch(() => undefined);
      throw error;
    });
  } finally {
    checkout.release();
    await db.client.releaseConnection(connection);
  }
}

/** Knex's own `commit` resolves even if the COMMIT fails. Only `executionPromise` has the error. */
function watchCommit(tx: Knex): void {
  if (tx.parentTransaction !== undefined) watchCommit(tx.parentTransaction);
  if (tx.parentTransaction !== undefined || tx.isTransaction !== true || watched.has(tx)) return;
  watched.add(tx);
  const { commit } = tx;
  tx.commit = async (value) => {
    if (tx.isCompleted()) return commit(value);
    const result = await tx.raw("SELECT 1", []).then(() => commit(value), (error: unknown) => tx.rollback(error));
    await tx.executionPromise;
    return result;
  };
}
