/** The driver interfaces that the inbox needs. node-postgres implements them. */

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
  /** Returns "T" inside a transaction. Without this method, the inbox runs up to three statements to detect one. */
  getTransactionStatus?(): string | null;
  /** Closes the connection, immediately if it can no longer run statements. */
  end?(): Promise<unknown>;
}

/** A connection from a pool. */
export interface PooledClient extends TransactionClient {
  /** Returns the connection to the pool, or closes it if `destroy` is true. */
  release(destroy?: boolean): void;
  /**
   * Adds a listener that is called if the connection is lost while idle. If you wrap node-postgres and use a
   * synchronous standby, also forward the driver's "notice" event, which reveals a commit that the standby has not
   * confirmed.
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
