/** What the adapters of the built-in database libraries have in common. */

import { member } from "../shape.js";
import { TransactionControlError } from "../transaction-control.js";
import { controlStatement } from "../transaction-control-sql.js";
import { UnsupportedLibraryError } from "../unsupported.js";
import type { Checkout } from "./checkout.js";

/** Adapts one library. `H` declares the members that the adapter uses, of both its pools and its transactions. */
export interface Library<H extends object> {
  /** Recognizes the library's objects by their shape. */
  matches(handle: object): boolean;
  /** False for a transaction or a single connection. */
  isPool(handle: H): boolean;
  query(handle: H, text: string, values: (string | null)[]): Promise<readonly unknown[]>;
  /** Keeps the contract of `Executor.runTransaction`, and registers the connection with `checkout` if it can reach it. */
  transaction(pool: H, work: (tx: H) => Promise<void>, checkout: Checkout): Promise<unknown>;
  /** Makes the commit of the caller's own transaction throw if PostgreSQL rolls back instead. */
  watchCommit?(tx: H): void | Promise<void>;
}

/** Returns the rows of a result, which some drivers and hooks have already unwrapped. */
export function rowsOf(result: unknown): readonly unknown[] {
  const rows = Array.isArray(result) ? result : member(result, "rows");
  if (!Array.isArray(rows)) throw new TypeError("the database library returned a result without rows; check its result hooks");
  return rows;
}

/** The pools whose queries are known to pass through their guard. */
const verified = new WeakSet();

/**
 * Stops the queries of code that outlives its transaction, such as the other branches of a failed `Promise.all`. Several
 * libraries would send them after the ROLLBACK, so they would commit at every delivery.
 */
export class QueryGuard {
  /** In the two middle states, the library is about to send that statement. */
  private state: "open" | "COMMIT" | "ROLLBACK" | "ended" = "open";
  private violation: Error | undefined;
  private queries = 0;
  private lost: Error | undefined;
  private onLost: ((error: Error) => void) | undefined;

  /**
   * Throws unless the statement that `send` runs passes through the guard. A guard hooks into its library's internals, so an
   * upgrade could bypass it. Each pool is checked once. SHOW takes no snapshot, so SET TRANSACTION still works afterwards.
   */
  async verify(pool: object, library: string, send: (text: string) => Promise<unknown>): Promise<void> {
    if (verified.has(pool)) return;
    const before = this.queries;
    await send("SHOW server_version");
    if (this.queries === before) throw new UnsupportedLibraryError(library, "queries cannot be stopped after their transaction");
    verified.add(pool);
  }

  /** Runs `work` in the transaction that `begin` opens. */
  async run<H>(work: (tx: H) => Promise<void>, begin: (guarded: (tx: H) => Promise<void>) => Promise<unknown>): Promise<void> {
    const lost = new Promise<never>((_, reject) => (this.onLost = reject));
    try {
      await Promise.race([lost, begin(async (tx) => {
        const [result] = await Promise.allSettled([work(tx)]);
        // The connection is lost. If this returned, postgres.js 3 would write to the closed socket and crash.
        if (this.state === "ended") await new Promise(() => undefined);
        this.state = result.status === "fulfilled" ? "COMMIT" : "ROLLBACK";
        if (result.status === "rejected") throw result.reason;
      })]);
    } finally {
      this.state = "ended";
    }
  }

  /** Ends the transaction with `error`, without the library. Returns false if it has already ended. */
  lose(error: Error): boolean {
    if (this.state === "ended") return false;
    this.state = "ended";
    this.lost = error;
    this.onLost?.(error);
    return true;
  }

  /** Returns the error for a query that comes too late or, if its text is known, would end the transaction early. */
  errorFor(text?: unknown): Error | undefined {
    this.queries++;
    const control = typeof text === "string" ? controlStatement(text) : undefined;
    if (this.state === "open") {
      if (control !== undefined) this.violation ??= new TransactionControlError(`run ${control}`);
      return this.violation;
    }
    if (this.state !== "ended" && (control === this.state || control === "ROLLBACK")) return undefined;
    return this.lost ?? new TransactionControlError("use tx after its transaction has ended; await every query");
  }

  /** Returns a guarded form of the `query` method of a node-postgres client or a TypeORM query runner. */
  queryOf(client: { query(...args: unknown[]): unknown }): (...args: unknown[]) => unknown {
    const query = client.query.bind(client);
    return (...args) => {
      const error = this.errorFor(member(args[0], "text") ?? args[0]);
      return error === undefined ? query(...args) : Promise.reject(error);
    };
  }
}
