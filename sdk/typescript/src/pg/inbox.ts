/** The inbox's public API. */

import type { WarifuEvent } from "../api/event.js";
import { isName, nameLimit } from "../api/validate.js";
import type { InboxHandler, InboxResult } from "./apply.js";
import { applyInTransaction } from "./apply-in-transaction.js";
import { type HasSideRows, sideRowKey } from "./attempts.js";
import type { InboxBatchResult } from "./batch-state.js";
import type { ClientOf, ConnectionPool, Queryable, TransactionClient } from "./driver.js";
import { createTables } from "./create-tables.js";
import { poolOf, queryableOf } from "./database.js";
import type { Database, Transaction, TransactionOf } from "./executor.js";
import type { InboxConfig, Settings } from "./config.js";
import { settingsOf } from "./config.js";
import { invalid } from "./validate.js";
import { type RunContext, runEvent } from "./run.js";
import { type InboxBatchHandler, runBatch } from "./run-batch.js";
import { sideRows } from "./side-rows.js";
import { sweepOnce, sweepUntil } from "./sweep.js";
import type { Dialect } from "./statements.js";
import { ddl } from "./statements.js";

/** Options for one delivery. */
export interface DeliveryOptions {
  /**
   * Cancels the call, which then throws CANCELED, or UNAVAILABLE if the abort reason is a TimeoutError. The inbox
   * checks the signal before each statement. `run` also abandons a statement in flight and closes its connection. A
   * COMMIT is never interrupted.
   *
   * If the handler is still running 250 ms after the abort, `run` cancels its statement, closes its connection and
   * throws. That rolls back the transaction, and the handler's later queries fail. node-postgres sends the cancel
   * request without TLS. If that request fails, a running statement keeps its locks until it ends.
   *
   * `run` throws with every library, but not all of them let it cancel or close. See {@link DatabaseInbox.run}.
   */
  readonly signal?: AbortSignal;
}

/** Records events in a table of your database. Concurrent callers can share an inbox, but not a transaction. */
export interface Inbox {
  /** How long events are retained. `createInbox` always sets it. */
  readonly retentionMs?: number;

  /**
   * Runs `handler` if the event is new, and stores its outcome. Both happen in the transaction that you have opened
   * on `client`, so you commit or roll them back together.
   *
   * If it returns, commit, and then acknowledge the message if `accepted` is true. The result holds only after the
   * commit. A rejection is stored too, so it must also be committed. Open the transaction with `transaction`, because
   * after a caught SQL error a plain COMMIT rolls back without throwing.
   *
   * Commit after a duplicate as well. With a synchronous standby, that commit waits until the standby has the
   * record. PostgreSQL reports a cancelled wait as success with a warning. If your commits can be cancelled, call
   * `run` with the same event and handler before you ack, because `run` confirms that the standby has the record.
   *
   * If it throws, roll back and do not acknowledge the message. After a handler has failed, even a COMMIT makes the
   * database roll back.
   *
   * If another transaction is processing the same event, the call waits for it, up to the connection's lock_timeout.
   *
   * Await each call before you apply the next event on the same `client`. A rejection rolls back to a savepoint, which
   * would also undo concurrent work. If the inbox notices concurrent calls, the rejection fails the transaction instead.
   * Nesting a call inside another event's handler is safe.
   *
   * The savepoint takes two round trips and a subtransaction, which `run` does not need. More than 64 subtransactions in
   * one transaction slow down PostgreSQL's other sessions while it is open.
   *
   * @throws WarifuError of kind INVALID if the event or the completion breaks a limit.
   * @throws WarifuError of kind UNAVAILABLE if the database's clock and this process's disagree about the event time.
   * @throws TypeError if `client` has no open transaction.
   * @throws The handler's or the driver's own error. If `isRetryable` returns true for it, retry the whole
   *   transaction, as `run` does.
   */
  apply<C extends TransactionClient>(
    client: C,
    event: WarifuEvent,
    handler: InboxHandler<C>,
    options?: DeliveryOptions,
  ): Promise<InboxResult>;

