/** What ends a call for its caller: a signal, and the time that it has. */

import { onAbort } from "./abort.js";
import type { CallOptions } from "../api/call.js";
import { deadline, leaseClock } from "./clock.js";
import type { Op } from "../api/error.js";
import { Failure } from "../transport/errors.js";

/** As long as the call lasts; whoever opens one closes it. */
export interface Scope {
  /** Aborted when the caller's signal is, and when the time is over. */
  readonly signal: AbortSignal | undefined;
  /** In milliseconds of `leaseClock()`; Infinity when there is none. */
  readonly deadline: number;
  close(): void;
}

/** The scope of what nobody waits for. */
export const unbounded: Scope = { signal: undefined, deadline: Infinity, close: () => undefined };

/** Opens the scope of a call. */
export function scopeOf(options: CallOptions | undefined): Scope {
  const { signal, timeoutMs } = options ?? {};
  if (timeoutMs === undefined) return signal === undefined ? unbounded : { ...unbounded, signal };
  const timeout = deadline(timeoutMs, signal);
  return { signal: timeout.signal, deadline: leaseClock() + timeoutMs, close: timeout.clear };
}

/**
 * The failure of a caller whose scope ended. Only a deadline leaves the question open; a
 * caller that cancels does not want it answered.
 */
export function abortFailure(scope: Scope, op: Op, sent: boolean): Failure {
  const reason: unknown = scope.signal?.reason;
  const timedOut = reason instanceof Error && reason.name === "TimeoutError";
  const f = new Failure(op, timedOut ? "UNAVAILABLE" : "CANCELED");
  f.cause = reason;
  f.notApplied = !sent;
  return f;
}

/** Waits for `work`; false when the signal was aborted first. */
export async function waitUnlessAborted(work: Promise<void>, signal: AbortSignal | undefined): Promise<boolean> {
  if (signal === undefined) return work.then(() => true);
  if (signal.aborted) return false;
  let unsubscribe = (): void => undefined;
  const aborted = new Promise<false>((resolve) => {
    unsubscribe = onAbort(signal, () => {
      resolve(false);
    });
  });
  const result = await Promise.race([work.then(() => true), aborted]);
  unsubscribe();
  return result;
}

/** Begins work; what it throws at once, as of JavaScript's callers, comes as what it throws later. */
export function promiseTry<T>(work: (scope: Scope) => Promise<T>, scope: Scope): Promise<T> {
  try {
    return work(scope);
  } catch (error) {
    return Promise.reject(error instanceof Error ? error : new Error(String(error)));
  }
}
