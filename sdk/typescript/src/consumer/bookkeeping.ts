/**
 * What workers know about a source or a position has no event whose record could keep it. They share it through bookkeeping
 * events, which have no effect.
 */

import type { Doer, Handler } from "../api/call.js";
import { WarifuError } from "../api/error.js";
import type { Completion, Result, Stored, WarifuEvent } from "../api/event.js";
import { retryable } from "../do/handler-error.js";
import { deadline } from "../runtime/clock.js";

export const bookkeepingTimeoutMs = 5000;

/** Stores a bookkeeping event in Warifu or an inbox. Returns the completion that an earlier call has stored, if any. */
export type RecordStore = (event: WarifuEvent, completion: Completion, signal: AbortSignal) => Promise<Stored | undefined>;

class RefusedError extends Error {
  override readonly name = "RefusedError";
}

/** Whether no retry can store the event. */
export function isRefused(error: unknown): boolean {
  return error instanceof RefusedError || (error instanceof WarifuError && error.kind === "INVALID");
}

/** Gives the call a signal that aborts after `bookkeepingTimeoutMs`, or with `stop`. */
export async function inTime<T>(stop: AbortSignal | undefined, call: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const limit = deadline(bookkeepingTimeoutMs, stop);
  try {
    return await call(limit.signal);
  } finally {
    limit.clear();
  }
}

export function recordsOf(client: Doer): RecordStore {
  return async (event, completion, signal) => {
    const complete: Handler = ({ unprotected }) => {
      if (unprotected) throw retryable("the store is unavailable"); // an operator would get a finding about it
      return completion;
    };
    const result = await tryEventTimes(event, (tried) => client.do(tried, complete, { signal }));
    if (result.decision === "DUPLICATE") return result.stored;
    if (result.decision === "IN_PROGRESS") throw new Error("another worker has claimed the bookkeeping event");
    if (result.decision !== "GRANTED") throw new RefusedError(`the bookkeeping event is ${result.decision}`);
    return undefined;
  };
}

/**
 * Calls `claim` until the server accepts the time of a bookkeeping event. The time is normally that of its real event. But a
 * real event that stays unfinished can outlast the retention. The worker's clock is the last resort, for a consumer that
 * requires a time.
 */
async function tryEventTimes(event: WarifuEvent, claim: (dated: WarifuEvent) => Promise<Result>): Promise<Result> {
  const first = await claim(event);
  if (first.decision !== "TOO_OLD") return first;
  const undated = { ...event };
  delete undated.time;
  return claim(undated).catch((error: unknown) => {
    if (!(error instanceof WarifuError) || (error.kind !== "INVALID" && error.reason !== "RESTORED")) throw error;
    return claim({ ...event, time: new Date() });
  });
}
