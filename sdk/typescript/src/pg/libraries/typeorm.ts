/** TypeORM's DataSource, EntityManager and QueryRunner. */

import { hasMethods, member } from "../shape.js";
import type { Checkout } from "./checkout.js";
import { QueryGuard, rowsOf, type Library } from "./library.js";
import { watchNextCommit, type Send } from "./silent-rollback.js";

interface TypeOrm {
  readonly queryRunner?: QueryRunner;
  query(text: string, values: unknown[]): Promise<unknown>;
}

interface QueryRunner {
  readonly manager: TypeOrm;
  query: (...args: unknown[]) => unknown;
  connect(): Promise<object>;
  startTransaction(): Promise<void>;
  commitTransaction(): Promise<void>;
  rollbackTransaction(): Promise<void>;
  release(): Promise<void>;
}

/** The query runners of the SDK's own transactions, whose commits it confirms in another way. */
const ownRunners = new WeakSet();

export const typeOrm: Library<TypeOrm> = {
  matches: (db) => hasMethods(db, "query", "getRepository") || hasMethods(db, "query", "startTransaction", "hasTable"),
  isPool: (db) => hasMethods(db, "transaction") && db.queryRunner === undefined,
  query: async (db, text, values) => {
    const rows = rowsOf(await db.query(text, values));
    return Array.isArray(rows[0]) ? rowsOf(rows[0]) : rows; // UPDATE and DELETE return [rows, count]
  },
  transaction: (db, work, checkout) => {
    // An EntityManager refers to its DataSource, which version 0.3 calls its connection.
    const source = (member(db, "dataSource") ?? member(db, "connection") ?? db) as { createQueryRunner(): QueryRunner };
    const guard = new QueryGuard();
    const verifying = async (tx: TypeOrm): Promise<void> => {
      await guard.verify(db, "TypeORM", (text) => tx.query(text, []));
      await work(tx);
    };
    return guard.run(verifying, (guarded) => transact(source.createQueryRunner(), guard, checkout, guarded));
  },
  watchCommit: (tx) => {
    const runner = (tx.queryRunner ?? tx) as { query: Send }; // `tx` is an EntityManager or its QueryRunner
    if (!ownRunners.has(runner)) watchNextCommit(runner, "query", "SELECT 1");
  },
};

/**
 * Replaces TypeORM's `transaction`. While a nested transaction is unfinished, that ends only the savepoint, and returns the
 * connection to the pool with its transaction open.
 */
async function transact(
  runner: QueryRunner,
  guard: QueryGuard,
  checkout: Checkout,
  work: (tx: TypeOrm) => Promise<void>,
): Promise<void> {
  const unguarded = runner.query.bind(runner);
  ownRunners.add(runner);
  try {
    checkout.holdClient(await runner.connect());
    await runner.startTransaction();
    runner.query = guard.queryOf(runner);
    await work(runner.manager);
    await runner.commitTransaction();
  } catch (error) {
    // The guard rejects a rollback to a savepoint. A plain ROLLBACK fails only if the connection is gone.
    await runner.rollbackTransaction().catch(() => unguarded("ROLLBACK")).catch(() => undefined);
    throw error;
  } finally {
    checkout.release();
    await runner.release();
  }
}
