/**
 * The calls of a claim's lifecycle: claim, extend, complete, release and save. Each call goes to the server, or to
 * the journal if the client is failing open. It also updates the local state that decides claims during an outage.
 */

import type { ClaimOptions } from "../api/call.js";
import type { Claim, Grant, ProtectedGrant, Stored, UnprotectedGrant, WarifuEvent } from "../api/event.js";
import type { FailedRun } from "../api/progress.js";
import { AbandonedAttempts } from "../failure-policy/abandoned-attempts.js";
import type { Abandoner } from "../failure-policy/abandoner.js";
import { FailureHandler } from "../failure-policy/failure-policy.js";
import { PendingCompletions, isConclusive } from "../failure-policy/pending-completions.js";
import type { PolicyCache } from "../failure-policy/policy-cache.js";
import type { CallRunner } from "../retry/retry.js";
import { ClaimCalls } from "../retry/claim-calls.js";
import { type CompleteResult, LifecycleCalls, checkGrant } from "../retry/lifecycle-calls.js";
import { type Scope, scopeOf, waitAtMost } from "../runtime/call-scope.js";
import { leaseClock } from "../runtime/clock.js";
import { PendingSteps } from "../steps/pending.js";
import { spanOf, withSpan, withTrace } from "../tracing/tracing.js";
import { type Try, Failure } from "../transport/errors.js";
import { type Attempt, type PreparedCompletion, checkClaim, copyEvent } from "../transport/request.js";
import { claimWithRecovery } from "./recovery.js";

export const releaseTimeoutMs = 5000;

/** The time that `close` allows for abandoned attempts if earlier steps have used up its timeout. */
const abandonCloseMinMs = 1000;

export class ClaimLifecycle {
  readonly calls: LifecycleCalls;
  readonly pending: PendingCompletions;
  readonly steps: PendingSteps;
  readonly failures: FailureHandler;
  readonly #abandoned: AbandonedAttempts;
  readonly #abandoner: Abandoner;
  readonly #runner: CallRunner;
  readonly #policies: PolicyCache;

  constructor(runner: CallRunner, policies: PolicyCache) {
    this.#runner = runner;
    this.#policies = policies;
    this.calls = new LifecycleCalls(runner);
    this.steps = new PendingSteps(runner, this.calls);
    const claimCalls = new ClaimCalls(runner, (grant, generatedId) => this.releaseUnused(grant, null, generatedId));
    this.#abandoner = claimCalls.abandoner;
    this.pending = new PendingCompletions(runner, (scope, grant, prepared) => this.complete(scope, grant, prepared));
    this.#abandoned = new AbandonedAttempts(runner, claimCalls.abandoner, (scope, grant, failed) =>
      failed ? this.#save(scope, grant, failed) : this.release(scope, grant));
    this.failures = new FailureHandler(runner, policies, claimCalls, this.pending);
  }

