/** Runs a handler under a grant, and settles what it returns or throws. */

import { onAbort } from "../runtime/abort.js";
import type { ClaimOptions, Handler } from "../api/call.js";
import { backoff, leaseClock, sleep } from "../runtime/clock.js";
import type { CallRunner } from "../retry/call-runner.js";
import type { Applied, AppliedUnprotected, Completion, Grant, ProtectedGrant, Stored, UnprotectedGrant } from "../api/event.js";
import { Failure, type Try } from "../transport/errors.js";
import { LeaseRenewer } from "./lease-renewal.js";
import type { PreparedCompletion } from "../transport/request.js";
import type { PendingCompletions } from "../failure-policy/pending-completions.js";
import { isConclusive } from "../failure-policy/pending-completions.js";
import type { Scope } from "../runtime/call-scope.js";
import { abortFailure, scopeOf } from "../runtime/call-scope.js";
import { sanitizeCompletion } from "./sanitize-completion.js";
import type { CompleteResult } from "../retry/lifecycle-calls.js";
import { RejectError, scopeError, findMark } from "./handler-error.js";

/** Bounds a completion whose lease is already over. */
const completeTimeoutMs = 10_000;
/**
 * The longest first pause between two rounds of a completion; each further one may be
 * twice as long, up to `pauseMaxMs` and to half of what is left of the lease, so that its
 * end is not missed.
 */
const roundDelayMs = 2000;
const roundDelayMaxMs = 8000;

/**
 * The pause before another round of a completion: a share of its bound, spread in [0,1)
 * and at least half, and what the server asked for; undefined when the lease would be
 * over. It is pure.
 */
export function roundDelay(round: number, jitter: number, retryAfterMs: number, leftMs: number): number | undefined {
  const bound = Math.max(Math.min(backoff(roundDelayMs, roundDelayMaxMs, round), leftMs / 2), roundDelayMs / 2);
  const delay = Math.max(retryAfterMs, (bound * (1 + jitter)) / 2);
  return delay < leftMs ? delay : undefined;
}

/** What running a handler needs of its client. */
export interface DoContext {
  readonly runner: CallRunner;
  readonly pending: PendingCompletions;
  complete(scope: Scope, grant: ProtectedGrant, prepared: PreparedCompletion): Promise<Try<CompleteResult>>;
  extend(scope: Scope, grant: ProtectedGrant, leaseMs: number | undefined): Promise<Try<ProtectedGrant>>;
  /** Within a time of its own; what fails is logged. */
  releaseUnused(grant: ProtectedGrant | UnprotectedGrant): Promise<Failure | undefined>;
  completeUnprotected(grant: UnprotectedGrant, prepared: PreparedCompletion): Promise<Try<Stored>>;
  endUnknown(grant: UnprotectedGrant): void;
}

/** What a handler came to. */
type HandlerOutcome =
  | { readonly effect: "completed"; readonly completion: Completion }
  | { readonly effect: "nothing"; readonly error: unknown }
  | { readonly effect: "unknown"; readonly error: unknown };

async function callHandler(handler: Handler, grant: ProtectedGrant | UnprotectedGrant, signal: AbortSignal): Promise<HandlerOutcome> {
  try {
    return { effect: "completed", completion: (await handler(grant, signal)) ?? {} };
  } catch (error) {
    const mark = findMark(error);
    if (mark instanceof RejectError) return { effect: "completed", completion: mark.completion };
    return { effect: mark === undefined ? "unknown" : "nothing", error };
  }
}

/** Has the handler act under the grant. */
export async function runGranted(
  context: DoContext,
  scope: Scope,
  grant: ProtectedGrant,
  options: ClaimOptions | undefined,
  handler: Handler,
): Promise<Applied> {
  const renewal = {
    logger: context.runner.config.logger,
    extend: (g: ProtectedGrant, leaseMs: number | undefined, signal: AbortSignal) =>
      context.extend({ signal, deadline: g.leaseUntilMs, close: () => undefined }, g, leaseMs),
  };
  const renewer = new LeaseRenewer(renewal, grant, options?.leaseMs, scope.signal);
  if (renewer.signal.aborted) {
    // The answer came too late to begin, so nothing has happened.
    await renewer.stop();
    await context.releaseUnused(grant);
    throw lateGrantError(scope);
  }
  const result = await callHandler(handler, grant, renewer.signal);
  await renewer.stop(); // no extension may overtake what follows
  if (result.effect === "completed") return storeCompletion(context, grant, result.completion, (prepared) => completeWithinLease(context, renewer.grant, prepared));
  if (result.effect === "nothing") await context.releaseUnused(grant);
  throw scopeError(result.error, result.effect === "nothing");
}

