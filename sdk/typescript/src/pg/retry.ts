/** Classifies errors by whether the whole transaction can be retried. */

import { sharedMap } from "../runtime/dual-package.js";
import { WarifuError } from "../api/error.js";
import { member } from "./shape.js";

/**
 * The SQLSTATEs, or two-character classes, after which a retry of the whole transaction may succeed. Some leave the
 * outcome of a COMMIT unknown. A retry is still safe, because it finds the record if the commit succeeded.
 */
const retryStates = [
  "40001", // serialization failure; on CockroachDB every conflict
  "40003", // CockroachDB: the result is ambiguous
  "40P01", // deadlock
  "55P03", // lock_timeout
  "57P01", // the server is shutting down
  "57P02", // another process of the server crashed
  "57P03", // the server is starting
  "53300", // too many connections
  "08", // connection exception
  "CR000", // CockroachDB's legacy retry code
];

const depthMax = 16;

/**
 * Reports whether a database error allows retrying the whole transaction: a serialization failure, a deadlock, a
 * lock timeout or a broken connection. Such an error does not prove that the event is completed or that a commit
 * failed. It also recognizes errors that an ORM wraps as `cause`. It is false for a handler's connection error if
 * the transaction's own connection still worked.
 *
 * This differs from `isRetryable` in `@warifu/client`, which checks whether a handler marked its error with
 * `retryable`.
 */
export function isRetryable(error: unknown): boolean {
  const all = causes(error);
  const handlerError = all.find((e): e is object => e instanceof Object && handlerErrors.has(e));
  return handlerError === undefined ? isTransient(all) : handlerErrors.get(handlerError) === true;
}

/** Whether each handler error allows retrying the transaction in which it was last thrown. */
const handlerErrors = sharedMap<boolean>("inboxHandlerErrors");

/**
 * Decides whether a handler's error allows retrying the transaction, and remembers the answer for `isRetryable`. A
 * connection error counts only if the inbox's connection failed, and not another one that the handler used. `probe`
 * runs a statement on the inbox's connection to find out.
 */
export async function classifyHandlerError(error: unknown, probe: () => Promise<unknown>): Promise<void> {
  if (!(error instanceof Object)) return;
  const all = causes(error);
  // A WarifuError comes from an SDK call inside the handler, which has already been retried.
  let retry = isTransient(all) && !all.some((e) => e instanceof WarifuError);
  // Skip the probe for serialization and lock conflicts, and always retry them. The handler may have hit the conflict
  // inside a savepoint and rolled back to it. The probe would then succeed, although the error did come from this
  // transaction.
  if (retry && !all.some((e) => /^(40|55|CR)/.test(sqlState(e) ?? ""))) {
    // 25P02 (transaction aborted) is a reply from the database, so the connection still works.
    retry = await probe().then(() => false, (failure: unknown) => sqlState(failure) !== "25P02");
  }
  handlerErrors.set(error, retry);
}

/** A COMMIT that was not confirmed. Unlike after other failures, the transaction may have been committed. */
export class CommitError extends Error {
  constructor(readonly reason: unknown) {
    super("inbox: commit failed", { cause: reason });
  }
}

/** Whether the database rejected a COMMIT because of the transaction's content, as with a deferred constraint. */
export function isRejectedCommit(error: unknown): boolean {
  const state = causes(error).map(sqlState).find((s) => s !== undefined);
  return state !== undefined && !/^(08|25|40|5[3578]|CR|XX)/.test(state);
}

function isTransient(all: readonly unknown[]): boolean {
  const state = all.map(sqlState).find((s) => s !== undefined);
  if (state !== undefined) return retryStates.some((s) => state.startsWith(s));
  // An aborted signal can look like a network failure, but must not be retried.
  if (all.some((e) => e instanceof Error && (e.name === "AbortError" || e.name === "TimeoutError"))) return false;
  return all.some(isConnectionLost);
}

/** The SQLSTATE of a database error. Requiring a digit excludes system error codes such as "EPIPE". */
export function sqlState(error: unknown): string | undefined {
  const code = codeOf(error);
  if (code === "P2034") return "40001"; // Prisma's code for a write conflict or a deadlock
  // Prisma's other codes only look like SQLSTATEs, whose one class with a P is P0.
  return /^(?=.*\d)(?!P[1-9])[0-9A-Z]{5}$/.test(code) ? code : undefined;
}

/** Removes a library's wrappers from an error of the database or the connection. */
export function driverError(error: unknown): unknown {
  return causes(error).find((e) => e instanceof Error && (sqlState(e) !== undefined || isConnectionLost(e))) ?? error;
}

export function isConnectionLost(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  if (releasedMessage.test(error.message)) return true;
  if (lostKinds.has(member(prismaCause(error), "kind"))) return true;
  return lostCodes.has(codeOf(error)) || lostMessage.test(error.message);
}

/** The socket errors of Prisma's driver adapter. A raw query reports them all under one generic code. */
const lostKinds: ReadonlySet<unknown> = new Set(["ConnectionClosed", "DatabaseNotReachable", "SocketTimeout"]);

const lostCodes: ReadonlySet<string> = new Set([
  "EAI_AGAIN",
  "ECONNABORTED",
  "ECONNREFUSED",
  "ECONNRESET",
  "EHOSTUNREACH",
  "ENETDOWN",
  "ENETUNREACH",
  "ENOTCONN",
  "ENOTFOUND",
  "EPIPE",
  "ETIMEDOUT",
  "CONNECTION_CLOSED", // postgres.js
  "CONNECT_TIMEOUT", // postgres.js
  "P1001", // Prisma cannot reach the server
  "P1017", // Prisma: the server closed the connection
]);

/** Matches node-postgres's errors for a lost connection, which have a message but no code. Knex prepends the SQL. */
const lostMessage =
  /(^| - )(Connection terminated( unexpectedly)?|Client has encountered a connection error and is not queryable|Client was closed and is not queryable)$/;

/** TypeORM releases a broken connection. Its errors have no code, and their names are class names, which a minifier changes. */
const releasedMessage = /^(Query runner|Database connection provided by a query runner was) already released/;

/** The details from Prisma's driver adapter, whose error is wrapped except at COMMIT. */
function prismaCause(error: unknown): unknown {
  return member(member(member(error, "meta"), "driverAdapterError") ?? error, "cause");
}

function codeOf(error: unknown): string {
  const code = member(prismaCause(error), "originalCode") ?? member(error, "code");
  return typeof code === "string" ? code : "";
}

/** The error, followed by all of its nested causes. */
function causes(error: unknown, depth = 0): readonly unknown[] {
  if (!(error instanceof Error) || depth > depthMax) return [error];
  const inner: unknown[] = [];
  // The cast narrows `any[]`.
  if (error instanceof AggregateError) inner.push(...(error.errors as readonly unknown[]));
  if (error.cause !== undefined) inner.push(error.cause);
  return [error, ...inner.flatMap((e) => causes(e, depth + 1))];
}
