/** Runs a handler under a grant, and then completes or releases the grant. */

import type { ClaimOptions, Handler } from "../api/call.js";
import type { Applied, AppliedUnprotected, Completion, Grant, ProtectedGrant, Stored, UnprotectedGrant } from "../api/event.js";
import { loopCallOf } from "../api/progress.js";
import { type PendingCompletions, isConclusive } from "../failure-policy/pending-completions.js";
import type { CallRunner } from "../retry/retry.js";
import type { CompleteResult } from "../retry/lifecycle-calls.js";
import { checkOnRead, forwardAbort } from "../runtime/abort.js";
import { type Scope, abortFailure, deadlineOnly } from "../runtime/call-scope.js";
import { backoff, leaseClock, sleep } from "../runtime/clock.js";
import { keepAlive } from "../runtime/workerd.js";
import { type StepSetting, StepRun, openStepError } from "../steps/run.js";
import { type Try, Failure, notAppliedError } from "../transport/errors.js";
import type { PreparedCompletion } from "../transport/request.js";
import { RejectError, completionFrom, findMark, scopeError } from "./handler-error.js";
import { LeaseRenewer } from "./lease-renewal.js";
import { renewalGroupOf } from "./renewal-group.js";
import { sanitizeCompletion } from "../transport/sanitize-completion.js";

/** The minimum time allowed for a completion, even if its lease has expired. */
const completeTimeoutMs = 10_000;
/**
 * A completion that fails is sent again in rounds, each of which is one call with its usual retries. The backoff
 * between rounds doubles from `roundDelayMs` up to `roundDelayMaxMs`.
 */
const roundDelayMs = 2000;
const roundDelayMaxMs = 8000;

/**
 * Returns the delay before the next round of a completion, or undefined if the lease would expire first. The backoff
 * shrinks as the remaining lease (`leftMs`) does, so that a round starts shortly before expiry. `jitter` is in [0,1).
 */
export function nextRoundDelay(round: number, jitter: number, retryAfterMs: number, leftMs: number): number | undefined {
  const bound = Math.max(Math.min(backoff(roundDelayMs, roundDelayMaxMs, round), leftMs / 2), roundDelayMs / 2);
  const delay = Math.max(retryAfterMs, (bound * (1 + jitter)) / 2);
  return delay < leftMs ? delay : undefined;
}

export interface DoContext {
  readonly runner: CallRunner;
  readonly pending: PendingCompletions;
  readonly steps: StepSetting;
  /** Whether the caller has both aborted the call and closed the client. */
  stopping(): boolean;
  complete(scope: Scope, grant: ProtectedGrant, prepared: PreparedCompletion): Promise<Try<CompleteResult>>;
  extend(scope: Scope, grant: ProtectedGrant, leaseMs: number | undefined): Promise<Try<ProtectedGrant>>;
  /** Releases the grant under a separate timeout, and logs a failure. */
  releaseUnused(grant: ProtectedGrant | UnprotectedGrant): Promise<Failure | undefined>;
  completeUnprotected(grant: UnprotectedGrant, prepared: PreparedCompletion): Promise<Try<Stored>>;
  endUnknown(grant: UnprotectedGrant): void;
}

type HandlerOutcome =
  | { readonly effect: "completed"; readonly completion: Completion }
  | { readonly effect: "nothing"; readonly error: unknown }
  | { readonly effect: "unknown"; readonly error: unknown };

/** The effect "nothing" allows for steps that have finished. */
export async function callHandler(handler: Handler, grant: Grant, steps: StepRun): Promise<HandlerOutcome> {
  try {
    const completion = completionFrom(await handler(grant, steps.signal));
    steps.end(true);
    return { effect: "completed", completion };
  } catch (error) {
    const mark = findMark(error);
    steps.end(mark instanceof RejectError);
    if (steps.running) await steps.drain();
    if (mark instanceof RejectError) return { effect: "completed", completion: mark.completion };
    return { effect: mark === undefined || steps.unknown ? "unknown" : "nothing", error };
  }
}

/** Runs the handler while renewing the lease, and stores its completion. */
export async function runGranted(
  context: DoContext,
  scope: Scope,
  grant: ProtectedGrant,
  options: ClaimOptions | undefined,
  handler: Handler,
): Promise<Applied> {
  const { leaseMs, renewUntilMs } = options ?? {};
  const renewer = new LeaseRenewer(context, grant, leaseMs, scope.signal, renewUntilMs, renewalGroupOf(options));
  if (renewer.signal.aborted) {
    // The grant arrived too late to start the handler.
    await renewer.stop();
    await context.releaseUnused(grant);
    throw lateGrantError(scope);
  }
  const steps = new StepRun(grant, renewer.signal, context.steps, renewer);
  const result = await callHandler(handler, grant, steps);
  if (result.effect === "completed") {
    const store = (prepared: PreparedCompletion): Promise<Applied> => completeWithinLease(context, renewer.grant, prepared);
    return renewer.complete(() => storeCompletion(context, grant, result.completion, store));
  }
  await renewer.stop();
  const noEffect = result.effect === "nothing";
  const loop = loopCallOf(options);
  // The loop's save releases the grant, in one write with the schedule.
  if (loop?.gate) loop.failed = { grant, noEffect, steps: steps.reports?.unconfirmed };
  else if (noEffect) await context.releaseUnused(grant);
  const [error, open] = [scopeError(result.error, noEffect), steps.first("OPEN")];
  throw open === undefined ? error : openStepError(open, error);
}

