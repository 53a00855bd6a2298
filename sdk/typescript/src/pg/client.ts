/** What the inbox needs of a driver: node-postgres, or what has its shape. */

import { sleep } from "../clock.js";
import { WarifuError } from "../error.js";

/** What a statement came to. */
export interface Answer {
  readonly rows: readonly unknown[];
  readonly rowCount: number | null;
  /** "COMMIT", or "ROLLBACK" where the database made that of a COMMIT. */
  readonly command?: string;
}

/** A `Client`, `PoolClient` or `Pool` of node-postgres, or a wrapper that passes on its errors. */
export interface Queryable {
  /** Runs one statement. */
  query(text: string, values?: unknown[]): Promise<Answer>;
}

/** A connection in which somebody has begun a transaction. */
export interface TransactionClient extends Queryable {
  /** "T" in a transaction. Where it is missing, the database is asked by up to three statements. */
  getTransactionStatus?(): string | null;
  /** Closes the connection; of one that cannot run a statement any more, at once. */
  end?(): Promise<unknown>;
}

/** A connection of a pool. */
export interface PooledClient extends TransactionClient {
  /** Gives it back; closes it where that is true. */
  release(destroy?: boolean): void;
  /**
   * Reports a connection that is lost while idle. With a synchronous standby, a wrapper must
   * also pass on node-postgres's "notice" event.
   */
  on?(event: "error", listener: (error: Error) => void): unknown;
  /** Takes the listener away. */
  off?(event: "error", listener: (error: Error) => void): unknown;
}

/** A `Pool` of node-postgres. */
export interface ConnectionPool {
  /** Waits for a connection. */
  connect(): Promise<PooledClient>;
}

/** The connections of a pool, whose `connect` may take a callback instead. */
export type ClientOf<P extends ConnectionPool> = P extends {
  /** With and without a callback. */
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
export type Ask = (text: string, values?: unknown[]) => Promise<Answer>;

/** The driver knows that there is no transaction any more. Drivers that cannot tell are believed to be in one. */
export function isOutside(tx: TransactionClient): boolean {
  return tx.getTransactionStatus?.() === "I";
}

/** Throws when the caller does not wait any more. Nothing was changed. */
export function throwIfGone(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) throw gone(signal, true);
}

/**
 * The caller's signal was aborted. As for calls of a client, only a deadline leaves the
 * question open; a caller that cancels does not want it answered.
 */
export function gone(signal: AbortSignal, notApplied: boolean): WarifuError {
  const cause: unknown = signal.reason;
  const late = cause instanceof Error && cause.name === "TimeoutError";
  return new WarifuError({ op: "inbox", kind: late ? "UNAVAILABLE" : "CANCELED", notApplied, cause });
}

/** What `bounded` throws. */
export class Late extends Error {}

/** Waits for `work` for at most `ms`, then throws a `Late`; what becomes of it later is dropped. */
export async function bounded<T>(work: Promise<T>, ms: number, what: string): Promise<T> {
  const over = new AbortController();
  const late = sleep(ms, over.signal).then((slept) => {
    if (slept) throw new Late(`inbox: ${what}: no answer within ${String(ms)} ms`);
    return work;
  });
  try {
    return await Promise.race([work, late]);
  } finally {
    over.abort();
    late.catch(() => undefined); // of who lost the race nobody asks
  }
}

/** Waits for `work`, or until the signal is aborted, and calls `left` then. */
export async function unlessGone<T>(work: Promise<T>, signal: AbortSignal | undefined, left: () => void): Promise<T> {
  if (signal === undefined) return work;
  const over = new AbortController();
  const aborted = new Promise<never>((_, reject) => {
    const leave = (): void => {
      left();
      reject(gone(signal, true));
    };
    if (signal.aborted) leave();
    signal.addEventListener("abort", leave, { once: true, signal: over.signal });
  });
  work.catch(() => undefined);
  try {
    return await Promise.race([work, aborted]);
  } finally {
    over.abort();
  }
}
