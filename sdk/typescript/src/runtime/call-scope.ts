/** The cancellation signal and deadline of a call, like a Go context. */

import type { CallOptions } from "../api/call.js";
import type { Op } from "../api/error.js";
import { Failure } from "../transport/errors.js";
import { onAbort } from "./abort.js";
import { deadline, leaseClock } from "./clock.js";

/** The creator of a scope must close it when the call ends. */
export interface Scope {
  /** Aborts when the caller cancels or the deadline passes. */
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

/** Returns the failure of a call whose scope has ended: UNAVAILABLE after a timeout, and otherwise CANCELED. */
export function abortFailure(scope: Scope, op: Op, sent: boolean): Failure {
  const reason: unknown = scope.signal?.reason;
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
