/** What all calls of a client share: the budget, the breaker, and how a call is tried. */

import type { Breaker, RoundTrip } from "../transport/breaker.js";
import type { RetryBudget } from "./retry-budget.js";
import type { RPCOptions } from "../transport/rpc-caller.js";
import { backoff, leaseClock, sleep, timerMaxMs } from "../runtime/clock.js";
import type { Op } from "../api/error.js";
import { Failure, notAppliedError, rpcError, type Try } from "../transport/errors.js";
import type { Config } from "../api/options.js";
import type { RPC } from "../transport/rpc.js";
import type { Scope } from "../runtime/call-scope.js";
import { abortFailure, waitUnlessAborted } from "../runtime/call-scope.js";
import { sendTraced, spanOf, traced } from "../tracing/tracing.js";

/** When to come back for what was queued when it was found that nobody answers. */
const breakerRetryAfterMs = 1000;

/** The shared state of a client's calls. */
export class CallRunner {
  /** What goes on behind the callers' backs; `close` waits for it. */
  readonly #tasks = new Set<Promise<unknown>>();
  /** Back-offs under way, by their length. */
  readonly #backoffs = new Map<number, Promise<void>>();
  /** Aborted at the end of `close`: callers that left during a back-off leave its timer. */
  readonly #closed = new AbortController();
  /** Aborted by `close`, for what would go on forever. */
  readonly closing = new AbortController();
  /** Called when the server has been heard. */
  onResponse: () => void = () => undefined;

  constructor(
    readonly config: Config,
    readonly rpc: RPC,
    readonly budget: RetryBudget,
    readonly breaker: Breaker,
  ) {}

