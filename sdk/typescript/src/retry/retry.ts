/** Runs calls with retries, under the client's retry budget and circuit breaker. */

import type { Op } from "../api/error.js";
import type { Config } from "../api/options.js";
import { type Pairing, SharedLane } from "../batch/lane.js";
import { type Scope, abortFailure, waitUnlessAborted } from "../runtime/call-scope.js";
import { backoff, leaseClock, sleep, timerMaxMs } from "../runtime/clock.js";
import { keepAlive, onWorkerd } from "../runtime/workerd.js";
import { sendTraced, spanOf, traced } from "../tracing/tracing.js";
import type { Breaker, RoundTrip } from "../transport/breaker.js";
import { type Try, Failure, notAppliedError, fromRPCError } from "../transport/errors.js";
import type { RPCOptions } from "../transport/rpc-caller.js";
import type { RPC } from "../transport/rpc.js";
import type { RetryBudget } from "./retry-budget.js";

/** The retry delay for claims that were already queued when the breaker opened. */
const breakerRetryAfterMs = 1000;
/** A lease is short if less than this many timeouts remain of it. */
const shortLeaseTimeouts = 3;

/** All calls of a client share one runner. It also tracks their background work. */
export class CallRunner {
  readonly #tasks = new Set<Promise<unknown>>();
  /** The running backoff timers, by duration. */
  readonly #backoffs = new Map<number, Promise<void>>();
  /** Aborts when the client closes, to stop background loops. */
  readonly closing = new AbortController();
  /** Aborts once nothing more is retried, to stop the backoff timers that canceled calls left behind. */
  readonly closed = new AbortController();
  /** Called when a request ends without an outage. */
  onResponse: () => void = () => undefined;
  readonly lane: SharedLane | undefined;

  constructor(
    readonly config: Config,
    readonly rpc: RPC,
    readonly budget: RetryBudget,
    readonly breaker: Breaker,
    pairing?: Pairing,
  ) {
    this.lane = pairing && config.sharedLane ? new SharedLane(pairing, (work) => this.background(work)) : undefined;
  }

  /** Registers background work for `idle` to await. `work` must not reject. */
  background(work: Promise<unknown>, onLost?: () => void): void {
    const end = (): boolean => this.#tasks.delete(work);
    this.#tasks.add(work);
    void keepAlive(work, () => end() && onLost?.()).finally(end);
  }

  /** Waits for all background work, including any that starts meanwhile. */
  async idle(): Promise<void> {
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
  }

  traced<T>(scope: Scope, op: Op, consumer: string, work: (scope: Scope) => Promise<Try<T>>): Promise<Try<T>> {
    return traced(this.config.tracing, scope, op, consumer, work);
  }

