/** Applies the loop's gates to an inbox's calls, and keeps their crashes and failures in the events' side rows. */

import type { Gate, Progress, Save } from "../api/progress.js";
import { type Attempts, begin, failed, progressOf, withdrawn } from "../pg/attempts.js";
import { inTime } from "./bookkeeping.js";
import { keyOf } from "./finished-runs.js";
import type { InboxAccess, InboxCall } from "./inbox-call.js";
import { stranger } from "./qualified-record.js";
import { notRun, type ProgressKeeper } from "./supervisor.js";

/** Fills the place of an attempt ID in a parked copy's report. An inbox only numbers its attempts. */
const noAttemptId = "00000000-0000-0000-0000-000000000000";

type RowsOf = NonNullable<InboxAccess["sideRows"]>;

/** A call that the loop has made with a gate. */
interface Gated {
  readonly each: InboxCall;
  readonly keeper: ProgressKeeper;
  readonly gate: Gate;
  readonly key: string;
}

/**
 * Counts the calls as crashes before `apply`, and takes that back afterwards. The count needs its own transaction, because a
 * crash rolls back the handler's. A first delivery is not counted, so that a healthy message costs one transaction.
 */
export async function withProgress(
  access: InboxAccess,
  calls: readonly InboxCall[],
  stop: AbortSignal,
  apply: () => Promise<void>,
): Promise<void> {
  const { sideRows } = access;
  if (sideRows === undefined) return apply();
  const gated = calls.flatMap((each): Gated[] => {
    const { progress: keeper } = each.supervisor;
    const gate = keeper?.gate;
    return keeper && gate ? [{ each, keeper, gate, key: keyOf(each.call.event) }] : [];
  });
  const toCount = gated.filter(({ keeper }) => keeper.counted);
  const reserved = reserve(toCount);
  try {
    await count(sideRows, [...reserved.values()], stop);
    // A later copy of an event runs under the count of the first.
    for (const { each, key } of toCount) if (reserved.get(key)?.each.result !== undefined) each.result ??= notRun;
    await apply();
    await reportFailures(sideRows, gated.filter(hasFailed));
    await endCounts(sideRows, gated.filter((call) => call.each.sideRow?.state === "counted" && !hasFailed(call)));
    await confirmDeferrals(access, gated, stop);
  } finally {
    for (const { keeper, key } of reserved.values()) keeper.counting.delete(key);
  }
}

/** A follower's failure is not reported, because it runs again in its turn. */
function hasFailed({ each }: Gated): boolean {
  return each.result?.outcome === "FAILED" && each.supervisor.ahead !== true;
}

/** Returns each event's first call. An event that this worker is running is held back, or its count would look like a crash. */
function reserve(calls: readonly Gated[]): Map<string, Gated> {
  const reserved = new Map<string, Gated>();
  for (const call of calls) {
    const { each, keeper: { counting }, key } = call;
    if (!counting.has(key)) reserved.set(key, call);
    else if (!reserved.has(key)) each.result = notRun;
    counting.add(key);
  }
  return reserved;
}

async function count(rowsOf: RowsOf, calls: readonly Gated[], stop: AbortSignal): Promise<void> {
  // Without a count, a call that may fail open still runs. The inbox reports the error if the database is down.
  const fail = ({ each, gate }: Gated, error: unknown): [] => {
    if (gate.failClosed) each.result = { outcome: "UNDECIDED", error };
    return [];
  };
  const resend = async (call: Gated): Promise<Gated[]> => {
    await call.keeper.resendReport(saveOf(rowsOf));
    return [call];
  };
  const reported = (await Promise.all(calls.map((call) => resend(call).catch((error: unknown) => fail(call, error))))).flat();
  try {
    const begun = await update(rowsOf, reported, stop, (stored, { gate }) => begin(stored, gate, Date.now()));
    for (const [{ each }, { found, row }] of begun) {
      each.sideRow = { state: row ? "counted" : "deferred", found };
      if (row === undefined) each.result = notRun;
    }
  } catch (error) {
    for (const call of reported) fail(call, error);
  }
}

