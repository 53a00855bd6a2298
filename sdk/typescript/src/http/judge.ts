/** What a response means for its key, and what a handler may say of it. */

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

/** Nobody knows; nothing happened; it happened; it is refused for good. The last two are replayed. */
export type KeyAction = "LEFT" | "RELEASED" | "STORED" | "REJECTED";

/** The settings that say what a status means. */
export interface StatusRules {
  readonly serverErrors: ServerErrors;
  readonly finalStatuses: readonly number[];
  readonly retryStatuses: readonly number[];
}

/** These depend on the caller or the moment, not on the request. */
const transientStatuses: ReadonlySet<number> = new Set([401, 403, 408, 409, 425, 429]);

/** Decides by the status alone. */
export function keyAction(status: number, { serverErrors, finalStatuses, retryStatuses }: StatusRules): KeyAction {
  const final = finalStatuses.includes(status);
  if (!final && (transientStatuses.has(status) || retryStatuses.includes(status))) return "RELEASED";
  if (status < 400) return "STORED";
  if (status < 500 || final) return "REJECTED";
  return serverErrors === "REPLAY" ? "REJECTED" : serverErrors === "RELEASE" ? "RELEASED" : "LEFT";
}

/** One run under a key, as its handler may speak of it. */
export class RunState {
  released = false;
  failed: { readonly error: unknown } | undefined;
  /** The run of another middleware around this one. */
  outer: RunState | undefined;

  constructor(
    readonly grant: Grant,
    readonly signal: AbortSignal,
  ) {}

  keyAction(status: number, rules: StatusRules): KeyAction {
    if (this.released) return "RELEASED";
    return this.failed === undefined ? keyAction(status, rules) : "LEFT";
  }
}

const runs = sharedMap<RunState>("runs");

/** Lets the handler of these objects speak of its run. */
export function attachRun(run: RunState, ...requests: readonly object[]): void {
  run.outer = requests.map((request) => runs.get(request)).find((outer) => outer !== undefined);
  for (const request of requests) runs.set(request, run);
}

/** The run that a request is in. */
export function runOf(request: object): RunState | undefined {
  return runs.get(request);
}

/** Whether the request already runs under this event, so that claiming it again would conflict. */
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

/** Returns the request's grant, which includes the fencing token, or undefined if the request has no idempotency key. */
export function grantOf(request: object): Grant | undefined {
  return runs.get(request)?.grant;
}

/**
 * Returns a signal that aborts when the request's lease is lost. The handler must then stop
 * making changes. Returns undefined if the request has no idempotency key.
 */
export function signalOf(request: object): AbortSignal | undefined {
  return runs.get(request)?.signal;
}