  /**
   * Calls `tryOnce` until it succeeds, its failure is not retryable, or the caller cancels or times out. If any try may
   * have been applied, the returned failure has an unknown outcome. If the first try has already failed, pass its
   * failure as `first`.
   */
  async withRetries<T>(scope: Scope, tryOnce: (last: boolean) => Promise<Try<T>>, first?: Failure): Promise<Try<T>> {
    let unknown = false;
    let received: Failure | undefined; // the server's latest reply
    for (let n = 1; ; n++) {
      const result = n === 1 && first !== undefined ? first : await tryOnce(n >= this.config.tries);
      if (!(result instanceof Failure)) return result;
      unknown ||= !result.notApplied;
      if (result.reason !== "" || !result.isOutage) received = result;
      if (!result.retryable || !(await this.#backOff(scope, result, n))) {
        const failure = failureToReport(scope, result, received);
        failure.notApplied = !unknown;
        return failure;
      }
    }
  }

  /** Waits before the next try. Returns false if the caller cancels or its deadline would pass first. */
  async #backOff(scope: Scope, failure: Failure, n: number): Promise<boolean> {
    const { delayMinMs, delayMaxMs, logger } = this.config;
    const ms = failure.retryAfterMs + failure.jitter * backoff(delayMinMs, delayMaxMs, n - 1);
    if (scope.deadline - leaseClock() <= ms) return false;
    logger.debug("warifu: retrying", { op: failure.op, reason: failure.reason, code: failure.code, try: n + 1, afterMs: ms });
    // Calls that failed in one batch have the same delay. They share a timer so that they are batched together again.
    // Separate timers would wake them one at a time. On workerd, the timer could be another request's.
    let wait = this.#backoffs.get(ms);
    if (wait === undefined || onWorkerd) {
      wait = sleep(ms, this.closed.signal).then(() => void this.#backoffs.delete(ms));
      this.#backoffs.set(ms, wait);
    }
    if (await waitUnlessAborted(wait, scope.signal)) return true;
    const { kind, cause } = abortFailure(scope, failure.op, true);
    Object.assign(failure, { kind, cause });
    return false;
  }

  /** Whether the lease could expire while requests to a frozen server time out. */
  isShortLease({ leaseUntilMs }: { readonly leaseUntilMs: number }): boolean {
    const leftMs = leaseUntilMs - leaseClock();
    return leftMs > 0 && leftMs < shortLeaseTimeouts * this.config.tryTimeoutMs;
  }

  checkBreaker(): Failure | undefined {
    const afterMs = this.breaker.admit();
    return afterMs > 0 ? breakerOpenError(afterMs) : undefined;
  }

  /** Registers a request with the breaker, which rejects only claims. */
  beginRoundTrip(op: Op): RoundTrip {
    return op === "claim" ? this.breaker.begin() : this.breaker.beginAlways();
  }

  roundTripTimeout(roundTrip: RoundTrip, extraMs = 0): number {
    const ms = Math.min(this.config.tryTimeoutMs + extraMs, timerMaxMs);
    // On workerd, probes use up no sender, and one that ends with its request would count as in flight for ever.
    return roundTrip.limitMs > 0 && !onWorkerd ? Math.min(roundTrip.limitMs, ms) : ms;
  }

  /** Reports a request's outcome to the breaker. An outage error does not count if it is `inconclusive`. */
  endRoundTrip(roundTrip: RoundTrip, failure: Failure | undefined, inconclusive = false): void {
    if (failure?.isOutage === true) {
      if (inconclusive) roundTrip.canceled();
      else roundTrip.failed();
      return;
    }
    roundTrip.responded();
    this.onResponse();
  }

  /** Sends a call as a separate request, with retries. `extraMs` extends the timeout of each try. */
  callUnbatched<T>(
    scope: Scope,
    op: Op,
    call: (options: RPCOptions) => Promise<T>,
    extraMs = 0,
  ): Promise<Try<T>> {
    let tries = 0;
    return this.withRetries(scope, async (last): Promise<Try<T>> => {
      if (isAborted(scope)) return abortFailure(scope, op, false);
      const refused = op === "claim" ? this.checkBreaker() : undefined;
      if (refused !== undefined) return refused;
      const roundTrip = this.beginRoundTrip(op);
      if (roundTrip.refused) return breakerOpenError();
      let value: T;
      try {
        const options = { timeoutMs: this.roundTripTimeout(roundTrip, extraMs), signal: scope.signal };
        value = await sendTraced(spanOf(scope), options, call);
      } catch (error) {
        const failure = fromRPCError(op, error);
        const canceled = isAborted(scope);
        // The retry of a waiting claim takes too long to disprove a dead connection, so its first try does not count.
        const awaitsRetry = extraMs > 0 && tries++ < 1 && !last && !this.breaker.open;
        if (op === "lookup") roundTrip.canceled();
        else this.endRoundTrip(roundTrip, failure, canceled || awaitsRetry);
        if (canceled) return abortFailure(scope, op, true);
        failure.retryable &&= !last;
        this.budget.record(0, [failure]);
        return failure;
      }
      // A lookup does not prove that the store is up, because a server may answer it from memory.
      if (op === "lookup") roundTrip.canceled();
      else this.endRoundTrip(roundTrip, undefined);
      this.budget.record(1, []);
      return value;
    });
  }
}

/**
 * Picks the failure to report, normally the last try's. If the server rejected a claim and a retry then hit an outage,
 * it picks the rejection. Reporting the outage could make the client fail open and run an event that the server had
 * refused.
 */
function failureToReport(scope: Scope, last: Failure, received: Failure | undefined): Failure {
  return last.op === "claim" && received?.isOutage === false && scope.signal?.aborted !== true ? received : last;
}

export function breakerOpenError(afterMs = breakerRetryAfterMs): Failure {
  const failure = notAppliedError("claim", "UNAVAILABLE", "the circuit breaker is open");
  failure.retryAfterMs = afterMs;
  return failure;
}

function isAborted({ signal }: Scope): boolean {
  return signal?.aborted === true;
}
