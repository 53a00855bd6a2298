/** Recognizes the database or transaction that a caller passed, and gives it the interface of node-postgres. */

import { isBytes } from "../encoding/text.js";
import { checkCancellable } from "./cancel.js";
import type { ConnectionPool, Queryable, QueryFn, TransactionClient } from "./driver.js";
import type { Executor } from "./executor.js";
import { Checkout } from "./libraries/checkout.js";
import { drizzle } from "./libraries/drizzle.js";
import { knex } from "./libraries/knex.js";
import { kysely } from "./libraries/kysely.js";
import { hasMethods } from "./shape.js";
import type { Library } from "./libraries/library.js";
import { postgresJs } from "./libraries/postgres-js.js";
import { prisma } from "./libraries/prisma.js";
import { typeOrm } from "./libraries/typeorm.js";
import { savepoint } from "./queries.js";
import { rowReader } from "./record.js";
import { driverError, sqlState } from "./retry.js";

const libraries: readonly Library<object>[] = [prisma, drizzle, kysely, knex, typeOrm, postgresJs];
const supported = "node-postgres, Drizzle, Kysely, Knex, TypeORM, postgres.js or Prisma";

/** The transactions that `inbox.run` has open through an executor. They need no check and may come from any library. */
export const openTransactions = new WeakMap<object, Queryable>();

/** The executor of a built-in library. Its `runTransaction` needs no checkout, but only then can the connection be closed. */
class LibraryExecutor implements Executor<object> {
  constructor(private readonly library: Library<object>, private readonly db: object) {}

  runTransaction(work: (tx: object) => Promise<void>, checkout = new Checkout()): Promise<unknown> {
    return this.library.transaction(this.db, work, checkout);
  }

  runQuery(text: string, values: (string | null)[], tx = this.db): Promise<readonly unknown[]> {
    return this.library.query(tx, text, values);
  }
}

/** One executor for each pool, so that it can identify the pool. */
const executors = new WeakMap<object, LibraryExecutor>();

/** Calls `runTransaction`. A caller's own executor gets no second argument, which it could mistake for options. */
export function runTransaction(
  executor: Executor<object>,
  work: (tx: object) => Promise<void>,
  checkout: Checkout,
): Promise<unknown> {
  return executor instanceof LibraryExecutor ? executor.runTransaction(work, checkout) : executor.runTransaction(work);
}

export function isExecutor(db: object): db is Executor<object> {
  return hasMethods(db, "runTransaction", "runQuery");
}

/** Returns what opens transactions on `db`. Errors start with `caller`. */
export function poolOf(caller: string, db: object): ConnectionPool | Executor<object> {
  if (isExecutor(db)) return db;
  const library = libraries.find((l) => l.matches(db));
  if (library?.isPool(db) === true) {
    const executor = executors.get(db) ?? new LibraryExecutor(library, db);
    executors.set(db, executor);
    return executor;
  }
  // A nested transaction would commit nothing, and concurrent ones on a single connection would mix.
  if (library !== undefined || hasMethods(db, "escapeLiteral")) {
    throw new TypeError(`${caller} opens its own transaction, so it requires a pool, not a transaction or a single connection`);
  }
  if (!hasMethods(db, "connect")) throw new TypeError(`${caller} requires a pool of ${supported}, or an Executor`);
  return db as ConnectionPool; // checked above
}

/** Returns what runs single statements on a database or a transaction. */
export function queryableOf(caller: string, db: object): Queryable {
  if (isExecutor(db)) return textClient((text, values) => db.runQuery(text, values));
  const library = libraries.find((l) => l.matches(db));
  if (library !== undefined) return textClient((text, values) => library.query(db, text, values));
  if (!hasMethods(db, "query")) throw new TypeError(`${caller} requires an object of ${supported}`);
  return db as Queryable; // checked above
}

/** Throws unless the database can be reached and its library is supported. */
export async function ping(db: ConnectionPool | Executor<object>): Promise<void> {
  if (isExecutor(db)) {
    await db.runQuery("SELECT 1", []);
    await db.runTransaction(() => Promise.resolve());
    return;
  }
  const client = await db.connect();
  client.release();
  checkCancellable(db, client);
}

/** Returns the client of an open transaction. Throws for anything else, on which each statement would commit separately. */
export async function transactionOf(caller: string, tx: object): Promise<TransactionClient> {
  const known = openTransactions.get(tx);
  if (known !== undefined) return known;
  const client = queryableOf(caller, tx);
  // A pool is not asked, because the caller's transaction may hold its last connection. totalCount marks node-postgres's.
  const library = libraries.find((l) => l.matches(tx));
  const isPool = library?.isPool(tx) ?? (isExecutor(tx) || "totalCount" in tx);
  if (isPool || !(await isInTransaction(client))) {
    throw new TypeError(`${caller} requires a connection with an open transaction, not a pool or an idle connection`);
  }
  await library?.watchCommit?.(tx);
  return client;
}

/**
 * Detects an open transaction by asking the driver, then CockroachDB's session variable, and finally by trying a
 * savepoint.
 */
async function isInTransaction(tx: TransactionClient): Promise<boolean> {
  if (tx.getTransactionStatus?.() === "T") return true;
  // The driver runs queries in order, so this one also waits for a BEGIN that the caller did not await. It throws if
  // the transaction has already failed.
  const { rows } = await tx.query("SELECT coalesce(current_setting('transaction_status', true), '') AS status");
  const status = tx.getTransactionStatus?.() ?? rowReader(rows[0])("status");
  if (status !== "") return status === "T" || status === "Open";
  try {
    await tx.query(savepoint.check);
    await tx.query(savepoint.checked);
    return true;
  } catch (error) {
    if (sqlState(error) === "25P01") return false;
    throw error;
  }
}

/** Sends every parameter as text, because the libraries disagree on how to encode bytes, arrays and times. */
export function textClient(run: (text: string, values: (string | null)[]) => Promise<readonly unknown[]>): Queryable {
  const query: QueryFn = async (text, values = []) => {
    const returning = /^(UPDATE|DELETE)/.test(text) ? " RETURNING 1" : ""; // an executor reports no row count
    try {
      const rows = await run(text.replace(/\$\d+(?=::(?!TEXT))/g, "$&::TEXT") + returning, values.map(parameterText));
      return { rows, rowCount: rows.length };
    } catch (error) {
      throw driverError(error); // Drizzle's wrapper has no SQLSTATE, and its message includes the parameters
    }
  };
  return { query };
}

function parameterText(value: unknown): string | null {
  if (typeof value === "string" || value === null) return value;
  if (isBytes(value)) return `\\x${Buffer.from(value).toString("hex")}`;
  return `{${JSON.stringify(value).slice(1, -1)}}`; // the sweep's keys, which JSON quotes as an array literal does
}
