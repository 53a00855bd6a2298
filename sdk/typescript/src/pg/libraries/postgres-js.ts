/** postgres.js. */

import { hasMethods, member } from "../shape.js";
import { QueryGuard, type Library } from "./library.js";

interface Sql {
  unsafe(text: string, values: unknown[]): Promise<readonly unknown[]>;
  begin(work: (tx: Sql) => Promise<void>): Promise<unknown>;
}

/** A query, which calls `handler` to be sent once it is awaited. */
interface Query {
  handler: (query: Query) => unknown;
  reject(error: Error): unknown;
}

export const postgresJs: Library<Sql> = {
  matches: (sql) => hasMethods(sql, "unsafe", "typed"),
  isPool: (sql) => hasMethods(sql, "begin") && !hasMethods(sql, "savepoint"),
  query: (sql, text, values) => sql.unsafe(text, values),
  transaction: (sql, work) => {
    const guard = new QueryGuard();
    const verifying = async (tx: Sql): Promise<void> => {
      if (!guardsItself(tx)) await guard.verify(sql, "postgres.js", (text) => tx.unsafe(text, []));
      await work(tx);
    };
    return guard.run(verifying, (guarded) => sql.begin((tx) => guarded(guardSql(tx, guard))));
  },
};

/** Whether `tx` is a transaction of postgres.js 4, which added `rollback`. */
export function guardsItself(tx: object): boolean {
  return hasMethods(tx, "unsafe", "rollback");
}

/** Guards a transaction of postgres.js 3 and its savepoints. */
export function guardSql<S extends object>(sql: S, guard: QueryGuard): S {
  if (guardsItself(sql)) return sql;
  // Every caller passes a function.
  const call = (method: unknown, args: unknown[]): unknown => Reflect.apply(method as () => unknown, sql, args);
  const savepoint = (...args: unknown[]): Promise<unknown> =>
    new Promise((resolve, reject) => {
      const rejectIfLate = (): boolean => {
        const error = guard.errorFor();
        if (error !== undefined) reject(error);
        return error !== undefined;
      };
      const run = async (work: unknown, inner: S): Promise<unknown> => {
        try {
          const result = call(work, [guardSql(inner, guard)]);
          return await (Array.isArray(result) ? Promise.all(result) : result); // as postgres.js does
        } finally {
          // Never return after the transaction has ended: ROLLBACK TO would undo the work of the connection's next user.
          if (rejectIfLate()) await new Promise(() => undefined);
        }
      };
      const guarded = args.map((arg) => (typeof arg === "function" ? (inner: S) => run(arg, inner) : arg));
      if (!rejectIfLate()) Promise.resolve(call(member(sql, "savepoint"), guarded)).then(resolve, reject);
    });
  return new Proxy(sql, {
    apply: (_, _this, args: unknown[]) => guardQuery(call(sql, args), guard),
    get: (_, name: string) => {
      if (name === "unsafe" || name === "file") return (...args: unknown[]) => guardQuery(call(member(sql, name), args), guard);
      return name === "savepoint" ? savepoint : member(sql, name);
    },
  });
}

function guardQuery(value: unknown, guard: QueryGuard): unknown {
  if (!hasMethods(value, "handler", "reject")) return value; // an identifier or another helper
  const query = value as Query; // checked above
  const send = query.handler;
  query.handler = () => {
    const error = guard.errorFor();
    return error === undefined ? send(query) : query.reject(error);
  };
  return query;
}
