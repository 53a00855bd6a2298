/** An open transaction as the inbox's rules see it, whichever library or caller owns it. */

import type { Settings } from "./config.js";
import type { QueryFn, TransactionClient } from "./driver.js";

export type TxHandler<T> = (tx: object, signal: AbortSignal) => T | Promise<T>;

export interface Session {
  readonly settings: Settings;
  readonly tenant: string;
  readonly tx: TransactionClient;
  /** Runs a statement in the transaction. Throws if the caller's signal has aborted. */
  readonly query: QueryFn;
  /** Calls a handler with the application's form of the transaction. For node-postgres, that is `proxy`. */
  readonly invoke: <T>(handler: (tx: object) => T | Promise<T>, proxy: object) => Promise<T>;
  /** Whether the driver reports that the transaction has ended. */
  readonly ended: () => boolean;
  /** Prevents the events' writes from being committed. `inSavepoint` means that the handler's savepoint still exists. */
  readonly undo: (inSavepoint: boolean) => Promise<void>;
  /**
   * Set if nothing can be rolled back but a savepoint around the handler. It is called after a rejection has rolled back
   * to that savepoint, and may throw. Without it, a rejection throws `RollBack`.
   */
  readonly onRollbackToSavepoint?: () => void;
  /** Called when the database turns out to have a synchronous standby. */
  readonly onStandby?: () => void;
  readonly signal: AbortSignal;
}
