/**
 * The public client. A call passes down through these folders:
 *
 * - `batch-call/` runs one handler for many calls of `do`.
 * - `do/` runs the handler, renews its lease and stores its completion.
 * - `steps/` replays and saves the handler's steps.
 * - `claim/` routes each call of a claim to the server or the journal.
 * - `failure-policy/` handles calls that get no decision, with `fail-open/` and `journal/`.
 * - `retry/` resends failed calls within a budget.
 * - `batch/` combines concurrent calls into one request.
 * - `transport/` encodes and sends requests, and validates responses.
 */

import type { BatchHandler, BatchOptions, BatchResult } from "./api/batch.js";
import type { CallOptions, ClaimOptions, Doer, Handler } from "./api/call.js";
import type { Claim, Completion, EventRecord, Grant, ProtectedGrant, Result, WarifuEvent } from "./api/event.js";
import type { Observing } from "./api/observing.js";
import { type ClientOptions, configOf } from "./api/options.js";
import type { Policy } from "./api/policy.js";
import { loopCallOf, type Save } from "./api/progress.js";
import type { UnprotectedStats } from "./api/settlement.js";
import { doBatch } from "./batch-call/do-batch.js";
import { CallGate } from "./claim/call-gate.js";
import { ClaimLifecycle, releaseTimeoutMs } from "./claim/lifecycle.js";
import { type DoContext, runGranted, runUnprotected } from "./do/do.js";
import { Lease, LeaseRenewer } from "./do/lease-renewal.js";
import { PolicyCache } from "./failure-policy/policy-cache.js";
import { CallRunner } from "./retry/retry.js";
import { RetryBudget } from "./retry/retry-budget.js";
import { type Scope, unbounded } from "./runtime/call-scope.js";
import { spanOf, traceHandler, withSpan } from "./tracing/tracing.js";
import { Breaker } from "./transport/breaker.js";
import { checkOutcome, checkTypes } from "./transport/completion-types.js";
import { type Try, Failure, invalid, notAppliedError } from "./transport/errors.js";
import {
  attemptOf, checkClaim, checkMs, checkText, copyEvent, prepareCompletion, sendOmittingLargeResult, withId,
} from "./transport/request.js";
import { progressFound } from "./transport/response.js";
import { sanitizeCompletion } from "./transport/sanitize-completion.js";
import { stepsFound } from "./transport/step-messages.js";
import { type ClientTransport, newTransport } from "./transport/transport.js";

/**
 * Creates a client for one server and one tenant. Share it across the process, because it batches concurrent calls.
 * It sends nothing before the first call, unless its journal has runs to reconcile.
 *
 * Never put an API key in a web page. In a browser, call Warifu through a proxy on your own origin that adds the key,
 * because the server sends no CORS headers.
 *
 * The client shares the rules and limits under "Outages", "Pending completions" and "Abandoned attempts" in the Go
 * package's documentation: `go doc github.com/warifu/warifu/sdk/go`.
 *
 * @throws TypeError that lists every invalid option.
 */
export function createClient(options: ClientOptions = {}): Client {
  return (options.observe?.(options) as Client | undefined) ?? new Client(options); // the type of `observe` cannot name Client
}

/** A Warifu client. Create one with `createClient`. */
export class Client implements Doer, AsyncDisposable {
  /** Set in observe mode. */
  declare readonly observing?: Observing;
  readonly #runner: CallRunner;
  readonly #policies: PolicyCache;
  readonly #claims: ClaimLifecycle;
  readonly #transport: ClientTransport;
  readonly #gate = new CallGate();
  #closing: Promise<void> | undefined;
  /** @internal */
  protected readonly saveFailure: Save = (grant, failed, signal) =>
    this.#gate.call("release", { signal, timeoutMs: releaseTimeoutMs }, (scope) => this.#claims.save(scope, grant, failed));

  /** Use `createClient`. */
  constructor(options: ClientOptions) {
    const config = configOf(options);
    this.#transport = newTransport(config);
    const budget = new RetryBudget(config.delayMaxMs, config.tryTimeoutMs);
    this.#runner = new CallRunner(config, this.#transport.rpc, budget, new Breaker(), this.#transport.pairing);
    this.#policies = new PolicyCache(this.#runner);
    this.#claims = new ClaimLifecycle(this.#runner, this.#policies);
  }

