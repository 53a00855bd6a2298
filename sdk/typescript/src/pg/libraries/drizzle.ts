/** Drizzle, over node-postgres or postgres.js. */

import type { ConnectionPool, PooledClient } from "../driver.js";
import { hasMethods, member } from "../shape.js";
import { UnsupportedLibraryError } from "../unsupported.js";
import type { Checkout } from "./checkout.js";
import { QueryGuard, rowsOf, type Library } from "./library.js";
import { guardTransaction, type Sql } from "./postgres-js.js";

interface Drizzle {
  /** Set by `withReplicas`. */
  readonly $primary?: Drizzle;
  /** Internal: no public API reaches a transaction's connection. `clientOf` and `QueryGuard.verify` check it. */
  readonly session: { client: object };
  execute(query: unknown): Promise<unknown> & { getSQL(): { readonly queryChunks: unknown[] } };
  transaction(work: (tx: Drizzle) => Promise<void>): Promise<unknown>;
}

/** The sessions whose commits are watched. */
const watched = new WeakSet();
/** The node-postgres clients that have an error listener. */
const listened = new WeakSet();

export const drizzle: Library<Drizzle> = {
  matches: (db) => hasMethods(db, "execute", "transaction", "selectDistinctOn"),
  // Only a single node-postgres client has escapeLiteral, and only a postgres.js transaction has savepoint.
  isPool: (db) => !hasMethods(db, "rollback") && !["escapeLiteral", "savepoint"].some((name) => hasMethods(clientOf(db), name)),
  query: async (db, text, values) => {
    // `execute` sends nothing until it is awaited, so it can stand in for `sql.raw`, which would need an import.
    const query = db.execute("").getSQL();
    for (const [i, part] of text.split(/\$(\d+)/).entries()) {
      query.queryChunks.push(i % 2 === 0 ? db.execute(part).getSQL() : values[Number(part) - 1]);
    }
    return rowsOf(await db.execute(query));
  },
  transaction: (db, work, checkout) => {
    const guard = new QueryGuard();
    const verifying = async (tx: Drizzle): Promise<void> => {
      await guard.verify(db, "Drizzle", (text) => tx.execute(text));
      await work(tx);
    };
    return guard.run(verifying, (guarded) =>
      withoutLeak(db.$primary ?? db, checkout, (own) => own.transaction((tx) => {
        if (tx.session === own.session) throw noConnectionError();
        const client = clientOf(tx);
        tx.session.client = hasMethods(client, "unsafe")
          ? guardTransaction(clientOf(own), client as Sql, guard, checkout) // only postgres.js has `unsafe`
          : withQuery(client, guard.queryOf(client as Client)); // a node-postgres client
        return guarded(tx);
      })));
  },
  watchCommit: (tx) => {
    const client = clientOf(tx);
    if ("totalCount" in client) throw noConnectionError();
    // postgres.js reports the rollback itself.
    if (!hasMethods(client, "escapeLiteral") || watched.has(tx.session)) return;
    watched.add(tx.session);
    survive(client);
    tx.session.client = withQuery(client, checkingCommit(client as Client)); // a node-postgres client
  },
};

interface Client {
  query(...args: unknown[]): Promise<unknown>;
}

function clientOf(db: Drizzle): object {
  const client = member(member(db, "session"), "client");
  if (typeof client === "function" || (typeof client === "object" && client !== null)) return client;
  throw new UnsupportedLibraryError("Drizzle", "it has no session.client");
}

/** Drizzle recognizes a pool of another copy of node-postgres only by its class name, which a minifier changes. */
function noConnectionError(): TypeError {
  return new TypeError("Drizzle gave the transaction no connection of its own; create it over a Pool, and bundle one copy of pg");
}

function checkingCommit(client: Client): Client["query"] {
  return async (...args) => {
    const result = await client.query(...args);
    if (member(result, "command") !== "ROLLBACK" || !/^commit/i.test(String(member(args[0], "text")))) return result;
    throw Object.assign(new Error("the database rolled back instead of committing, because a statement had failed"), { code: "25P02" });
  };
}

/** A checked-out connection that breaks emits "error". Drizzle adds no listener, so that would crash the process. */
function survive(client: Pick<PooledClient, "on">): void {
  if (!listened.has(client)) client.on?.("error", () => undefined); // its next statement fails
  listened.add(client);
}

/** Closes a node-postgres connection that `use` acquires and does not release, as Drizzle does when BEGIN fails. */
async function withoutLeak(db: Drizzle, checkout: Checkout, use: (db: Drizzle) => Promise<unknown>): Promise<unknown> {
  if (!hasMethods(clientOf(db), "connect")) return use(db);
  const pool = db.session.client as ConnectionPool; // checked above
  const held = new Set<PooledClient>();
  const connect = async (): Promise<PooledClient> => {
    const client = await pool.connect();
    const release = client.release.bind(client);
    try {
      checkout.holdClient(client);
    } catch (error) {
      release();
      throw error;
    }
    survive(client);
    held.add(client);
    // The pool assigns a new `release` at every checkout.
    client.release = (destroy) => {
      held.delete(client);
      checkout.release();
      release(destroy);
    };
    return client;
  };
  try {
    return await use(overriding(db, "session", overriding(db.session, "client", overriding(pool, "connect", connect))));
  } finally {
    for (const client of held) client.release(true);
  }
}

/** Returns a view of `base` with one property replaced. */
function overriding<T extends object, K extends keyof T>(base: T, name: K, value: T[K]): T {
  return Object.create(base, { [name]: { value } }) as T; // it inherits everything else
}

function withQuery(client: object, query: unknown): object {
  return new Proxy(client, { get: (_, name: string) => (name === "query" ? query : member(client, name)) });
}
