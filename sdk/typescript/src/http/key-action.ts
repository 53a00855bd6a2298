/** Decides what happens to an idempotency key after the HTTP handler has responded, and lets the handler override that. */

import { sharedMap } from "../runtime/dual-package.js";
import type { Grant, WarifuEvent } from "../api/event.js";

/**
 * What happens to a key when its handler responds with 5xx.
 *
 * - LEAVE treats the outcome as unknown. Retries get 409 until the lease expires. The
 *   consumer's policy then runs the request again or puts it in doubt.
 * - RELEASE releases the key, so the next retry runs the handler. Use it only if a handler
 *   that responds with 5xx has had no effect, for example because its transaction was rolled back.
 * - REPLAY stores the response and replays it until the record expires, as Stripe's v1 API does.
 */
export type ServerErrors = "LEAVE" | "RELEASE" | "REPLAY";

/**
 * What happens to the key's claim once the response is known.
 *
 * - LEFT: the outcome is unknown, so the lease is left to expire.
 * - RELEASED: the handler had no effect, so a retry may run.
 * - STORED, REJECTED: the response is stored for replay, as a success or as a permanent failure.
 */
export type KeyAction = "LEFT" | "RELEASED" | "STORED" | "REJECTED";

export interface StatusRules {
  readonly serverErrors: ServerErrors;
  readonly finalStatuses: readonly number[];
  readonly retryStatuses: readonly number[];
}

/** These statuses release the key by default, because the same request may succeed later or, after a redirect, elsewhere. */
const transientStatuses: ReadonlySet<number> = new Set([307, 308, 401, 403, 408, 409, 425, 429]);

export function keyAction(status: number, { serverErrors, finalStatuses, retryStatuses }: StatusRules): KeyAction {
  const final = finalStatuses.includes(status);
  if (!final && (transientStatuses.has(status) || retryStatuses.includes(status))) return "RELEASED";
  if (status < 400) return "STORED";
  if (status < 500 || final) return "REJECTED";
  return serverErrors === "REPLAY" ? "REJECTED" : serverErrors === "RELEASE" ? "RELEASED" : "LEFT";
}

/** The state of one execution ("run") of a handler, through which it reads its grant and reports its outcome. */
export class RunState {
  released = false;
  failed: { readonly error: unknown } | undefined;
  /** The response comes from a helper whose 307 or 308 does not mean that the handler had no effect. */
  helperRedirect = false;
  /** The state of an enclosing middleware. */
  outer: RunState | undefined;

  constructor(
    readonly grant: Grant,
    readonly signal: AbortSignal,
  ) {}

  keyAction(status: number, rules: StatusRules): KeyAction {
    if (this.released) return "RELEASED";
    if (this.failed !== undefined) return "LEFT";
    const mayFollowEffect = this.helperRedirect && (status === 307 || status === 308);
    return mayFollowEffect && !rules.retryStatuses.includes(status) ? "STORED" : keyAction(status, rules);
  }
}

const runs = sharedMap<RunState>("runs");

/** Associates a run with the request objects that its handler may pass to `release`, `fail` or `grantOf`. */
export function attachRun(run: RunState, ...requests: readonly object[]): void {
  run.outer = requests.map((request) => runs.get(request)).find((outer) => outer !== undefined);
  for (const request of requests) runs.set(request, run);
}

export function runOf(request: object): RunState | undefined {
  return runs.get(request);
}

/** Whether an outer middleware has claimed this event for the request, so that a second claim would conflict. */
export function alreadyClaimed(request: object, event: WarifuEvent): boolean {
  for (let run = runs.get(request); run !== undefined; run = run.outer) {
    if (run.grant.consumer === event.consumer && run.grant.eventId === event.id) return true;
  }
  return false;
}

/**
 * Reports that the handler had no effect. The key is released whatever the response's status,
 * and the next retry runs the handler. Use it for a validation error that should not be
 * replayed, or for a 5xx that is known to be safe to retry. Returns false if the request has
 * no idempotency key.
 */
export function release(request: object): boolean {
  const run = runs.get(request);
  if (run !== undefined) run.released = true;
  return run !== undefined;
}

/**
 * Reports that the handler failed and that the outcome is unknown. The response is not stored,
 * whatever its status. Returns false if the request has no idempotency key.
 */
export function fail(request: object, error: unknown): boolean {
  const run = runs.get(request);
  if (run !== undefined) run.failed = { error };
  return run !== undefined;
}

/**
 * Returns the request's grant, or undefined if the request has no idempotency key. It includes the fencing token, and
 * `step` accepts it unless the backend is transactional.
 */
export function grantOf(request: object): Grant | undefined {
  return runs.get(request)?.grant;
}

/**
 * Returns a signal that aborts when the request's lease is lost. The handler must then stop
 * making changes. Returns undefined if the request has no idempotency key.
 *
 * Call its `throwIfAborted()` before each side effect, which also detects a blocked event loop. Do not pass the signal
 * to a call that takes effect even if you hang up, such as a charge. Give that call its own timeout, wait for it and
 * respond.
 */
export function signalOf(request: object): AbortSignal | undefined {
  return runs.get(request)?.signal;
}
