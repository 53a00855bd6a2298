/** The inbox's surface. */

import type { WarifuEvent } from "../event.js";
import type { Application, InboxHandler, InboxResult } from "./apply.js";
import { applyEvent, checkCall, checkTransaction } from "./apply.js";
import type { Ask, ClientOf, ConnectionPool, PooledClient, Queryable, TransactionClient } from "./client.js";
import { isOutside, throwIfGone } from "./client.js";
import type { InboxConfig, Settings } from "./config.js";
import { settingsOf } from "./config.js";
import { invalid, isWord, wordLimit } from "./event.js";
import { spoil } from "./guard.js";
import { runEvent } from "./run.js";
import { sweepOnce, sweepUntil } from "./sweep.js";
import type { Dialect } from "./table.js";
import { ddl } from "./table.js";

/** What belongs to one delivery rather than to the event. */
export interface DeliveryOptions {
  /**
   * Ends the call for its caller, with CANCELED, or UNAVAILABLE where its reason is a
   * TimeoutError. It is looked at before each statement; `run` also leaves one that is
   * under way, and closes its connection. A COMMIT is never cut short.
   */
  readonly signal?: AbortSignal;
}

/** Remembers events in a table of the caller's database. It may be shared; the transactions given to it may not. */
export interface Inbox {
  /** How long events are retained. `createInbox` always sets it. */
  readonly retentionMs?: number;

  /**
   * Runs `handler` when the event is new, and stores its outcome with it: both are in the
   * transaction that the caller has begun on `client`, and are committed or rolled back
   * together by the caller.
   *
   * When it returns: commit, and ack the message after that where `accepted` is true. The
   * result is of the time after the commit; a rejection is stored, so that it has to be
   * committed too.
   *
   * Commit after a duplicate as well: with a synchronous standby, that commit waits until the
   * standby has the record. PostgreSQL reports a cancelled wait as success with a warning. If
   * your commits can be cancelled, call `run` with the same event and handler before you ack.
   *
   * When it throws: roll back, and do not ack. A COMMIT all the same leaves nothing that
   * the handler did: after a handler has failed the database rolls back in its place.
   *
   * While another transaction works on the same event, it waits for its end: as long as
   * the connection's lock_timeout allows.
   *
   * On one `client` one event comes after the other, or within another's handler: await
   * each. With `undoRejected`, events at the same time would undo each other's changes.
   *
   * @throws WarifuError of kind INVALID when the event, or what the handler returned,
   *   breaks a limit; TypeError outside of a transaction; otherwise the handler's or the
   *   driver's own error. After one that `isRetryable` knows, run the whole transaction
   *   again, as `run` does.
   */
  apply<C extends TransactionClient>(
    client: C,
    event: WarifuEvent,
    handler: InboxHandler<C>,
    options?: DeliveryOptions,
  ): Promise<InboxResult>;

  /**
   * Is `apply` in a transaction of its own: it begins one, applies the event, commits, and
   * runs all of it again when the database asks for that, at most `attempts` times.
   * `handler` may therefore run more than once, but only one run is committed; it must not
   * change anything outside of `tx`, and a `run` within it waits for a second connection of
   * the pool: apply other events to `tx`. The isolation level is the connection's default
   * (default_transaction_isolation); every level will do.
   *
   * What it returns is certain. A commit whose reply was lost is found out by applying the
   * event again: then the result is DUPLICATE, whoever made the effect. Ack the message
   * where `accepted` is true. A commit whose wait for a synchronous standby was cancelled
   * counts as a failed attempt.
   *
   * @throws as `apply`, and WarifuError of kind UNAVAILABLE after the last attempt.
   */
  run<P extends ConnectionPool>(
    pool: P,
    event: WarifuEvent,
    handler: InboxHandler<ClientOf<P>>,
    options?: DeliveryOptions,
  ): Promise<InboxResult>;

  /**
   * The inbox for the events of one tenant, in the same table. The same event of two
   * tenants is two events; `createInbox` returns the inbox of the tenant "".
   *
   * @param name - 1-128 characters of `[A-Za-z0-9._/-]`.
   * @throws WarifuError of kind INVALID.
   */
  forTenant(name: string): Inbox;

  /** The statements that create this inbox's table; see `ddl`. */
  ddl(dialect?: Dialect): string;

  /**
   * Deletes at most `limit` records (1-10,000; default: `sweepBatch`) that have been
   * expired for an hour, by the database's clock, and returns how many it deleted. Several
   * at once do no harm. Records without an outcome stay for people: see IN_DOUBT.
   */
  sweep(db: Queryable, limit?: number): Promise<number>;

  /**
   * Sweeps until `signal` is aborted, in batches of `sweepBatch` every `sweepEveryMs`, and
   * returns then. What fails is logged and tried again in the next round. One process or
   * all may run it. When the database's clock jumped ahead by more than an hour against
   * this process, nothing is deleted for ten minutes, so that somebody can put it right.
   */
  runSweeper(pool: Queryable, options: { readonly signal: AbortSignal }): Promise<void>;
}

/**
 * Makes an inbox; it starts nothing and asks no database.
 *
 * @throws TypeError with everything that is wrong with the configuration.
 */
export function createInbox(config: InboxConfig): Inbox {
  return inboxOf(settingsOf(config), "");
}

function inboxOf(settings: Settings, tenant: string): Inbox {
  return {
    retentionMs: settings.retentionMs,
    apply: async (client, event, handler, options) => {
      checkCall(event, handler);
      const a = inTransaction(settings, tenant, client, options?.signal);
      await checkTransaction(client, a.ask);
      return applyEvent({ ...a, event, handler });
    },
    run: (pool, event, handler, options) =>
      runEvent(pool, {
        settings,
        tenant,
        event,
        // The pool's own clients, which the types lose on their way through `run`.
        handler: handler as InboxHandler<PooledClient>,
        signal: options?.signal,
      }),
    forTenant: (name) => {
      if (!isWord(name)) throw invalid("tenant", wordLimit);
      return inboxOf(settings, name);
    },
    ddl: (dialect) => ddl(dialect, settings.table),
    sweep: (db, limit = settings.sweepBatch) => sweepOnce(settings, db, limit),
    runSweeper: (pool, { signal }) => sweepUntil(settings, pool, signal),
  };
}

function inTransaction<C extends TransactionClient>(
  settings: Settings,
  tenant: string,
  tx: C,
  signal: AbortSignal | undefined,
): Omit<Application<C>, "event" | "handler"> {
  const ask: Ask = (text, values) => {
    throwIfGone(signal);
    return tx.query(text, values);
  };
  return {
    settings,
    tenant,
    tx,
    ask,
    ended: () => isOutside(tx),
    undo: () => spoil(tx, settings.statements.poison),
    signal: signal ?? new AbortController().signal,
  };
}
