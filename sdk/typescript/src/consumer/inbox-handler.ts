/** The message handlers that deduplicate with the transactional inbox. */

import type { BatchItem } from "../api/batch.js";
import type { Handler } from "../api/call.js";
import { type HasSideRows, sideRowKey } from "../pg/attempts.js";
import type { InboxBatchResult } from "../pg/batch-state.js";
import type { ClientOf, ConnectionPool } from "../pg/driver.js";
import { ping, poolOf } from "../pg/database.js";
import type { Database, TransactionOf } from "../pg/executor.js";
import type { BatchInbox, DatabaseInbox, Inbox } from "../pg/inbox.js";
import { UnsupportedLibraryError } from "../pg/unsupported.js";
import { ConfigError, type Message } from "./broker.js";
import type { RecordStore } from "./bookkeeping.js";
import { inboxFlags } from "./flags.js";
import type { MessageHandler } from "./handler.js";
import type { BatchRunner, HandlerCall } from "./handler-call.js";
import type { InboxAccess } from "./inbox-call.js";
import { lookUp, lookUpAll } from "./inbox-lookup.js";
import { inboxRunner } from "./inbox-runner.js";
import { attemptIn, notRun, supervisorOf } from "./supervisor.js";

/** An item of `withInboxBatch`. Its `index` is its position among the items. */
export interface MessageItem extends BatchItem {
  readonly message: Message;
}

/**
 * Deduplicates with `inbox.run`: the handler's writes and the record of the event commit in one transaction. Any error
 * rolls it back, so the handler needs no `retryable`.
 */
export function withInbox<D extends Database>(
  inbox: DatabaseInbox,
  db: D,
  handler: (message: Message, tx: TransactionOf<D>, signal: AbortSignal) => ReturnType<Handler>,
): MessageHandler;
/** The same, for an inbox that accepts only a node-postgres pool. */
export function withInbox<P extends ConnectionPool>(
  inbox: Inbox,
  pool: P,
  handler: (message: Message, tx: ClientOf<P>, signal: AbortSignal) => ReturnType<Handler>,
): MessageHandler;
export function withInbox<P extends ConnectionPool>(
  inbox: Inbox,
  pool: P,
  handler: (message: Message, tx: ClientOf<P>, signal: AbortSignal) => ReturnType<Handler>,
): MessageHandler {
  const database = poolOf("withInbox", pool);
  const { run } = inboxRunner({
    ...sideRowsOf(inbox, pool),
    lookUp: (events, signal) => Promise.all(events.map((event) => lookUp(inbox, pool, event, signal))),
    apply: (calls, signal, enter) => Promise.all(calls.map(async ({ event, message }): Promise<InboxBatchResult> => {
      const state = { ran: false };
      try {
        return await inbox.run(pool, event, (tx, active) => {
          state.ran = true;
          return enter(async () => handler(message, tx, active));
        }, { signal });
      } catch (error) {
        // A failed commit is also the event's own, or a message that violates a deferred constraint would be retried forever.
        return { decision: "FAILED", accepted: false, error, run: state.ran ? "OWN" : "NONE" };
      }
    })),
  });
  return {
    ...storeOf(inbox, pool, database),
    batching: "none",
    handle: async (call) => {
      const [attempt = notRun] = run([withRecords(call, inbox, pool)]);
      return attempt;
    },
  };
}

/**
 * Like `withInbox`, for many messages in one transaction. The loop gathers up to `batchSize` messages, and the handler gets the
 * new ones in the order of their arrival. It follows the rules of `inbox.runBatch`. An item can also fail with `permanent` or
 * `unavailable`.
 */
export function withInboxBatch<D extends Database>(
  inbox: BatchInbox,
  db: D,
  handler: (items: readonly MessageItem[], tx: TransactionOf<D>, signal: AbortSignal) => void | Promise<void>,
): MessageHandler {
  const database = poolOf("withInboxBatch", db);
  const pool = db as ConnectionPool; // a BatchInbox takes any database where an Inbox takes a pool
  const handle: MessageHandler["handle"] = async (call) => attemptIn(runner, withRecords(call, inbox, pool));
  const runner: BatchRunner = {
    runsAheadIn: handle,
    ...inboxRunner({
      ...sideRowsOf(inbox, pool),
      lookUp: (events, signal) => lookUpAll(inbox, db, events, signal),
      apply: (calls, signal, enter) => {
        const events = calls.map((call) => ({ ...call.event, orderKey: supervisorOf(call).lane ?? "", call }));
        return inbox.runBatch(db, events, (granted, tx, active) => {
          const items = granted.map(({ event: { call }, complete, fail }, index) =>
            ({ index, event: call.event, message: call.message, complete, fail }));
          return enter(async () => handler(items, tx, active));
        }, { signal });
      },
    }),
  };
  return { ...storeOf(inbox, pool, database), batching: "inbox", handle };
}

function storeOf(inbox: Inbox, pool: ConnectionPool, database: ReturnType<typeof poolOf>): Omit<MessageHandler, "handle"> {
  return {
    retention: async () => {
      await ping(database).catch(failStart);
      const { retentionMs } = inbox;
      return retentionMs === undefined ? undefined : { retentionMs, windowMs: retentionMs };
    },
    flags: inboxFlags(inbox, pool),
  };
}

function sideRowsOf(inbox: Inbox & HasSideRows, pool: ConnectionPool): Pick<InboxAccess, "sideRows"> {
  const open = inbox[sideRowKey];
  return { sideRows: open && ((events) => open(pool, ...events)) };
}

function withRecords(call: HandlerCall, inbox: Inbox, pool: ConnectionPool): HandlerCall {
  const supervisor = supervisorOf(call);
  supervisor.rolledBack = true;
  supervisor.records = recordsIn(inbox, pool);
  return call;
}

function recordsIn(inbox: Inbox, pool: ConnectionPool): RecordStore {
  return async (event, completion, signal) => {
    const result = await inbox.run(pool, event, () => completion, { signal });
    return result.decision === "DUPLICATE" ? result.stored : undefined;
  };
}

/** Stops the consumer for an unsupported library, and lets it retry after any other error. */
function failStart(cause: unknown): never {
  throw cause instanceof UnsupportedLibraryError ? new ConfigError(cause.message, { cause }) : cause;
}
