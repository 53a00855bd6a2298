/** What all calls of a client share: the budget, the breaker, and how a call is tried. */

import type { Breaker, Trip } from "../transport/breaker.js";
import type { Budget } from "./retry-budget.js";
import type { RPCOptions } from "../transport/rpc-caller.js";
import { backoff, leaseClock, sleep, timerMaxMs } from "../runtime/clock.js";
import type { Op } from "../api/error.js";
import { Failure, answered, failedCall, type Try } from "../transport/errors.js";
import type { Config } from "../api/options.js";
import type { RPC } from "../transport/rpc.js";
import type { Scope } from "../runtime/call-scope.js";
import { ended, inTime } from "../runtime/call-scope.js";
import { sent, spanOf, traced } from "../tracing/tracing.js";

/** When to come back for what was queued when it was found that nobody answers. */
const awayRetryAfterMs = 1000;

/** The shared state of a client's calls. */
export class Core {
  /** What goes on behind the callers' backs; `close` waits for it. */
  readonly #behind = new Set<Promise<unknown>>();
  /** Back-offs under way, by their length. */
  readonly #waits = new Map<number, Promise<void>>();
  /** Aborted at the end of `close`: callers that left during a back-off leave its timer. */
  readonly #end = new AbortController();
  /** Aborted by `close`, for what would go on forever. */
  readonly life = new AbortController();
  /** Called when the server has been heard. */
  heard: () => void = () => undefined;

  constructor(
    readonly config: Config,
    readonly rpc: RPC,
    readonly budget: Budget,
    readonly breaker: Breaker,
  ) {}

  /** Lets work go on that nobody waits for but `close`. It must not fail. */
  background(work: Promise<unknown>): void {
    this.#behind.add(work);
    void work.finally(() => this.#behind.delete(work));
  }

  /** `last` runs after the background work, which may add to it, and while retries still back off. */
  async backgroundEnds(last?: () => Promise<void>): Promise<void> {
    while (this.#behind.size > 0) await Promise.all(this.#behind);
    await last?.();
    this.#end.abort();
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
  async persist<T>(scope: Scope, once: (last: boolean) => Promise<Try<T>>, first?: Failure): Promise<Try<T>> {
    let unknown = false;
    let received: Failure | undefined; // the server's latest reply
    for (let n = 1; ; n++) {
      const result = n === 1 && first !== undefined ? first : await once(n >= this.config.tries);
      if (!(result instanceof Failure)) return result;
      unknown ||= !result.notApplied;
      if (result.reason !== "" || !result.unasked) received = result;
      if (!result.again || !(await this.#backOff(scope, result, n))) {
        const f = reported(scope, result, received);
        f.notApplied = !unknown;
        return f;
      }
    }
  }

  /** Waits before the next try; false when there will be none, because the caller's time would be over. */
  async #backOff(scope: Scope, f: Failure, n: number): Promise<boolean> {
    const { delayMinMs, delayMaxMs, logger } = this.config;
    const ms = f.retryAfterMs + f.spread * backoff(delayMinMs, delayMaxMs, n - 1);
    if (scope.deadline - leaseClock() <= ms) return false;
    logger.debug("warifu: retrying", { op: f.op, reason: f.reason, code: f.code, try: n + 1, afterMs: ms });
    // Timers let what they wake run one by one: those that failed together share one, so
    // that they meet in one request again. Their spread, and so their time, is the same.
    let wait = this.#waits.get(ms);
    if (wait === undefined) {
      wait = sleep(ms, this.#end.signal).then(() => void this.#waits.delete(ms));
      this.#waits.set(ms, wait);
    }
    if (await inTime(wait, scope.signal)) return true;
    const { kind, cause } = ended(scope, f.op, true);
    Object.assign(f, { kind, cause });
    return false;
  }

  /** Refuses a claim while nobody answers. */
  admit(): Failure | undefined {
    const pass = this.breaker.admit();
    return pass.refused ? away(pass.afterMs) : undefined;
  }

  /** Begins one request. */
  trip(op: Op, items: number): Trip {
    return op === "claim" ? this.breaker.begin(items) : this.breaker.always();
  }

  /** How long a request may take. */
  limit(trip: Trip, extraMs = 0): number {
    const ms = Math.min(this.config.tryTimeoutMs + extraMs, timerMaxMs);
    return trip.limitMs > 0 ? Math.min(trip.limitMs, ms) : ms;
  }

  /**
   * Says what became of a request: its own failure, or that of its items when all of them
   * say that nobody could be asked. Where the caller left, it says nothing.
   */
  tripEnded(trip: Trip, f: Failure | undefined, left = false): void {
    if (f?.unasked === true) {
      if (left) trip.left();
      else trip.silent();
      return;
    }
    trip.answered();
    this.heard();
  }

  /** Makes one call that is not batched, with tries like all others. */
  single<T>(
    scope: Scope,
    op: Op,
    call: (options: RPCOptions) => Promise<T>,
    extraMs = 0,
  ): Promise<Try<T>> {
    return this.persist(scope, async (last): Promise<Try<T>> => {
      if (scope.signal?.aborted === true) return ended(scope, op, false);
      const refused = op === "claim" ? this.admit() : undefined;
      if (refused !== undefined) return refused;
      const trip = this.trip(op, 1);
      if (trip.refused) return away(awayRetryAfterMs);
      let value: T;
      try {
        const timeoutMs = this.limit(trip, extraMs);
        const options = scope.signal === undefined ? { timeoutMs } : { timeoutMs, signal: scope.signal };
        value = await sent(spanOf(scope), options, call);
      } catch (error) {
        return this.#singleFailed(scope, op, trip, failedCall(op, error), last);
      }
      // Reads say nothing: a server may answer them from memory.
      if (op === "lookup") trip.left();
      else this.tripEnded(trip, undefined);
      this.budget.settle(1, []);
      return value;
    });
  }

  #singleFailed(scope: Scope, op: Op, trip: Trip, f: Failure, last: boolean): Failure {
    const left = scope.signal?.aborted === true;
    if (op === "lookup") trip.left();
    else this.tripEnded(trip, f, left);
    if (left) return ended(scope, op, true);
    f.again &&= !last;
    this.budget.settle(0, [f]);
    return f;
  }
}

/** A claim that was refused and then cannot reach the server ends with the refusal, so that it does not fail open. */
function reported(scope: Scope, last: Failure, received: Failure | undefined): Failure {
  return last.op === "claim" && received?.unasked === false && scope.signal?.aborted !== true ? received : last;
}

/** The failure of who was not sent because nobody answers. */
export function away(afterMs = awayRetryAfterMs): Failure {
  const f = answered("claim", "UNAVAILABLE");
  f.retryAfterMs = afterMs;
  f.detail = "the circuit breaker is open";
  return f;
}
