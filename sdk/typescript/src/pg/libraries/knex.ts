/** Knex, which itself rejects queries that outlive their transaction. */

import { hasMethods } from "../shape.js";
import { rowsOf, type Library } from "./library.js";

interface Knex {
  readonly isTransaction?: boolean;
  readonly parentTransaction?: Knex;
  readonly executionPromise: Promise<unknown>;
  isCompleted(): boolean;
  commit: (value?: unknown) => Promise<unknown>;
  rollback(error: unknown): Promise<unknown>;
  raw(text: string, bindings: unknown[]): Promise<unknown>;
  transaction(work: (tx: Knex) => Promise<void>): Promise<unknown>;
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
  transaction: (db, work) => db.transaction(work),
  watchCommit,
};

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