/** Passes a handler's completion to the `store` callback. If it is invalid, stores only its outcome and then throws. */
async function storeCompletion<T>(
  context: DoContext,
  grant: Grant,
  completion: Completion,
  store: (prepared: PreparedCompletion) => Promise<T>,
): Promise<T> {
  const { prepared, failure } = await sanitizeCompletion(completion);
  if (failure === undefined) return store(prepared);
  context.runner.config.logger.warn("warifu: invalid completion; its result is omitted", { consumer: grant.consumer, field: failure.field });
  await store(prepared);
  throw failure.error();
}

/** Returns the error for a grant that arrived after the caller canceled or the lease expired. */
function lateGrantError(scope: Scope): Error {
  if (scope.signal?.aborted === true) return abortFailure(scope, "do", false).error();
  return notAppliedError("do", "UNAVAILABLE", "the grant arrived too late").error();
}

/** Runs the handler without a lease, and journals its outcome. */
export async function runUnprotected(
  context: DoContext,
  scope: Scope,
  grant: UnprotectedGrant,
  handler: Handler,
): Promise<AppliedUnprotected> {
  if (scope.signal?.aborted === true) {
    // The call was canceled or timed out while the run was being journaled. The handler has not started.
    if ((await context.releaseUnused(grant)) !== undefined) context.endUnknown(grant);
    throw abortFailure(scope, "do", false).error();
  }
  const controller = new AbortController(); // forwards the caller's abort only while the handler runs
  const unsubscribe = forwardAbort(scope.signal, controller);
  checkOnRead(controller.signal, () => scope.signal?.aborted);
  const steps = new StepRun(grant, controller.signal, context.steps);
  const result = await keepAlive(callHandler(handler, grant, steps), () => context.endUnknown(grant));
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
  // No record has the finished steps, so the journal must keep their run.
  const unused = result.effect === "nothing" && steps.first("FINISHED") === undefined;
  if (!unused || (await context.releaseUnused(grant)) !== undefined) context.endUnknown(grant);
  throw scopeError(result.error, result.effect === "nothing");
}

/**
 * Sends the completion in rounds until the lease expires, because losing it would repeat the effect or leave the event
 * in doubt. Internal errors, invalid responses and the caller's cancellation do not stop the rounds, unless the caller
 * also closes the client. A completion that is still unconfirmed afterwards is resent in the background.
 */
function completeWithinLease(context: DoContext, grant: ProtectedGrant, prepared: PreparedCompletion): Promise<Applied> {
  const scope = deadlineOnly(Math.max(grant.leaseUntilMs, leaseClock() + completeTimeoutMs));
  context.pending.track(grant, prepared);
  return keepAlive(completeInRounds(context, scope, grant, prepared), () => context.pending.retain(grant, prepared));
}

async function completeInRounds(
  context: DoContext,
  scope: Scope,
  grant: ProtectedGrant,
  prepared: PreparedCompletion,
): Promise<Applied> {
  const round = { n: 0 };
  let unknown = false;
  let result = await context.complete(scope, grant, prepared);
  while (result instanceof Failure && result.indeterminate) {
    unknown ||= !result.notApplied;
    if (!(await awaitRound(context, result, round, grant.leaseUntilMs))) break;
    context.runner.config.logger.warn("warifu: resending a completion", { consumer: grant.consumer, error: result.error() });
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
  if (unknown && result.state === "UNKNOWN") result.notApplied = false; // an earlier round may have been applied
  result.applied = true;
  throw result.error();
}

/**
 * Waits for the next round, and returns false if there is none. After each backoff, a round starts only if the lease is
 * about to expire, another call has succeeded since the failure, or the retry budget allows it.
 */
async function awaitRound(context: DoContext, failed: Failure, round: { n: number }, untilMs: number): Promise<boolean> {
  const { budget } = context.runner;
  const { successes } = budget;
  for (;;) {
    const delay = nextRoundDelay(round.n, Math.random(), failed.retryAfterMs, untilMs - leaseClock());
    if (delay === undefined || context.stopping()) return false;
    await sleep(delay);
    round.n++;
    if (untilMs - leaseClock() <= roundDelayMs / 2 || budget.successes !== successes || budget.spend(failed)) {
      return true;
    }
  }
}
