/** Kysely. */

import { hasMethods } from "../shape.js";
import { UnsupportedLibraryError } from "../unsupported.js";
import { QueryGuard, rowsOf, type Library } from "./library.js";
import { watchNextCommit, type Send } from "./silent-rollback.js";

interface QueryExecutor {
  provideConnection(use: (connection: { executeQuery: Send }) => Promise<void>): Promise<void>;
}

interface Kysely {
  readonly isTransaction: boolean;
  withPlugin(plugin: object): Kysely;
  withoutPlugins(): Kysely;
  executeQuery(compiled: object): Promise<unknown>;
  /** Internal: no public API reaches a transaction's connection. `executorOf` checks it. */
  getExecutor?(): QueryExecutor;
  transaction(): { execute(work: (tx: Kysely) => Promise<void>): Promise<unknown> };
}

export const kysely: Library<Kysely> = {
  matches: (db) => hasMethods(db, "executeQuery", "withoutPlugins"),
  isPool: (db) => !db.isTransaction,
  // A plugin could rename columns or parse text that looks like JSON.
  query: async (db, sql, parameters) => rowsOf(await db.withoutPlugins().executeQuery(compiled(sql, parameters))),
  transaction: async (db, work) => {
    executorOf(db); // refuses before the work starts
    const guard = new QueryGuard();
    return guard.run(work, (guarded) =>
      db.transaction().execute((tx) => guarded(tx.withPlugin(pluginOf(guard))).finally(() => drain(tx))));
  },
  watchCommit: (tx) =>
    executorOf(tx).provideConnection((connection) => {
      watchNextCommit(connection, "executeQuery", compiled("SELECT 1", []));
      return Promise.resolve();
    }),
};

function compiled(sql: string, parameters: unknown[]): object {
  return { sql, parameters, query: { kind: "RawNode", sqlFragments: [sql], parameters: [] }, queryId: { queryId: "warifu" } };
}

function executorOf(db: Kysely): QueryExecutor {
  const executor = db.getExecutor?.();
  if (executor !== undefined && hasMethods(executor, "provideConnection")) return executor;
  throw new UnsupportedLibraryError("Kysely", "it has no getExecutor().provideConnection");
}

function pluginOf(guard: QueryGuard): object {
  return {
    transformQuery: ({ node }: { node: unknown }) => {
      const error = guard.errorFor();
      if (error !== undefined) throw error;
      return node;
    },
    transformResult: ({ result }: { result: unknown }) => Promise.resolve(result),
  };
}

/** Waits for the transaction's queued queries. In older versions, the ROLLBACK overtakes them and they then commit. */
async function drain(tx: Kysely): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve)); // joining the queue while it advances could skip ahead
  await executorOf(tx).provideConnection(() => Promise.resolve());
}
