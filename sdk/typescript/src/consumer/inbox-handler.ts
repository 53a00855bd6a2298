/** The message handler that deduplicates with the transactional inbox. */

import type { Handler } from "../api/call.js";
import type { WarifuEvent } from "../api/event.js";
import type { ClientOf, ConnectionPool } from "../pg/driver.js";
import { ping, poolOf } from "../pg/database.js";
import type { Database, TransactionOf } from "../pg/executor.js";
import type { DatabaseInbox, Inbox } from "../pg/inbox.js";
import { UnsupportedLibraryError } from "../pg/unsupported.js";
import { ConfigError, type Message } from "./broker.js";
import { inTime, type RecordStore } from "./bookkeeping.js";
import { inboxFlags } from "./flags.js";
import type { Attempt, HandlerCall, MessageHandler } from "./handler.js";
import { lookUp, withProgress } from "./inbox-progress.js";
import { supervisorOf, type Work } from "./supervisor.js";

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
  const attempt = async (call: HandlerCall): Promise<Attempt> => {
    const state: { running?: Promise<unknown> } = {};
    const work: Work<Attempt> = async (signal, started) => {
      const run = async (tx: ClientOf<P>, active: AbortSignal): Promise<Awaited<ReturnType<Handler>>> => {
        call.granted();
        started();
        return handler(call.message, tx, active);
      };
      try {
        const result = await inbox.run(pool, call.event, (tx, active) => (state.running = run(tx, active)), { signal });
        return { outcome: result.decision };
      } finally {
        await state.running?.catch(() => undefined); // the inbox does not await a hung handler, but the loop must track it
      }
    };
    try {
      return await supervisorOf(call).supervise(call.signal, work);
    } catch (error) {
      // A failed commit is also FAILED, or a message that violates a deferred constraint would be retried forever.
      return { outcome: state.running ? "FAILED" : "UNDECIDED", error };
    }
  };
  return {
    retention: async () => {
      await ping(database).catch(failStart);
      const { retentionMs } = inbox;
      return retentionMs === undefined ? undefined : { retentionMs, windowMs: retentionMs };
    },
    flags: inboxFlags(inbox, pool),
    handle: (call) => guard(inbox, pool, call, attempt),
  };
}

/** Makes the attempt after the checks for a reused position and for a crash. */
async function guard(inbox: Inbox, pool: ConnectionPool, call: HandlerCall, attempt: MessageHandler["handle"]): Promise<Attempt> {
  const supervisor = supervisorOf(call);
  supervisor.rolledBack = true;
  supervisor.records = recordsIn(inbox, pool);
  const diverted = supervisor.qualified && (await checkReuse(inbox, pool, supervisor.qualified, call));
  return diverted ?? withProgress(inbox, pool, call, attempt);
}

/** Returns MISMATCH if the qualified ID has a record, so that the loop switches to it. */
async function checkReuse(
  inbox: Inbox,
  pool: ConnectionPool,
  qualified: WarifuEvent,
  call: HandlerCall,
): Promise<Attempt | undefined> {
  try {
    const decision = await inTime(call.signal, (signal) => lookUp(inbox, pool, qualified, signal));
    supervisorOf(call).reuseCertain = decision === "DUPLICATE";
    return decision === "DUPLICATE" ? { outcome: "MISMATCH" } : undefined;
  } catch (error) {
    return { outcome: "UNDECIDED", error };
  }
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
