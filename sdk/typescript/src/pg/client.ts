/** What the inbox needs of a driver: node-postgres, or what has its shape. */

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

/** One statement of ours. */
export type QueryFn = (text: string, values?: unknown[]) => Promise<Answer>;

/** The driver knows that there is no transaction any more. Drivers that cannot tell are believed to be in one. */
export function isTxEnded(tx: TransactionClient): boolean {
  return tx.getTransactionStatus?.() === "I";
}

/** Throws when the caller does not wait any more. Nothing was changed. */
export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) throw abortError(signal, true);
}

/**
 * The caller's signal was aborted. As for calls of a client, only a deadline leaves the
 * question open; a caller that cancels does not want it answered.
 */
export function abortError(signal: AbortSignal, notApplied: boolean): WarifuError {
  const cause: unknown = signal.reason;
  const timedOut = cause instanceof Error && cause.name === "TimeoutError";
  return new WarifuError({ op: "inbox", kind: timedOut ? "UNAVAILABLE" : "CANCELED", notApplied, cause });
}

/** What `bounded` throws. */
export class DeadlineError extends Error {}

/** Waits for `work` for at most `ms`, then throws a `Late`; what becomes of it later is dropped. */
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
    timedOut.catch(() => undefined); // of who lost the race nobody asks
  }
}

/** Waits for `work`, or until the signal is aborted, and calls `left` then. */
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
