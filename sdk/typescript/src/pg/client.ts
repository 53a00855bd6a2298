/** The driver interfaces that the inbox needs. node-postgres implements them. */

import { onAbort } from "../runtime/abort.js";
import { sleep } from "../runtime/clock.js";
import { WarifuError } from "../api/error.js";

/** The result of a statement. */
export interface Answer {
  readonly rows: readonly unknown[];
  readonly rowCount: number | null;
  /** The command tag. For a COMMIT, it is "ROLLBACK" if the database rolled back instead. */
  readonly command?: string;
}

/** A `Client`, `PoolClient` or `Pool` of node-postgres, or a wrapper that passes on its errors. */
export interface Queryable {
  /** Runs one statement. */
  query(text: string, values?: unknown[]): Promise<Answer>;
}

/** A connection with an open transaction. */
export interface TransactionClient extends Queryable {
  /** Returns "T" inside a transaction. Without this method, the inbox checks with up to three statements. */
  getTransactionStatus?(): string | null;
  /** Closes the connection, immediately if it can no longer run statements. */
  end?(): Promise<unknown>;
}

/** A connection from a pool. */
export interface PooledClient extends TransactionClient {
  /** Returns the connection to the pool, or closes it if `destroy` is true. */
  release(destroy?: boolean): void;
  /**
   * Reports a connection that is lost while idle. With a synchronous standby, a wrapper must
   * also pass on node-postgres's "notice" event.
   */
  on?(event: "error", listener: (error: Error) => void): unknown;
  /** Removes the listener. */
  off?(event: "error", listener: (error: Error) => void): unknown;
}

/** A `Pool` of node-postgres. */
export interface ConnectionPool {
  /** Waits for a connection. */
  connect(): Promise<PooledClient>;
}

/** The connection type of a pool, whose `connect` may also have a callback overload. */
export type ClientOf<P extends ConnectionPool> = P extends {
  /** The promise and callback overloads. */
  connect: {
    /** Waits for a connection. */
    (): Promise<infer C>;
    (callback: never): unknown;
  };
}
  ? PooledClient extends C
    ? P extends {
        /** Waits for a connection. */
        connect(): Promise<infer One>;
      }
      ? One
      : PooledClient
    : C
  : PooledClient;

export type QueryFn = (text: string, values?: unknown[]) => Promise<Answer>;

/** Whether the driver reports that no transaction is open. False if it does not report a status. */
export function isTxEnded(tx: TransactionClient): boolean {
  return tx.getTransactionStatus?.() === "I";
}

/** Call it only before the commit, because the error states that nothing was applied. */
export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) throw abortError(signal, true);
}

/** The error for an aborted signal. As in the Warifu client, a timeout is UNAVAILABLE and any other abort is CANCELED. */
export function abortError(signal: AbortSignal, notApplied: boolean): WarifuError {
  const cause: unknown = signal.reason;
  const timedOut = cause instanceof Error && cause.name === "TimeoutError";
  return new WarifuError({ op: "inbox", kind: timedOut ? "UNAVAILABLE" : "CANCELED", notApplied, cause });
}

export class DeadlineError extends Error {}

/** Waits up to `ms` for `work`, then throws a `DeadlineError` and ignores the eventual result. */
export async function withTimeout<T>(work: Promise<T>, ms: number, operation: string): Promise<T> {
  const timer = new AbortController();
  const timedOut = sleep(ms, timer.signal).then((slept) => {
    if (slept) throw new DeadlineError(`inbox: ${operation}: no response within ${String(ms)} ms`);
    return work;
  });
  try {
    return await Promise.race([work, timedOut]);
  } finally {
    timer.abort();
    timedOut.catch(() => undefined); // prevents an unhandled rejection
  }
}

/** Waits for `work`. If the signal aborts first, it calls `onAborted` and throws. */
export async function unlessAborted<T>(work: Promise<T>, signal: AbortSignal | undefined, onAborted: () => void): Promise<T> {
  if (signal === undefined) return work;
  let removeListener: (() => void) | undefined;
  const aborted = new Promise<never>((_, reject) => {
    const abort = (): void => {
      onAborted();
      reject(abortError(signal, true));
    };
    if (signal.aborted) abort();
    else removeListener = onAbort(signal, abort);
  });
  work.catch(() => undefined);
  try {
    return await Promise.race([work, aborted]);
  } finally {
    removeListener?.();
  }
}
