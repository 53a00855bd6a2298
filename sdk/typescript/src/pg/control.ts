/**
 * Keeps a handler from ending the inbox's transaction. After a ROLLBACK the record would be gone, and the handler's
 * later writes would commit on their own at every delivery.
 */

import type { Queryable } from "./client.js";
import { controlStatement } from "./control-sql.js";

/** Shared by the handlers that run on one connection. */
interface Interception {
  handlers: number;
  violation?: Error;
  readonly restore: () => void;
}

const interceptions = new WeakMap<Queryable, Interception>();

/** The handler used transaction control, and none of its writes were committed. */
export class TransactionControlError extends Error {
  /** SQLSTATE invalid_transaction_termination. */
  readonly code = "2D000";

  constructor(statement: string) {
    super(`inbox: the handler must not run ${statement}, as an ORM's transaction() does; run its queries directly on tx, or use SAVEPOINT`);
  }
}

/** Runs a handler. A violation fails it even if it catches the error, because a part of its work would be missing. */
export async function withoutTransactionControl<T>(tx: Queryable, handler: () => Promise<T>): Promise<T> {
  const state = interceptions.get(tx) ?? intercept(tx);
  state.handlers++;
  return handler().finally(() => {
    if (--state.handlers === 0) state.restore();
    if (state.violation !== undefined) throw state.violation;
  });
}

/** Replaces `query` on the connection itself, because a handler of `apply` can use the caller's reference. */
function intercept(tx: Queryable): Interception {
  const own = Object.getOwnPropertyDescriptor(tx, "query");
  const query = tx.query.bind(tx);
  const state: Interception = {
    handlers: 0,
    restore: () => {
      interceptions.delete(tx);
      if (own === undefined) Reflect.deleteProperty(tx, "query");
      else Reflect.defineProperty(tx, "query", own);
    },
  };
  const value = (...args: unknown[]): unknown => {
    const text = typeof args[0] === "string" ? args[0] : field(args[0], "text");
    if (state.handlers > 0) {
      const sql = typeof text === "string" ? text : "";
      const statement = controlStatement(sql);
      if (statement !== undefined) state.violation ??= new TransactionControlError(statement);
      // The transaction's owner can still roll back, for example after a timeout.
      if (state.violation !== undefined && !/^\s*rollback[\s;]*$/i.test(sql)) return refuse(args, state.violation);
    }
    return Reflect.apply(query, undefined, args);
  };
  if (!Reflect.defineProperty(tx, "query", { value, configurable: true, writable: true })) return state; // frozen
  interceptions.set(tx, state);
  return state;
}

/** Fails a query in each of node-postgres's calling styles. */
function refuse(args: readonly unknown[], error: Error): Promise<never> | undefined {
  if (field(args[0], "submit") !== undefined) throw error;
  const callback = [...args, field(args[0], "callback")].find((arg) => typeof arg === "function");
  if (callback === undefined) return Promise.reject(error);
  queueMicrotask(() => {
    Reflect.apply(callback, undefined, [error]);
  });
  return undefined;
}

function field(value: unknown, name: string): unknown {
  return typeof value === "object" && value !== null ? Reflect.get(value, name) : undefined;
}
