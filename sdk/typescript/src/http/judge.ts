/** What a response means for its key, and what a handler may say of it. */

import type { Grant, WarifuEvent } from "../event.js";

/**
 * What becomes of a key whose handler answered 5xx.
 *
 * - LEAVE: nobody knows how far the handler came, so the key is left as it is: until its
 *   lease is over the next tries see 409, and then the consumer's policy decides (run
 *   again, or in doubt).
 * - RELEASE: a handler that answers 5xx has done nothing, and the next try runs at once.
 *   Only for handlers of which that is true, such as those over a transaction that is
 *   rolled back.
 * - REPLAY: 5xx are stored and replayed like any response, for as long as the key is
 *   remembered, as Stripe's first API does.
 */
export type ServerErrors = "LEAVE" | "RELEASE" | "REPLAY";

/** Nobody knows; nothing happened; it happened; it is refused for good. The last two are replayed. */
export type Judgement = "LEFT" | "RELEASED" | "STORED" | "REJECTED";

/** The settings that say what a status means. */
export interface StatusRules {
  readonly serverErrors: ServerErrors;
  readonly finalStatuses: readonly number[];
  readonly retryStatuses: readonly number[];
}

/** These depend on the caller or the moment, not on the request. */
const transientStatuses: ReadonlySet<number> = new Set([401, 403, 408, 409, 425, 429]);

/** Decides by the status alone. */
export function judge(status: number, { serverErrors, finalStatuses, retryStatuses }: StatusRules): Judgement {
  const final = finalStatuses.includes(status);
  if (!final && (transientStatuses.has(status) || retryStatuses.includes(status))) return "RELEASED";
  if (status < 400) return "STORED";
  if (status < 500 || final) return "REJECTED";
  return serverErrors === "REPLAY" ? "REJECTED" : serverErrors === "RELEASE" ? "RELEASED" : "LEFT";
}

/** One run under a key, as its handler may speak of it. */
export class Run {
  released = false;
  failed: { readonly error: unknown } | undefined;
  /** The run of another middleware around this one. */
  outer: Run | undefined;

  constructor(
    readonly grant: Grant,
    readonly signal: AbortSignal,
  ) {}

  judge(status: number, rules: StatusRules): Judgement {
    if (this.released) return "RELEASED";
    return this.failed === undefined ? judge(status, rules) : "LEFT";
  }
}

const runs = new WeakMap<object, Run>();

/** Lets the handler of these objects speak of its run. */
export function runsUnder(run: Run, ...requests: readonly object[]): void {
  run.outer = requests.map((request) => runs.get(request)).find((outer) => outer !== undefined);
  for (const request of requests) runs.set(request, run);
}

/** The run that a request is in. */
export function runOf(request: object): Run | undefined {
  return runs.get(request);
}

/** Whether the request already runs under this event, so that claiming it again would conflict. */
export function holds(request: object, event: WarifuEvent): boolean {
  for (let run = runs.get(request); run !== undefined; run = run.outer) {
    if (run.grant.consumer === event.consumer && run.grant.eventId === event.id) return true;
  }
  return false;
}

/**
 * Gives the key of the request back: the handler says that nothing has happened, whatever
 * it answers, and the next try runs. For input that was found invalid before anything
 * began, which is not to be remembered, and for 5xx of which the handler knows better
 * than the policy. False when the request runs under no key.
 */
export function release(request: object): boolean {
  const run = runs.get(request);
  if (run !== undefined) run.released = true;
  return run !== undefined;
}

/**
 * Tells why the handler of the request failed, beside what it answers: nobody knows what
 * happened, and the response is not stored, whatever its status. False when the request
 * runs under no key.
 */
export function fail(request: object, error: unknown): boolean {
  const run = runs.get(request);
  if (run !== undefined) run.failed = { error };
  return run !== undefined;
}

/** The grant under which the request runs, with its fence; undefined when it runs under no key. */
export function grantOf(request: object): Grant | undefined {
  return runs.get(request)?.grant;
}

/**
 * Aborted when the lease under which the request runs is lost: its handler must then
 * change nothing more. Undefined when the request runs under no key.
 */
export function signalOf(request: object): AbortSignal | undefined {
  return runs.get(request)?.signal;
}
