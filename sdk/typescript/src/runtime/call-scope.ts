/** The cancellation signal and deadline of a call, like a Go context. */

import type { CallOptions } from "../api/call.js";
import type { Op } from "../api/error.js";
import { Failure } from "../transport/errors.js";
import { onAbort } from "./abort.js";
import { after, deadline, leaseClock, timeoutReason } from "./clock.js";

/** The creator of a scope must close it when the call ends. */
export interface Scope {
  /** Aborts when the caller cancels or the deadline passes. Only `deadlineOnly` gives a deadline without a signal. */
  readonly signal: AbortSignal | undefined;
  /** When the call times out, in milliseconds on the `leaseClock()` timeline, or Infinity if it has no timeout. */
  readonly deadline: number;
  close(): void;
}

/** A scope that never ends. */
export const unbounded: Scope = { signal: undefined, deadline: Infinity, close: () => undefined };

export function scopeOf(options: CallOptions | undefined): Scope {
  const { signal, timeoutMs } = options ?? {};
  if (timeoutMs === undefined) return signal === undefined ? unbounded : { ...unbounded, signal };
  const timeout = deadline(timeoutMs, signal);
  return { signal: timeout.signal, deadline: leaseClock() + timeoutMs, close: timeout.clear };
}

/** Returns a scope for a batched call that nobody can cancel. It has no signal, because one is slow to create on Node. */
export function deadlineOnly(deadlineMs: number): Scope {
  return { ...unbounded, deadline: deadlineMs };
}

/** Calls `callback` when the caller cancels or the deadline passes. Returns a function that unsubscribes. */
export function onScopeEnd({ signal, deadline: deadlineMs }: Scope, callback: () => void): () => void {
  return signal === undefined ? after(Math.ceil(deadlineMs - leaseClock()), callback) : onAbort(signal, callback);
}

/** Returns the failure of a call whose scope has ended: UNAVAILABLE after a timeout, and otherwise CANCELED. */
export function abortFailure(scope: Scope, op: Op, sent: boolean): Failure {
  const reason: unknown = scope.signal === undefined && scope.deadline !== Infinity ? timeoutReason() : scope.signal?.reason;
  const timedOut = reason instanceof Error && reason.name === "TimeoutError";
  const failure = new Failure(op, timedOut ? "UNAVAILABLE" : "CANCELED");
  failure.cause = reason;
  failure.notApplied = !sent;
  return failure;
}

/** Waits for `work`. Returns false if the signal aborts first. */
export function waitUnlessAborted(work: Promise<unknown>, signal: AbortSignal | undefined): Promise<boolean> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) resolve(false);
    void work.then(() => resolve(true), reject).finally(onAbort(signal, () => resolve(false)));
  });
}

/** Waits for `work`, but for at most `ms`, and only until the signal aborts. */
export async function waitAtMost(work: Promise<unknown>, ms: number, signal?: AbortSignal): Promise<void> {
  const limit = deadline(ms, signal);
  await waitUnlessAborted(work, limit.signal);
  limit.clear();
}