  /** Lets work go on that nobody waits for but `close`. It must not fail. */
  background(work: Promise<unknown>): void {
    this.#tasks.add(work);
    void work.finally(() => this.#tasks.delete(work));
  }

  /** `last` runs after the background work, which may add to it, and while retries still back off. */
  async drain(last?: () => Promise<void>): Promise<void> {
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
    await last?.();
    this.#closed.abort();
  }

  /** Does the work of one call, under a span where there is tracing. */
  traced<T>(scope: Scope, op: Op, consumer: string, work: (scope: Scope) => Promise<Try<T>>): Promise<Try<T>> {
    return traced(this.config.tracing, scope, op, consumer, work);
  }

  /**
   * Tries until there is an answer, a refusal, no more tries, or the server asks for more
   * patience than a call has. After one send that is unknown the call stays unknown until
   * it is answered. `first` is what the first try came to, where that was made.
   */
  async withRetries<T>(scope: Scope, once: (last: boolean) => Promise<Try<T>>, first?: Failure): Promise<Try<T>> {
    let unknown = false;
    let received: Failure | undefined; // the server's latest reply
    for (let n = 1; ; n++) {
      const result = n === 1 && first !== undefined ? first : await once(n >= this.config.tries);
      if (!(result instanceof Failure)) return result;
      unknown ||= !result.notApplied;
      if (result.reason !== "" || !result.isOutage) received = result;
      if (!result.retryable || !(await this.#backOff(scope, result, n))) {
        const f = failureToReport(scope, result, received);
        f.notApplied = !unknown;
        return f;
      }
    }
  }

  /** Waits before the next try; false when there will be none, because the caller's time would be over. */
  async #backOff(scope: Scope, f: Failure, n: number): Promise<boolean> {
    const { delayMinMs, delayMaxMs, logger } = this.config;
    const ms = f.retryAfterMs + f.jitter * backoff(delayMinMs, delayMaxMs, n - 1);
    if (scope.deadline - leaseClock() <= ms) return false;
    logger.debug("warifu: retrying", { op: f.op, reason: f.reason, code: f.code, try: n + 1, afterMs: ms });
    // Timers let what they wake run one by one: those that failed together share one, so
    // that they meet in one request again. Their spread, and so their time, is the same.
    let wait = this.#backoffs.get(ms);
    if (wait === undefined) {
      wait = sleep(ms, this.#closed.signal).then(() => void this.#backoffs.delete(ms));
      this.#backoffs.set(ms, wait);
    }
    if (await waitUnlessAborted(wait, scope.signal)) return true;
    const { kind, cause } = abortFailure(scope, f.op, true);
    Object.assign(f, { kind, cause });
    return false;
  }

  /** Refuses a claim while nobody answers. */
  admit(): Failure | undefined {
    const admission = this.breaker.admit();
    return admission.refused ? breakerOpenError(admission.afterMs) : undefined;
  }

  /** Begins one request. */
  roundTrip(op: Op, items: number): RoundTrip {
    return op === "claim" ? this.breaker.begin(items) : this.breaker.beginAlways();
  }

  /** How long a request may take. */
  timeoutFor(roundTrip: RoundTrip, extraMs = 0): number {
    const ms = Math.min(this.config.tryTimeoutMs + extraMs, timerMaxMs);
    return roundTrip.limitMs > 0 ? Math.min(roundTrip.limitMs, ms) : ms;
  }

  /**
   * Says what became of a request: its own failure, or that of its items when all of them
   * say that nobody could be asked. Where the caller left, it says nothing.
   */
  endRoundTrip(roundTrip: RoundTrip, f: Failure | undefined, canceled = false): void {
    if (f?.isOutage === true) {
      if (canceled) roundTrip.canceled();
      else roundTrip.failed();
      return;
    }
    roundTrip.responded();
    this.onResponse();
  }

  /** Makes one call that is not batched, with tries like all others. */
  callUnbatched<T>(
    scope: Scope,
    op: Op,
    call: (options: RPCOptions) => Promise<T>,
    extraMs = 0,
  ): Promise<Try<T>> {
    return this.withRetries(scope, async (last): Promise<Try<T>> => {
      if (scope.signal?.aborted === true) return abortFailure(scope, op, false);
      const refused = op === "claim" ? this.admit() : undefined;
      if (refused !== undefined) return refused;
      const roundTrip = this.roundTrip(op, 1);
      if (roundTrip.refused) return breakerOpenError(breakerRetryAfterMs);
      let value: T;
      try {
        const timeoutMs = this.timeoutFor(roundTrip, extraMs);
        const options = scope.signal === undefined ? { timeoutMs } : { timeoutMs, signal: scope.signal };
        value = await sendTraced(spanOf(scope), options, call);
      } catch (error) {
        return this.#unbatchedFailed(scope, op, roundTrip, rpcError(op, error), last);
      }
      // Reads say nothing: a server may answer them from memory.
      if (op === "lookup") roundTrip.canceled();
      else this.endRoundTrip(roundTrip, undefined);
      this.budget.record(1, []);
      return value;
    });
  }

  #unbatchedFailed(scope: Scope, op: Op, roundTrip: RoundTrip, f: Failure, last: boolean): Failure {
    const canceled = scope.signal?.aborted === true;
    if (op === "lookup") roundTrip.canceled();
    else this.endRoundTrip(roundTrip, f, canceled);
    if (canceled) return abortFailure(scope, op, true);
    f.retryable &&= !last;
    this.budget.record(0, [f]);
    return f;
  }
}

/** A claim that was refused and then cannot reach the server ends with the refusal, so that it does not fail open. */
function failureToReport(scope: Scope, last: Failure, received: Failure | undefined): Failure {
  return last.op === "claim" && received?.isOutage === false && scope.signal?.aborted !== true ? received : last;
}

/** The failure of who was not sent because nobody answers. */
export function breakerOpenError(afterMs = breakerRetryAfterMs): Failure {
  const f = notAppliedError("claim", "UNAVAILABLE");
  f.retryAfterMs = afterMs;
  f.detail = "the circuit breaker is open";
  return f;
}