/** Records a handler's completion with `store`. An invalid one is reported after its outcome is recorded. */
async function storeCompletion<T>(context: DoContext, grant: Grant, completion: Completion, store: (prepared: PreparedCompletion) => Promise<T>): Promise<T> {
  const { prepared, failure } = await sanitizeCompletion(completion);
  if (failure === undefined) return store(prepared);
  context.runner.config.logger.warn("warifu: invalid completion; its result is omitted", { consumer: grant.consumer, field: failure.field });
  await store(prepared);
  throw failure.error();
}

/** The error of a grant that came when its caller had left, or its lease was over. */
function lateGrantError(scope: Scope): Error {
  if (scope.signal?.aborted === true) return abortFailure(scope, "do", false).error();
  const f = new Failure("do", "UNAVAILABLE");
  f.detail = "the lease expired before the grant arrived";
  f.notApplied = true;
  return f.error();
}

/** Has the handler act unprotected, and journals what it came to. */
export async function runUnprotected(
  context: DoContext,
  scope: Scope,
  grant: UnprotectedGrant,
  handler: Handler,
): Promise<AppliedUnprotected> {
  if (scope.signal?.aborted === true) {
    // The journal took too long, and nothing has happened.
    if ((await context.releaseUnused(grant)) !== undefined) context.endUnknown(grant);
    throw abortFailure(scope, "do", false).error();
  }
  const controller = new AbortController(); // what the caller does later is not for a handler that has ended
  const unsubscribe = onAbort(scope.signal, () => {
    controller.abort(scope.signal?.reason);
  });
  const result = await callHandler(handler, grant, controller.signal);
  unsubscribe();
  if (result.effect === "completed") {
    return storeCompletion<AppliedUnprotected>(context, grant, result.completion, async (prepared) => {
      const stored = await context.completeUnprotected(grant, prepared);
      if (!(stored instanceof Failure)) return { decision: "UNPROTECTED", accepted: true, stored };
      context.endUnknown(grant);
      stored.applied = true;
      throw stored.error();
    });
  }
  const releaseFailure = result.effect === "nothing" ? await context.releaseUnused(grant) : undefined;
  if (result.effect === "unknown" || releaseFailure !== undefined) context.endUnknown(grant);
  throw scopeError(result.error, result.effect === "nothing");
}

/**
 * Completes, if need be until the lease is over: after the effect, a completion that is
 * lost costs a second effect or an operator. Only an answer of the server ends it, not its
 * bug and not what a proxy makes up, and not the caller's leaving. Resends within a round
 * are bounded by the retry policy and its budget; rounds follow each other as `awaitRound`
 * has it. After that the completion stays pending.
 */
async function completeWithinLease(context: DoContext, grant: ProtectedGrant, prepared: PreparedCompletion): Promise<Applied> {
  const scope = scopeOf({ timeoutMs: Math.max(grant.leaseUntilMs - leaseClock(), completeTimeoutMs) });
  context.pending.track(grant, prepared);
  try {
    return await completeInRounds(context, scope, grant, prepared);
  } finally {
    scope.close();
  }
}

async function completeInRounds(context: DoContext, scope: Scope, grant: ProtectedGrant, prepared: PreparedCompletion): Promise<Applied> {
  const untilMs = grant.leaseUntilMs;
  const round = { n: 0 };
  let unknown = false;
  let result = await context.complete(scope, grant, prepared);
  while (result instanceof Failure && result.indeterminate) {
    unknown ||= !result.notApplied;
    if (!(await awaitRound(context.runner, scope, result, round, untilMs))) break;
    const fields = { consumer: grant.consumer, error: result.error() };
    context.runner.config.logger.warn("warifu: resending a completion", fields);
    result = await context.complete(scope, grant, prepared);
  }
  if (result instanceof Failure && !isConclusive(result)) {
    await context.pending.retain(grant, prepared);
    unknown = true; // it may still be applied
  } else {
    context.pending.remove(grant);
  }
  if (!(result instanceof Failure)) {
    return { decision: "GRANTED", accepted: true, stored: result.stored, expiresAt: result.expiresAt };
  }
  if (unknown && result.state === "UNKNOWN") result.notApplied = false; // an answer would have told the state
  result.applied = true;
  throw result.error();
}

/**
 * Waits until a completion may be sent in another round: after a pause, and only when the
 * budget pays for it, when something of this client has succeeded since it failed, so that
 * the server is back, or when the lease is about to end. False when there will be none.
 */
async function awaitRound(
  runner: CallRunner,
  scope: Scope,
  failed: Failure,
  round: { n: number },
  untilMs: number,
): Promise<boolean> {
  const { successes } = runner.budget;
  for (;;) {
    const delay = roundDelay(round.n, Math.random(), failed.retryAfterMs, untilMs - leaseClock());
    if (delay === undefined || !(await sleep(delay, scope.signal))) return false;
    round.n++;
    if (untilMs - leaseClock() <= roundDelayMs / 2 || runner.budget.successes !== successes || runner.budget.spend(failed)) return true;
  }
}
