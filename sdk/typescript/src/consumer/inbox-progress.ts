/** Applies the loop's gate to an inbox's attempt, and keeps its crashes and failures in the event's side row. */

import type { Result, WarifuEvent } from "../api/event.js";
import type { Gate, Progress, Save } from "../api/progress.js";
import { begin, failed, type HasSideRows, progressOf, type SideRow, sideRowKey, withdrawn } from "../pg/attempts.js";
import type { ConnectionPool } from "../pg/driver.js";
import type { Inbox } from "../pg/inbox.js";
import { inTime } from "./bookkeeping.js";
import type { Attempt, HandlerCall, MessageHandler } from "./handler.js";
import { stranger } from "./qualified-record.js";
import { type ProgressKeeper, supervisorOf } from "./supervisor.js";

/** Fills the place of an attempt ID in a parked copy's report. An inbox only numbers its attempts. */
const noAttemptId = "00000000-0000-0000-0000-000000000000";

interface Context {
  readonly inbox: Inbox;
  readonly pool: ConnectionPool;
  readonly call: HandlerCall;
  readonly keeper: ProgressKeeper;
  readonly rowOf: (event: Pick<WarifuEvent, "consumer" | "id">) => SideRow;
  readonly attempt: MessageHandler["handle"];
}

export async function withProgress(
  inbox: Inbox & HasSideRows,
  pool: ConnectionPool,
  call: HandlerCall,
  attempt: MessageHandler["handle"],
): Promise<Attempt> {
  const { progress: keeper } = supervisorOf(call);
  const [gate, open] = [keeper?.gate, inbox[sideRowKey]];
  if (keeper === undefined || gate === undefined || open === undefined) return attempt(call);
  const context: Context = { inbox, pool, call, keeper, attempt, rowOf: (event) => open(pool, event) };
  if (!keeper.counted) return runFirst(context);
  const { counting } = keeper;
  if (counting.has(call.event.id)) return { outcome: "IN_PROGRESS" }; // avoids mistaking a running attempt for a crash
  counting.add(call.event.id);
  return runCounted(context, gate).finally(() => counting.delete(call.event.id));
}

/** A first delivery does not look at the side row, so that a healthy message costs one transaction. */
async function runFirst(context: Context): Promise<Attempt> {
  const result = await context.attempt(context.call);
  if (result.outcome !== "FAILED") return result;
  const found = await join(context).catch(() => undefined); // after an error, the delivery counts alone
  if (found) await noteFailure(context, found);
  return result;
}

/** Numbers an attempt that has failed without being counted, so that it can be reported. */
async function join({ rowOf, call }: Context): Promise<Progress | undefined> {
  let found: Progress | undefined;
  await inTime(undefined, (signal) => rowOf(call.event).update((stored) => {
    const row = { ...stored, attempt: stored.attempt + 1 };
    found = progressOf(row, Date.now());
    return row;
  }, signal));
  return found;
}

/**
 * Counts the attempt as a crash before it starts, and takes that back afterwards. The count needs its own transaction, because
 * a crash rolls back the handler's.
 */
async function runCounted(context: Context, gate: Gate): Promise<Attempt> {
  const { call, attempt, rowOf } = context;
  let begun: ReturnType<typeof begin> | undefined;
  try {
    await context.keeper.resendReport(saveOf(context));
    await inTime(call.signal, (signal) => rowOf(call.event).update((stored) => {
      begun = begin(stored, gate, Date.now());
      return begun.row;
    }, signal));
  } catch (error) {
    if (gate.failClosed) return { outcome: "UNDECIDED", error };
    begun = undefined;
  }
  if (begun === undefined) return attempt(call); // it reports the error if the database is down
  if (begun.row === undefined) return confirmDeferral(context, begun.found);
  const result = await attempt(call);
  if (result.outcome === "FAILED") await noteFailure(context, begun.found);
  else await endCount(rowOf(call.event), result).catch(() => undefined); // after an error, the row expires with the retention
  return result;
}

function endCount(row: SideRow, { outcome }: Attempt): Promise<void> {
  const accepted = outcome === "GRANTED" || outcome === "DUPLICATE";
  return inTime(undefined, (signal) => (accepted ? row.delete(signal) : row.update(withdrawn, signal)));
}

/**
 * Asks the event's own record. The side row knows neither of a first delivery that has completed the event, nor whether an
 * attempt on another worker is still running.
 */
function confirmDeferral({ inbox, pool, call, keeper }: Context, found: Progress): Promise<Attempt> {
  return inTime(call.signal, async (signal) => {
    try {
      const decision = await lookUp(inbox, pool, call.event, signal);
      if (decision === undefined) keeper.noteDeferral(found);
      return { outcome: decision ?? "IN_PROGRESS" };
    } catch (error) {
      return signal.aborted ? { outcome: "IN_PROGRESS" } : { outcome: "UNDECIDED", error };
    }
  });
}

function noteFailure(context: Context, found: Progress): Promise<void> {
  const [{ consumer, id }, { attempt }] = [context.call.event, found];
  const grant = { ...stranger, consumer, eventId: id, attemptId: noAttemptId, fence: BigInt(attempt), attempt };
  return context.keeper.noteFailure(saveOf(context), grant, found, true);
}

function saveOf({ rowOf }: Context): Save {
  return ({ consumer, eventId: id, fence }, failure, stop) =>
    inTime(stop, (signal) => rowOf({ consumer, id }).update((row) => failed(row, Number(fence), failure, Date.now()), signal));
}

/** Returns the event's decision, or undefined if it has no record. It stores nothing, and waits for a running attempt. */
export async function lookUp(inbox: Inbox, pool: ConnectionPool, event: WarifuEvent, signal: AbortSignal): Promise<Result["decision"] | undefined> {
  const state = { absent: false };
  const rollBack = (): never => {
    state.absent = true;
    throw new Error("the event has no record");
  };
  try {
    return (await inbox.run(pool, event, rollBack, { signal })).decision;
  } catch (error) {
    if (!state.absent) throw error;
    return undefined;
  }
}