  /**
   * Requests permission for a new attempt to process the event. Every decision is a return value. If the call
   * throws, there is no decision and the caller must not process the event. The caller must complete or release a
   * grant. `do` handles this for you, and `hold` renews the lease.
   *
   * During an outage, if the failure policy is FAIL_OPEN, the client decides locally. It returns DUPLICATE or
   * MISMATCH for an event that it saw completed, IN_PROGRESS for one that it is processing, and otherwise
   * UNPROTECTED. An unprotected grant has no lease or fencing token. Call `complete` after the effect, or `release`
   * if there was none. The client reconciles its journal with the server after the outage.
   *
   * Without `complete`, `release` or `extend`, an unprotected grant expires when its lease would have, but not before
   * the consumer's default lease. The client then journals a run that may have happened. Once that is reconciled, the
   * server decides the event's claims. The client still accepts a late `complete` or `release`, for up to 16,384
   * expired grants.
   *
   * If the response to a claim is lost, the client reports in the background that the attempt never started, and the
   * server releases the event. See {@link createClient} for the limits.
   */
  claim(event: WarifuEvent, options?: ClaimOptions): Promise<Claim> {
    return this.#gate.call("claim", options, async (scope) => {
      const attempt = attemptOf(options);
      const claim = await this.#claims.claimOrRecover(scope, event, attempt, options);
      if (!(claim instanceof Failure) && claim.decision === "UNPROTECTED" && claim.grant !== undefined) {
        this.#claims.failures.startExpiry(claim.grant, attempt.leaseMs);
      }
      return claim;
    });
  }

  /**
   * Claims the event and, if it is granted, completes it in the same durable write. The grant then has `recorded`
   * set. Call it before the effect for at-most-once processing. Called after the effect, it detects a second effect
   * but cannot prevent it.
   *
   * An UNPROTECTED decision has no grant here. The journal records that the effect may have happened.
   */
  record(event: WarifuEvent, completion: Completion, options?: ClaimOptions): Promise<Claim> {
    return this.#gate.call("claim", options, async (scope) => {
      const attempt = withId(attemptOf(options)); // both claims are one attempt, which is never abandoned
      const failure = checkClaim(event, attempt) ?? checkTypes("claim", completion);
      if (failure !== undefined) return failure;
      const snapshot = copyEvent(event);
      const prepared = await prepareCompletion("claim", completion);
      if (prepared instanceof Failure) return prepared;
      return sendOmittingLargeResult(prepared, (sent) => this.#claims.claim(scope, snapshot, attempt, sent));
    });
  }

  /**
   * Claims the event, runs the handler while renewing the lease, and stores the completion. The handler does not run
   * while another attempt holds the lease, or after the event is completed. Acknowledge the message if the result is
   * `accepted`. For other cases, use `disposition` and `dispositionOf`.
   *
   * `result.decision` is GRANTED if this call ran the handler and stored its completion, DUPLICATE if the event was
   * already completed, and UNPROTECTED if the handler ran during an outage and the run is journaled. For
   * IN_PROGRESS, MISMATCH, IN_DOUBT and TOO_OLD, the handler did not run. `stored.outcome` is REJECTED if a handler
   * rejected the event permanently.
   *
   * The caller's signal and `timeoutMs` do not cancel the completion. If the server does not confirm it, `do`
   * resends it until the lease expires and then throws. The client keeps the completion in memory (64 MiB for all
   * completions) and resends it for up to 24 hours. During that time, a redelivery to this client sends the
   * completion instead of running the handler.
   * The client also resends a release that fails. See {@link createClient} for the limits.
   *
   * @throws The handler's own error, or a `WarifuError`. Nack the message. If `applied` is set, the handler finished
   *   but its outcome may not be stored. The exception is INVALID with the reason RESULT_OMITTED: the completion was
   *   invalid, but the event is completed. See {@link Completion}. IN_DOUBT means that the handler has failed while a
   *   held `step` is open. Park that message.
   */
  do(event: WarifuEvent, handler: Handler, options?: ClaimOptions): Promise<Result> {
    const claimAndRun = async (scope: Scope): Promise<Try<Result>> => {
      const loop = loopCallOf(options);
      const reporting = loop?.beforeClaim(this.saveFailure);
      if (reporting) await reporting;
      const attempt = attemptOf(options, loop?.gate);
      const claim = await this.#claims.claimOrRecover(scope, event, attempt, options);
      if (claim instanceof Failure) return claim;
      if (loop) loop.found = progressFound.get(claim);
      const tracedHandler = traceHandler(scope, handler);
      if (claim.decision === "GRANTED") {
        return runGranted(this.#doContext(scope, attempt.generatedId, event, claim), scope, claim.grant, options, tracedHandler);
      }
      if (claim.decision !== "UNPROTECTED") return claim;
      if (claim.grant !== undefined) {
        return runUnprotected(this.#doContext(scope, attempt.generatedId, event, claim), scope, claim.grant, tracedHandler);
      }
      return notAppliedError("do", "UNAVAILABLE");
    };
    // Check before claiming. Otherwise the unused grant would block the event until its lease expires.
    if (typeof handler !== "function") return Promise.reject(invalid("do", "handler", "a function").error());
    return this.#gate.call("do", options, (scope) => this.#runner.traced(scope, "do", event.consumer, claimAndRun));
  }

  /**
   * Like `do` for many events, with one run of the handler for those that are granted. It returns a result for each event,
   * in order, which is FAILED where `do` would throw. Pass each to `disposition`. A later copy of an event, or a later
   * event with the same `orderKey`, is claimed once the earlier one has ended. A crash during a run leaves the outcomes
   * of all its events unknown.
   *
   * @throws WarifuError of kind INVALID, only for unusable arguments.
   */
  doBatch<E extends WarifuEvent>(events: readonly E[], handler: BatchHandler<E>, options?: BatchOptions): Promise<BatchResult[]> {
    return doBatch(this, events, handler, options);
  }

  /**
   * Stores the outcome of a granted attempt. Once it resolves, the outcome is durable and every later claim returns
   * it. The error kinds STALE and RESULT_CONFLICT mean that it was not stored. Resending the same completion is always
   * safe, and can also help after an INTERNAL or REPLY (invalid response) error. Unlike `do`, this method does not keep
   * resending in the background after it throws. INVALID with the reason RESULT_OMITTED means that the outcome was
   * stored, but the value was no {@link Completion}. An Error or an unknown outcome is refused, and nothing is stored.
   *
   * For an unprotected grant, it records in the journal that the effect finished and does not call the server. You
   * can do this only once. UNAVAILABLE then means that the journal write failed, so the run stays recorded as one
   * that may have happened.
   */
  complete(grant: Grant, completion: Completion = {}, options?: CallOptions): Promise<void> {
    return this.#gate.call("complete", options, async (scope) => {
      const refusal = checkOutcome("complete", completion);
      if (refusal !== undefined) return refusal;
      const { prepared, failure } = checkTypes("complete", completion)
        ? await sanitizeCompletion(completion)
        : { prepared: await prepareCompletion("complete", completion), failure: undefined };
      const result = grant.unprotected
        ? await this.#claims.completeUnprotected(scope, grant, prepared)
        : await this.#claims.complete(scope, grant, prepared);
      return result instanceof Failure ? result : failure;
    });
  }

  /**
   * Extends a live lease to `leaseMs` from now, or by the consumer's default lease. Returns the grant with its new
   * expiry, which is never earlier than before and stays within the consumer's limit on a grant's total duration.
   * STALE means that the lease has expired or another attempt owns the event.
   */
  extend(grant: ProtectedGrant, options?: CallOptions & { readonly leaseMs?: number }): Promise<ProtectedGrant>;
  /** An unprotected grant has no lease and is returned unchanged, but its expiry is postponed. See `claim`. */
  extend(grant: Grant, options?: CallOptions & { readonly leaseMs?: number }): Promise<Grant>;
  extend(grant: Grant, options?: CallOptions & { readonly leaseMs?: number }): Promise<Grant> {
    return this.#gate.call<Grant>("extend", options, async (scope) => {
      if (!grant.unprotected) return this.#claims.extend(scope, grant, options?.leaseMs);
      const failure = checkMs("extend", "lease", options?.leaseMs);
      if (failure === undefined) this.#claims.failures.extend(grant, options?.leaseMs);
      return failure ?? grant;
    });
  }

  /**
   * Renews a grant's lease in the background, for callers that do not use `do`: `await using lease =
   * client.hold(claim.grant)`. Pass the same `leaseMs` as for the claim.
   */
  hold(grant: ProtectedGrant, options: { readonly signal?: AbortSignal; readonly leaseMs?: number } = {}): Lease {
    const renewal = {
      runner: this.#runner,
      extend: (scope: Scope, g: ProtectedGrant, leaseMs: number | undefined) =>
        this.#closing === undefined
          ? this.#claims.extend(scope, g, leaseMs)
          : Promise.resolve(notAppliedError("extend", "CLOSED")), // the lease is left to expire
    };
    return new Lease(new LeaseRenewer(renewal, grant, options.leaseMs, options.signal), this);
  }

  /**
   * Releases a grant without an outcome, so that the next claim is granted at once. Release only if you know that
   * the attempt had no effect. For an unprotected grant, it updates the journal and does not call the server. Unlike
   * `do`, this method does not keep resending in the background after it throws.
   */
  release(grant: Grant, options?: CallOptions): Promise<void> {
    return this.#gate.call("release", options, (scope) => this.#claims.release(scope, grant));
  }

  /** Reads an event's record without changing it. The state is ABSENT if there is no record. */
  lookup(consumer: string, eventId: string, options?: CallOptions): Promise<EventRecord> {
    return this.#gate.call("lookup", options, (scope) => this.#claims.calls.lookup(scope, consumer, eventId));
  }

  /**
   * Returns a consumer's effective policy. The first call waits up to `tryTimeoutMs` for the server. Later calls use
   * a cached copy, whose maximum age the server sets (30 s). During an outage it returns the last known policy. It
   * throws if the client has never loaded the policy, or if the server now rejects the request.
   *
   * The client caches 256 consumers' policies, each for an hour after its last use. For further consumers, this
   * method calls the server every time, and claims use the client's own `failurePolicy`.
   */
  policy(consumer: string, options?: CallOptions): Promise<Policy> {
    return this.#gate.call("policy", options, async (scope) => {
      return checkText("policy", "consumer", consumer) ?? this.#policies.get(scope, consumer);
    });
  }

  /** Returns counts of this client's unprotected runs and of their reconciliation results. */
  unprotected(): UnprotectedStats {
    return this.#claims.failures.stats();
  }

  /**
   * Waits for calls in flight, including `do` handlers, and rejects new calls with CLOSED. To close faster, abort the
   * calls' signals first. `close` then resends unconfirmed completions and steps, resends unconfirmed releases, and
   * reconciles unprotected runs. Each of these three phases may take `closeTimeoutMs`. Repeated calls have the same result.
   *
   * Await it before you exit. Unconfirmed completions, steps, releases and abandoned attempts are in memory, and do not keep
   * the process alive.
   *
   * @throws WarifuError with the reason NOT_RECONCILED if runs remain, or else NOT_RECORDED if completions remain.
   *   If both remain, the second error is the `cause` of the first.
   */
  close(): Promise<void> {
    this.#closing ??= this.#shutDown();
    return this.#closing;
  }

  async #shutDown(): Promise<void> {
    await this.#gate.close();
    await this.#claims.close().finally(this.#transport.close);
  }

  /** Calls `close`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Returns the operations that `do` needs. Each has its own deadline and signal, but all are traced under the `do` span. */
  #doContext(call: Scope, generatedId: boolean, { digests = [] }: WarifuEvent, claim: Claim): DoContext {
    const span = spanOf(call);
    return {
      runner: this.#runner,
      pending: this.#claims.pending,
      steps: { pending: this.#claims.steps, digests, found: stepsFound.get(claim), scope: withSpan(span, unbounded) },
      stopping: () => this.#closing !== undefined && call.signal?.aborted === true,
      complete: (scope, grant, prepared) => this.#claims.complete(withSpan(span, scope), grant, prepared),
      extend: (scope, grant, leaseMs) => this.#claims.extend(withSpan(span, scope), grant, leaseMs),
      releaseUnused: (grant) => this.#claims.releaseUnused(grant, span, generatedId),
      completeUnprotected: (grant, prepared) => this.#claims.completeUnprotected(call, grant, prepared),
      endUnknown: (grant) => this.#claims.failures.endUnknown(grant),
    };
  }
}
