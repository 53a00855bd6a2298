/** The message handler that deduplicates with the transactional inbox. */

import type { Handler } from "../api/call.js";
import type { WarifuEvent } from "../api/event.js";
import { addAttempts } from "../pg/attempts.js";
import type { ClientOf, ConnectionPool } from "../pg/driver.js";
import { ping, poolOf } from "../pg/database.js";
import type { Database, TransactionOf } from "../pg/executor.js";
import type { DatabaseInbox, Inbox } from "../pg/inbox.js";
import { UnsupportedLibraryError } from "../pg/unsupported.js";
import { deadline } from "../runtime/clock.js";
import { ConfigError, type Message } from "./broker.js";
import { bodyOf, bookkeepingTimeoutMs, type RecordStore } from "./bookkeeping.js";
import { inboxFlags } from "./flags.js";
import { type Attempt, crashedMessage, type HandlerCall, type MessageHandler } from "./handler.js";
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
  supervisor.records = markerRecorder(inbox, pool, call);
  const diverted = supervisor.qualified && (await checkReuse(inbox, pool, supervisor.qualified, call));
  if (diverted) return diverted;
  if (!supervisor.mayHaveCrashed()) return attempt(call);
  const { counting } = supervisor;
  if (counting.has(call.event.id)) return { outcome: "IN_PROGRESS" }; // avoids mistaking a running attempt for a crash
  counting.add(call.event.id);
  return counted(inbox, pool, call, attempt).finally(() => counting.delete(call.event.id));
}

/** Returns MISMATCH if the qualified ID has a record, so that the loop switches to it. The check stores nothing. */
async function checkReuse(
  inbox: Inbox,
  pool: ConnectionPool,
  qualified: WarifuEvent,
  call: HandlerCall,
): Promise<Attempt | undefined> {
  const state = { absent: false };
  const limit = deadline(bookkeepingTimeoutMs, call.signal);
  const rollBack = (): never => {
    state.absent = true;
    throw new Error("the event has no record");
  };
  try {
    const { decision } = await inbox.run(pool, qualified, rollBack, { signal: limit.signal });
    supervisorOf(call).reuseCertain = decision === "DUPLICATE";
    return decision === "DUPLICATE" ? { outcome: "MISMATCH" } : undefined;
  } catch (error) {
    return state.absent ? undefined : { outcome: "UNDECIDED", error };
  } finally {
    limit.clear();
  }
}

function markerRecorder(inbox: Inbox, pool: ConnectionPool, { event }: HandlerCall): RecordStore {
  return async (id, body, signal, digests) => {
    const record = { ...event, id, ...(digests && { digests }) };
    const result = await inbox.run(pool, record, () => ({ ...(body && { body }) }), { signal });
    return result.decision === "DUPLICATE" ? bodyOf(id, result.stored) : undefined;
  };
}

/**
 * Detects crashes with the inbox: raises the event's attempt count in the database before the attempt and lowers it
 * afterward, so that only a crash leaves it raised. The count has its own transaction, because a crash rolls back the
 * handler's.
 */
async function counted(inbox: Inbox, pool: ConnectionPool, call: HandlerCall, attempt: MessageHandler["handle"]): Promise<Attempt> {
  const supervisor = supervisorOf(call);
  // Errors are ignored. The attempt itself reports a database failure, and a leftover count expires.
  const add = (delta: number, signal?: AbortSignal): Promise<number> => {
    const limit = deadline(bookkeepingTimeoutMs, signal);
    return addAttempts(inbox, pool, call.event.consumer, call.event.id, delta, limit.signal).catch(() => 0).finally(limit.clear);
  };
  const count = await add(1, call.signal);
  if (count === 0) return attempt(call);
  const result: Attempt = supervisor.admitCount(count - 1) ? await attempt(call) : { outcome: "UNDECIDED", error: crashedMessage };
  const finished = ["FAILED", "GRANTED", "DUPLICATE"].includes(result.outcome) || supervisor.rejected;
  await add(finished ? -count : -1);
  return result;
}

/** Stops the consumer for an unsupported library, and lets it retry after any other error. */
function failStart(cause: unknown): never {
  throw cause instanceof UnsupportedLibraryError ? new ConfigError(cause.message, { cause }) : cause;
}