  /**
   * Validates and sends a claim. It also deals with this client's unfinished calls for the same event: an abandoned
   * attempt that may still hold the lease, or a completion or steps that the server has not confirmed. During an outage, the
   * consumer's policy decides the claim.
   */
  claim(scope: Scope, event: WarifuEvent, attempt: Attempt, record: PreparedCompletion | undefined): Promise<Try<Claim>> {
    const failure = checkClaim(event, attempt);
    if (failure !== undefined) return Promise.resolve(failure);
    const snapshot = copyEvent(event);
    return this.#runner.traced(scope, "claim", snapshot.consumer, (inner) => {
      const traced = withTrace(attempt, spanOf(inner));
      const send = (first: Attempt): Promise<Try<Claim>> =>
        this.#abandoned.claim(inner, snapshot, first, (next) => this.#claimWithPending(inner, snapshot, next, record));
      if (!this.steps.has(snapshot.consumer, snapshot.id)) return send(traced);
      return this.#deliverStepsBeforeClaim(inner, snapshot).then((unsent) => unsent ?? send({ ...traced, failClosed: true }));
    });
  }

  async #deliverStepsBeforeClaim(scope: Scope, { consumer, id }: WarifuEvent): Promise<Failure | undefined> {
    const failure = this.#runner.checkBreaker() ?? (await this.steps.deliver(scope, consumer, id));
    return failure && Object.assign(failure, { op: "claim", notApplied: true, onUnavailable: "FAIL_CLOSED" });
  }

  claimOrRecover(scope: Scope, event: WarifuEvent, attempt: Attempt, options?: ClaimOptions): Promise<Try<Claim>> {
    const recovers = options?.recovery !== undefined || options?.stepRecovery !== undefined;
    if (!recovers) return this.claim(scope, event, attempt, undefined);
    const context = { policies: this.#policies, claim: this.claim.bind(this) };
    return claimWithRecovery(context, scope, event, attempt, options);
  }

  #claimWithPending(
    scope: Scope,
    event: WarifuEvent,
    attempt: Attempt,
    record: PreparedCompletion | undefined,
  ): Promise<Try<Claim>> {
    return this.pending.claim(scope, event, (failClosed) =>
      this.failures.decide(scope, event, failClosed ? { ...attempt, failClosed } : attempt, record),
    );
  }

  async complete(scope: Scope, grant: ProtectedGrant, prepared: Try<PreparedCompletion>): Promise<Try<CompleteResult>> {
    const complete = (inner: Scope): Promise<Try<CompleteResult>> => this.calls.complete(inner, grant, prepared);
    const result = await this.#runner.traced(scope, "complete", grant.consumer, complete);
    if (!(result instanceof Failure)) this.failures.local.ended(grant, result.stored);
    else if (result.kind === "STALE" || result.kind === "RESULT_CONFLICT") this.failures.local.ended(grant, undefined);
    return result;
  }

  completeUnprotected(scope: Scope, grant: UnprotectedGrant, prepared: Try<PreparedCompletion>): Promise<Try<Stored>> {
    return this.#runner.traced(scope, "complete", grant.consumer, () => this.failures.complete(grant, prepared));
  }

  async extend(scope: Scope, grant: ProtectedGrant, leaseMs: number | undefined): Promise<Try<ProtectedGrant>> {
    const extended = await this.calls.extend(scope, grant, leaseMs);
    if (!(extended instanceof Failure)) this.failures.local.extended(extended);
    return extended;
  }

  async release(scope: Scope, grant: Grant): Promise<Failure | undefined> {
    if (grant.unprotected) {
      const failure = checkGrant("release", grant) ?? (await this.failures.release(grant));
      if (failure === undefined) this.#abandoner.released(grant);
      return failure;
    }
    const unsaved = await this.steps.flush(scope, grant);
    if (unsaved !== undefined && unsaved.kind !== "STALE") return unsaved; // the next grant would run the step again
    // Runs that reuse an attempt ID share a grant, so the queue can have the steps of another run.
    const failure = (await this.steps.deliver(scope, grant.consumer, grant.eventId)) ?? (await this.calls.release(scope, grant));
    this.#noteRelease(grant, failure);
    return failure;
  }

  async #save(scope: Scope, grant: ProtectedGrant, failed: FailedRun): Promise<Failure | undefined> {
    const unsaved = await this.steps.flush(scope, grant, failed.steps);
    if (unsaved !== undefined && !isConclusive(unsaved)) return unsaved;
    const release = failed.release && unsaved === undefined; // the next grant would run a refused step again
    const failure = await this.calls.save(scope, grant, { ...failed, release });
    if (failed.release) this.#noteRelease(grant, failure ?? unsaved);
    return failure;
  }

  #noteRelease(grant: ProtectedGrant, failure: Failure | undefined): void {
    if (failure === undefined) this.failures.local.released(grant);
    if (failure === undefined || failure.kind === "STALE") {
      this.failures.local.ended(grant, undefined);
      this.#abandoner.released(grant);
    }
  }

  /** Reports a failure under a gated grant. If the server has not answered, it returns why, and resends in the background. */
  async save(scope: Scope, grant: ProtectedGrant, failed: FailedRun): Promise<Failure | undefined> {
    const failure = await this.#save(scope, grant, failed);
    if (failure === undefined || isConclusive(failure)) return undefined;
    this.#runner.config.logger.warn("warifu: cannot report a failure", { consumer: grant.consumer, error: failure.error() });
    await this.#abandoned.resend(grant, failed);
    return failure;
  }

  /**
   * Releases a grant that had no effect. A failed release is resent only if the client generated the attempt ID. A
   * caller that chose the ID may claim with it again, and a late release would then end a grant that is in use.
   */
  async releaseUnused(grant: Grant, span: ReturnType<typeof spanOf>, generatedId: boolean): Promise<Failure | undefined> {
    const scope = scopeOf({ timeoutMs: releaseTimeoutMs }); // the caller's may have ended
    const failure = await this.release(withSpan(span, scope), grant);
    scope.close();
    if (failure === undefined) return undefined;
    this.#runner.config.logger.warn("warifu: cannot release a grant", { consumer: grant.consumer, error: failure.error() });
    if (generatedId && !grant.unprotected && !isConclusive(failure)) await this.#abandoned.resend(grant);
    return failure;
  }

  /** Sends pending completions, steps, abandoned attempts and releases, and reconciles the journal. See `Client.close`. */
  async close(): Promise<void> {
    this.#runner.closing.abort();
    const { closeTimeoutMs } = this.#runner.config;
    const untilMs = leaseClock() + closeTimeoutMs;
    const [unrecorded, stepsSaved] = await Promise.all([this.pending.close(), this.steps.close()]);
    // Saves that got no answer are still in flight, and each could take a further timeout.
    const idle = (): Promise<void> =>
      stepsSaved ? this.#runner.idle() : waitAtMost(this.#runner.idle(), Math.max(untilMs - leaseClock(), 0));
    await idle(); // a late grant is abandoned in the background
    await this.#abandoner.flush(Math.max(untilMs - leaseClock(), Math.min(closeTimeoutMs, abandonCloseMinMs)));
    await idle(); // an attempt's fallback may queue a release
    await this.#abandoned.close();
    this.#runner.closed.abort();
    const unreconciled = await this.failures.close();
    if (unreconciled && unrecorded) unreconciled.cause = unrecorded;
    const error = unreconciled ?? unrecorded;
    if (error !== undefined) throw error;
  }
}
