/** Adapts the client of a `withService` handler to a process that is frozen between invocations. */

import type { ClaimOptions, Doer, Handler } from "../api/call.js";
import { WarifuError } from "../api/error.js";
import type { Grant, Result, WarifuEvent } from "../api/event.js";
import { retryable } from "../do/handler-error.js";
import { leaseClock, sleep } from "../runtime/clock.js";
import type { ServiceClient } from "./supervisor.js";

/** How long a lease outlasts its invocation, because the kill can come late. */
const leaseMarginMs = 2000;
/** Limits how long other claims wait for an invocation's first one. */
const firstClaimWaitMs = 250;
/** Limits the wait for unprotected runs to reach the server. */
const reconcileWaitMs = 1000;
const reconcilePollMs = 20;

export const noTime = "too little time is left to start the handler; use a longer function timeout or smaller batches";

/** One invocation's use of the client. Times are on `leaseClock`. */
export class InvocationClient {
  /** The number of running handlers. */
  inHandler = 0;
  #client: ServiceClient | undefined;
  #firstClaim: Promise<unknown> | undefined;
  readonly #claimed = new AbortController();

  constructor(
    private readonly cancelAtMs: number,
    private readonly deadlineMs: number,
    private handlerTimeMs: number,
  ) {}

  /** Whether a handler that starts after the delay is likely to finish in time. */
  canStart(delayMs = 0): boolean {
    return this.cancelAtMs - leaseClock() - delayMs >= this.handlerTimeMs;
  }

  /** Returns a client whose leases end with the invocation. */
  adapt(client: ServiceClient): Doer {
    this.#client = client;
    if (client.observing) {
      return { do: (event, handler, options) => client.do(event, (...args) => this.#run(() => handler(...args)), options) };
    }
    return {
      do: (event, handler, options = {}) => this.#do(client, event, handler, options).finally(() => this.#claimed.abort()),
    };
  }

  /** Gives the client time to send its runs, which a frozen process cannot do. Returns the number of runs left. */
  async awaitReconciliation(stop: AbortSignal): Promise<number> {
    const untilMs = leaseClock() + reconcileWaitMs;
    for (;;) {
      const runs = (this.#client?.unprotected?.().waiting ?? 0) + (this.#client?.observing?.waiting() ?? 0);
      if (runs === 0 || leaseClock() >= untilMs || !(await sleep(reconcilePollMs, stop))) return runs;
    }
  }

  async #do(client: ServiceClient, event: WarifuEvent, handler: Handler, options: ClaimOptions): Promise<Result> {
    // The claim reports an outage or a denial.
    const leaseMaxMs = await client.policy(event.consumer, options).then((policy) => policy.leaseMaxMs, () => Infinity);
    // One claim goes ahead of the others. After a freeze, it replaces a dead connection or closes a circuit breaker that
    // is still open. The breaker would otherwise make the other claims fail, or fail open.
    if (this.#firstClaim) await this.#firstClaim;
    else this.#firstClaim = sleep(firstClaimWaitMs, this.#claimed.signal);
    const state = { granted: false };
    const run: Handler = (grant, signal) => {
      state.granted = true;
      this.#claimed.abort();
      return this.#runGranted(grant, () => handler(grant, signal));
    };
    const fitted = { ...options, renewUntilMs: this.deadlineMs + leaseMarginMs };
    const leaseMs = Math.min(Math.max(Math.ceil(fitted.renewUntilMs - leaseClock()), leaseMarginMs), leaseMaxMs);
    try {
      return await client.do(event, run, { ...fitted, leaseMs });
    } catch (error) {
      if (state.granted || !(error instanceof WarifuError) || !error.field.endsWith("lease")) throw error;
      // The policy changed while the process was frozen. Its default lease is always allowed.
      delete fitted.leaseMs;
      return client.do(event, run, fitted);
    }
  }

  /** Checks the time again, because the claim may have been slow. */
  async #runGranted<T>(grant: Grant, run: () => T | Promise<T>): Promise<T> {
    // After an expired lease, a release would hide from the next attempt that an earlier one may have run.
    if (!this.canStart()) throw !grant.unprotected && grant.takeover === "LEASE_LAPSED" ? new Error(noTime) : retryable(noTime);
    return this.#run(run);
  }

  async #run<T>(run: () => T | Promise<T>): Promise<T> {
    const startMs = leaseClock();
    this.inHandler++;
    try {
      const completion = await run();
      this.handlerTimeMs = Math.max(this.handlerTimeMs, leaseClock() - startMs);
      return completion;
    } finally {
      this.inHandler--;
    }
  }
}