  /**
   * Opens a transaction, calls `apply` and commits. After a retryable database error it repeats all of this, up to
   * `attempts` times in total. `handler` can therefore run more than once, but only one run is committed. It must
   * not change anything outside `tx`. To process another event inside it, call `apply` with `tx`, because a nested
   * `run` waits for a second connection. The transaction uses the connection's default_transaction_isolation, and
   * every level works.
   *
   * A returned result is committed, so acknowledge the message if `accepted` is true. If the response to a commit is
   * lost, `run` applies the event again to find out whether the commit succeeded. If it did, the result is DUPLICATE,
   * although this call had the effect. A commit whose wait for a synchronous standby was cancelled counts as a failed
   * attempt.
   *
   * After a rejection, `run` rolls back, and stores the rejection in a second transaction. A concurrent delivery can run
   * its handler in between. If that one commits first, the result is its DUPLICATE, so act on the result and not on what
   * the handler decided.
   *
   * `run` retries only conflicts and the loss of its own connection. It throws any other error at once, including a
   * deferred constraint violation and the failure of another connection.
   *
   * @throws The same errors as `apply`, and WarifuError of kind UNAVAILABLE after the last attempt.
   */
  run<P extends ConnectionPool>(
    pool: P,
    event: WarifuEvent,
    handler: InboxHandler<ClientOf<P>>,
    options?: DeliveryOptions,
  ): Promise<InboxResult>;

  /**
   * Returns an inbox for one tenant's events, in the same table. Tenants are deduplicated separately. `createInbox`
   * returns the inbox of the tenant "".
   *
   * @param name - 1-128 characters of `[A-Za-z0-9._/-]`.
   * @throws WarifuError of kind INVALID if the name is invalid.
   */
  forTenant(name: string): Inbox;

  /** Returns the statements that create this inbox's table, without CREATE SCHEMA. See `ddl`. */
  ddl(dialect?: Dialect): string;

  /**
   * Deletes up to `limit` records (1-10,000; default: `sweepBatch`) that expired at least an hour ago by both the
   * database's clock and this process's, and returns the number deleted. Concurrent sweeps are safe. Records without
   * an outcome (IN_DOUBT) are kept for an operator.
   */
  sweep(db: Queryable, limit?: number): Promise<number>;

  /**
   * Deletes all expired records every `sweepEveryMs`, in batches, until `signal` aborts. It logs failures and retries in
   * the next round. You can run it in one process or in all of them. If the database's clock jumps more than an hour
   * ahead of this process's, it deletes nothing for ten minutes so that an operator can correct the clock.
   */
  runSweeper(pool: Queryable, options: { readonly signal: AbortSignal }): Promise<void>;
}

/** An `Inbox` that also accepts the objects of Drizzle, Kysely, Knex, TypeORM, postgres.js and Prisma. */
export interface DatabaseInbox extends Inbox {
  /**
   * Like {@link Inbox.apply}, in a transaction of any supported library. The handler receives that transaction. After a
   * handler has failed, an ORM's commit throws. To continue with other events, call it in a nested transaction.
   */
  apply<Tx extends Transaction>(
    tx: Tx,
    event: WarifuEvent,
    handler: InboxHandler<Tx>,
    options?: DeliveryOptions,
  ): Promise<InboxResult>;

  /**
   * Like {@link Inbox.run}, in a transaction that the library opens with its default settings. The handler receives that
   * transaction. A cancelled wait for a synchronous standby is detected only with a node-postgres pool.
   *
   * After a new event's commit, it reads the record back, because a library can report a rollback as success.
   *
   * It abandons a transaction after an abort, or when its COMMIT or ROLLBACK takes 10 s. A consumer with
   * `handlerTimeoutMs` also abandons one that has not started within that time plus 10 s. What happens to the
   * connection depends on the library:
   *
   * - Drizzle, Knex or TypeORM over node-postgres: it is closed, which frees its pool slot.
   * - postgres.js 4: it is closed, unless it went silent at BEGIN.
   * - postgres.js 3: it is half-closed, unless it went silent at BEGIN. Its statement is not cancelled, and its slot
   *   is free when the server or TCP ends the connection.
   * - Kysely, Prisma or an `Executor`: it stays open, and its statement is not cancelled.
   *
   * A connection that goes silent during the read-back also stays open. node-postgres's `query_timeout` does not free
   * such slots. See "Broken connections" in docs/reference/orms.md for settings that do.
   *
   * @throws TypeError if `db` is a transaction or a single connection.
   */
  run<D extends Database>(
    db: D,
    event: WarifuEvent,
    handler: InboxHandler<TransactionOf<D>>,
    options?: DeliveryOptions,
  ): Promise<InboxResult>;
  /** See {@link Inbox.run}. */
  run<P extends ConnectionPool>(
    pool: P,
    event: WarifuEvent,
    handler: InboxHandler<ClientOf<P>>,
    options?: DeliveryOptions,
  ): Promise<InboxResult>;

