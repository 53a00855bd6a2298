/** postgres.js. */

import { hasMethods, member } from "../shape.js";
import type { Checkout } from "./checkout.js";
import { QueryGuard, type Library } from "./library.js";
import { SqlConnection, type Pending } from "./postgres-js-connection.js";

export interface Sql {
  unsafe(text: string, values: unknown[], options?: object): Promise<readonly unknown[]>;
  begin(work: (tx: Sql) => Promise<void>): Promise<unknown>;
}

/** A query, which calls `handler` to be sent once it is awaited. */
interface Query extends Pending, PromiseLike<unknown> {
  handler: (query: Query) => unknown;
}

export const postgresJs: Library<Sql> = {
  matches: (sql) => hasMethods(sql, "unsafe", "typed"),
  isPool: (sql) => hasMethods(sql, "begin") && !hasMethods(sql, "savepoint"),
  query: (sql, text, values) => sql.unsafe(text, values),
  transaction: (sql, work, checkout) => {
    const guard = new QueryGuard();
    const verifying = async (tx: Sql): Promise<void> => {
      await guard.verify(sql, "postgres.js", (text) => tx.unsafe(text, []));
      await work(tx);
    };
    return guard.run(verifying, (guarded) => sql.begin((tx) => guarded(guardTransaction(sql, tx, guard, checkout))));
  },
};

/** Guards a transaction of `pool`. Before 4.1.1, postgres.js sends the queries that come after its ROLLBACK. */
export function guardTransaction(pool: object, tx: Sql, guard: QueryGuard, checkout: Checkout): Sql {
  const connection = new SqlConnection(guard);
  checkout.hold(connection.close);
  const guarded = guardSql(tx, connection);
  // Version 4 added `rollback`. The probe shares its round trip with the next query, which reports any failure.
  if (!hasMethods(tx, "rollback")) guarded.unsafe("SHOW server_version", [], connection.probeOptions(pool)).catch(() => undefined);
  return guarded;
}

function guardSql(sql: Sql, connection: SqlConnection): Sql {
  return new Proxy(sql, {
    apply: (_, _this, args: unknown[]) => guardQuery(call(sql, args), connection),
    get: (_, name: string) => {
      const value = member(sql, name);
      if (value === undefined) return value;
      if (name === "savepoint" || name === "begin") return (...args: unknown[]) => nest(value, args, connection);
      if (name !== "unsafe" && name !== "file" && name !== "batch") return value;
      return (...args: unknown[]) => guardQuery(call(value, args), connection);
    },
  });
}

function call(method: unknown, args: unknown[]): unknown {
  return Reflect.apply(method as () => unknown, undefined, args); // every caller passes a function
}

/** Runs a guarded nested transaction through `begin`. */
function nest(begin: unknown, args: unknown[], connection: SqlConnection): Promise<unknown> {
  return new Promise((resolve, reject) => {
    let thrown: unknown;
    const rejectIfLate = (): boolean => {
      const error = connection.guard.errorFor();
      if (error !== undefined) reject(error);
      return error !== undefined;
    };
    const run = async (work: unknown, inner: Sql): Promise<unknown> => {
      try {
        const result = call(work, [guardSql(inner, connection)]);
        return await (Array.isArray(result) ? Promise.all(result) : result); // as postgres.js does
      } catch (error) {
        thrown = error;
        throw error;
      } finally {
        // Never return after the transaction has ended: ROLLBACK TO would undo the work of the connection's next user.
        if (rejectIfLate()) await new Promise(() => undefined);
      }
    };
    if (rejectIfLate()) return;
    const nested = Promise.resolve(call(begin, args.map((arg) => (typeof arg === "function" ? (inner: Sql) => run(arg, inner) : arg))));
    connection.track({ reject }, nested, (error) => error !== thrown); // the work's error may be about another connection
    nested.then(resolve, reject);
  });
}

function guardQuery(value: unknown, connection: SqlConnection): unknown {
  if (!hasMethods(value, "handler", "reject")) return value; // an identifier or another helper
  const query = value as Query; // checked above
  const send = query.handler;
  const handler = (sent: Query): unknown => {
    const error = connection.guard.errorFor();
    if (error !== undefined) return sent.reject(error);
    connection.track(sent, sent);
    return send(sent);
  };
  query.handler = Object.assign(handler, send); // version 4 keeps its options on the handler
  return query;
}
