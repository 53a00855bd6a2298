/** Which errors mean: run the whole transaction again. */

import { sharedMap } from "../runtime/dual-package.js";
import { WarifuError } from "../api/error.js";

/**
 * The SQLSTATEs after which the same transaction may succeed when it is run again as a
 * whole; two characters are a class. Some leave open whether a COMMIT was done: running it
 * again is how one finds out, because the record tells.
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
  "08", // the connection
  "CR000", // CockroachDB's retry code of old
];

/** How deep causes are followed. */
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

/** Decides `isRetryable` for a handler's error, which may come from another connection. `probe` uses the inbox's. */
export async function classifyHandlerError(error: unknown, probe: () => Promise<unknown>): Promise<void> {
  if (!(error instanceof Object)) return;
  const all = causes(error);
  // A nested call has used its own retries.
  let retry = isTransient(all) && !all.some((e) => e instanceof WarifuError);
  // A conflict inside a savepoint leaves the transaction usable, so a probe cannot tell whose it is.
  if (retry && !all.some((e) => /^(40|55|CR)/.test(sqlState(e) ?? ""))) {
    retry = await probe().then(() => false, (failure: unknown) => sqlState(failure) !== "25P02");
  }
  handlerErrors.set(error, retry);
}

/** Whether the transaction's content failed its COMMIT, as with a deferred constraint, and not the server's state. */
export function isRejectedCommit(error: unknown): boolean {
  const state = causes(error).map(sqlState).find((s) => s !== undefined);
  return state !== undefined && !/^(08|25|40|5[3578]|CR|XX)/.test(state);
}

function isTransient(all: readonly unknown[]): boolean {
  const state = all.map(sqlState).find((s) => s !== undefined);
  if (state !== undefined) return retryStates.some((s) => state.startsWith(s));
  // Signals that are aborted look like trouble with the network too, and are no reason to go on.
  if (all.some((e) => e instanceof Error && (e.name === "AbortError" || e.name === "TimeoutError"))) return false;
  return all.some(isConnectionLost);
}

/** What PostgreSQL or CockroachDB answered, if they did. Codes of the system ("EPIPE") have no digits there. */
export function sqlState(error: unknown): string | undefined {
  const code = codeOf(error);
  return /^(?=.*\d)[0-9A-Z]{5}$/.test(code) ? code : undefined;
}

/** The connection broke, as Node and node-postgres say so. */
export function isConnectionLost(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  return lostCodes.has(codeOf(error)) || lostMessage.test(error.message);
}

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
]);

/** node-postgres has no codes of its own. */
const lostMessage =
  /^(Connection terminated( unexpectedly)?|Client has encountered a connection error and is not queryable|Client was closed and is not queryable)$/;

function codeOf(error: unknown): string {
  if (typeof error !== "object" || error === null || !("code" in error)) return "";
  return typeof error.code === "string" ? error.code : "";
}

/** An error with all that it holds, itself first. */
function causes(error: unknown, depth = 0): readonly unknown[] {
  if (!(error instanceof Error) || depth > depthMax) return [error];
  const inner: unknown[] = [];
  // Whatever somebody has put there.
  if (error instanceof AggregateError) inner.push(...(error.errors as readonly unknown[]));
  if (error.cause !== undefined) inner.push(error.cause);
  return [error, ...inner.flatMap((e) => causes(e, depth + 1))];
}
