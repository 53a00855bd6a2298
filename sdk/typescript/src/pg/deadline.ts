/** Timeouts and cancellation for database calls. */

import { onAbort } from "../runtime/abort.js";
import { sleep } from "../runtime/clock.js";
import { WarifuError } from "../api/error.js";

/** Bounds a COMMIT or ROLLBACK. Both ignore the caller's signal, because an interrupted commit has an unknown outcome. */
export const endTimeoutMs = 10_000;
/** Bounds the wait for a library's connection while abandoned transactions hold part of its pool. */
export const stuckPoolTimeoutMs = 30_000;
/** How long a cancelled handler has to return before it loses its connection. */
export const abandonAfterMs = 250;

/** Throws if the signal has aborted. The error states that nothing was applied, so call this only before COMMIT. */
export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) throw abortError(signal, true);
}

/** The error for an aborted signal. As in the Warifu client, a timeout is UNAVAILABLE and any other abort is CANCELED. */
export function abortError(signal: AbortSignal, notApplied: boolean): WarifuError {
  const cause: unknown = signal.reason;
  const timedOut = cause instanceof Error && cause.name === "TimeoutError";
  return new WarifuError({ op: "inbox", kind: timedOut ? "UNAVAILABLE" : "CANCELED", notApplied, cause });
}

export class DeadlineError extends Error {}

/** Waits up to `ms` for `work`, then throws a `DeadlineError` and ignores the eventual result. */
export async function withTimeout<T>(work: Promise<T>, ms: number, operation: string): Promise<T> {
  const timer = new AbortController();
  const timedOut = sleep(ms, timer.signal).then((slept) => {
    if (slept) throw new DeadlineError(`inbox: ${operation}: no response within ${String(ms)} ms`);
    return work;
  });
  try {
    return await Promise.race([work, timedOut]);
  } finally {
    timer.abort();
    timedOut.catch(() => undefined); // prevents an unhandled rejection
  }
}

/** Waits for `work`. If the signal aborts first, it calls `onAborted` and throws. */
export async function unlessAborted<T>(work: Promise<T>, signal: AbortSignal | undefined, onAborted: () => void): Promise<T> {
  if (signal === undefined) return work;
  let removeListener: (() => void) | undefined;
  const aborted = new Promise<never>((_, reject) => {
    const abort = (): void => {
      onAborted();
      reject(abortError(signal, true));
    };
    if (signal.aborted) abort();
    else removeListener = onAbort(signal, abort);
  });
  work.catch(() => undefined);
  try {
    return await Promise.race([work, aborted]);
  } finally {
    removeListener?.();
  }
}

/** Waits for a handler, but abandons one that ignores the signal. */
export async function supervise<T>(handling: T | Promise<T>, signal?: AbortSignal, onAbandoned?: () => void): Promise<T> {
  if (signal === undefined) return handling;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let startTimer = (): void => undefined;
  const abandoned = new Promise<never>((_, reject) => {
    startTimer = () => {
      timer = setTimeout(() => {
        onAbandoned?.();
        reject(abortError(signal, true));
      }, abandonAfterMs);
    };
  });
  if (signal.aborted) startTimer();
  const removeListener = onAbort(signal, startTimer);
  try {
    return await Promise.race([handling, abandoned]);
  } finally {
    removeListener();
    clearTimeout(timer);
  }
}