  /** See {@link Inbox.forTenant}. */
  forTenant(name: string): DatabaseInbox;

  /**
   * Creates the table and its schema on PostgreSQL, unless they exist. Every process can call it at startup.
   *
   * @throws An error with the code "42P07" instead of creating `warifu_events.inbox` beside `warifu_inbox`, or the
   *   reverse.
   */
  createTables(db: Database): Promise<void>;

  /** See {@link Inbox.sweep}. */
  sweep(db: Queryable | Database, limit?: number): Promise<number>;

  /** See {@link Inbox.runSweeper}. */
  runSweeper(db: Queryable | Database, options: { readonly signal: AbortSignal }): Promise<void>;
}

/** What `createInbox` returns. Your own `Inbox` or `DatabaseInbox` needs no batches. */
export interface BatchInbox extends DatabaseInbox {
  /**
   * Like `run` for many events. One transaction records them all and gives the handler the new ones, with a number of
   * statements that does not depend on the batch's size. It returns a result for each event, in order, which is FAILED
   * where `run` would throw. Pass each to `disposition`. Records are inserted in the order of their keys, so overlapping
   * batches do not deadlock on them. The handler must order its own updates.
   *
   * @throws TypeError, or WarifuError of kind INVALID, only for unusable arguments.
   */
  runBatch<D extends Database, E extends WarifuEvent>(
    db: D,
    events: readonly E[],
    handler: InboxBatchHandler<TransactionOf<D>, E>,
    options?: DeliveryOptions,
  ): Promise<InboxBatchResult[]>;

  /** See {@link Inbox.forTenant}. */
  forTenant(name: string): BatchInbox;
}

/**
 * Creates an inbox. It does not connect to the database or start background work.
 *
 * @throws TypeError that lists every configuration error.
 */
export function createInbox(config: InboxConfig): BatchInbox {
  return inboxOf(settingsOf(config), "");
}

function inboxOf(settings: Settings, tenant: string): BatchInbox & HasSideRows {
  const contextOf = (options: DeliveryOptions | undefined): RunContext => ({ settings, tenant, signal: options?.signal });
  // The casts are safe, because each handler gets the caller's own events, and a transaction of the caller's database.
  return {
    [sideRowKey]: (pool, ...events) => sideRows(poolOf("inbox: run", pool), { settings, tenant }, events),
    retentionMs: settings.retentionMs,
    apply: async (tx, event, handler, options) =>
      applyInTransaction(contextOf(options), tx, event, handler as InboxHandler<object>),
    run: async (db: Database, event: WarifuEvent, handler: InboxHandler<never>, options?: DeliveryOptions) =>
      runEvent(poolOf("inbox: run", db), contextOf(options), event, handler as InboxHandler<object>),
    runBatch: async (db, events, handler, options) =>
      runBatch(poolOf("inbox: runBatch", db), contextOf(options), events, handler as InboxBatchHandler<object>),
    forTenant: (name) => {
      if (!isName(name)) throw invalid("tenant", nameLimit);
      return inboxOf(settings, name);
    },
    ddl: (dialect) => ddl(dialect, settings.table),
    createTables: (db) => createTables("inbox", db, settings.table, ddl("postgres", settings.table)),
    sweep: async (db, limit = settings.sweepBatch) => sweepOnce(settings, queryableOf("inbox: sweep", db), limit),
    runSweeper: async (db, { signal }) => sweepUntil(settings, queryableOf("inbox: runSweeper", db), signal),
  };
}