async function reportFailures(rowsOf: RowsOf, calls: readonly Gated[]): Promise<void> {
  const uncounted = calls.filter(({ each }) => each.sideRow === undefined);
  // After an error, each delivery counts alone.
  const joined = await update(rowsOf, uncounted, undefined, join).catch(() => undefined);
  await Promise.all(calls.map(async (call) => {
    const found = (call.each.sideRow ?? joined?.get(call))?.found;
    if (found === undefined) return;
    const [{ consumer, id }, { attempt }] = [call.each.call.event, found];
    const grant = { ...stranger, consumer, eventId: id, attemptId: noAttemptId, fence: BigInt(attempt), attempt };
    await call.keeper.noteFailure(saveOf(rowsOf), grant, found, true);
  }));
}

/** Numbers an attempt that has failed without being counted, so that it can be reported. */
function join(stored: Attempts): { found: Progress; row: Attempts } {
  const row = { ...stored, attempt: stored.attempt + 1 };
  return { found: progressOf(row, Date.now()), row };
}

/** After an error, a row expires with the retention. */
async function endCounts(rowsOf: RowsOf, calls: readonly Gated[]): Promise<void> {
  const isAccepted = ({ each: { result } }: Gated): boolean => result?.outcome === "GRANTED" || result?.outcome === "DUPLICATE";
  const accepted = calls.filter(isAccepted).map(({ each }) => each.call.event);
  if (accepted.length > 0) await inTime(undefined, (signal) => rowsOf(accepted).delete(signal)).catch(() => undefined);
  const others = calls.filter((call) => !isAccepted(call));
  await update(rowsOf, others, undefined, (stored) => ({ row: withdrawn(stored) })).catch(() => undefined);
}

/**
 * Asks the events' own records. A side row knows neither of a first delivery that has completed the event, nor whether an
 * attempt on another worker is still running.
 */
async function confirmDeferrals(access: InboxAccess, calls: readonly Gated[], stop: AbortSignal): Promise<void> {
  const deferred = calls.flatMap(({ each, keeper }) =>
    (each.sideRow?.state === "deferred" && each.supervisor.ahead !== true ? [{ each, keeper, found: each.sideRow.found }] : []));
  if (deferred.length === 0) return;
  await inTime(stop, async (signal) => {
    const answers = await access.lookUp(deferred.map(({ each }) => each.call.event), signal);
    for (const [i, { each, keeper, found }] of deferred.entries()) {
      const answer = answers[i];
      if (answer === undefined) keeper.noteDeferral(found);
      else if (answer.outcome !== "UNDECIDED" || !signal.aborted) each.result = answer;
      else each.supervisor.retryAlone = true; // one running attempt must not hold up the lookups of the others
    }
  });
}

/** Changes the rows of the calls in one transaction, and returns what `change` has returned for each. */
async function update<R extends { readonly row?: Attempts | undefined }>(
  rowsOf: RowsOf,
  calls: readonly Gated[],
  stop: AbortSignal | undefined,
  change: (stored: Attempts, call: Gated) => R,
): Promise<Map<Gated, R>> {
  const changes = new Map<Gated, R>();
  if (calls.length === 0) return changes;
  await inTime(stop, (signal) => rowsOf(calls.map(({ each }) => each.call.event)).update((stored, index) => {
    const call = calls[index];
    return call && changes.set(call, change(stored, call)).get(call)?.row;
  }, signal));
  return changes;
}

function saveOf(rowsOf: RowsOf): Save {
  return ({ consumer, eventId: id, fence }, failure, stop) =>
    inTime(stop, (signal) => rowsOf([{ consumer, id }]).update((row) => failed(row, Number(fence), failure, Date.now()), signal));
}
