/** The resend policy for journaled unprotected runs. */

import type { Abandoner } from "../failure-policy/abandoner.js";
import { type Pause, ResendLoop, resendOnClose } from "../retry/resend-loop.js";
import type { CallRunner } from "../retry/retry.js";
import type { Scope } from "../runtime/call-scope.js";
import { backoff, leaseClock } from "../runtime/clock.js";
import type { Failure } from "../transport/errors.js";
import { ReconcilePass } from "./reconcile-round.js";
import type { UnprotectedRuns } from "./unprotected-runs.js";

const intervalMinMs = 10;
/** The bounds of the backoff after a failure, and the cap on a delay that the server requests. */
const retryMinMs = 250;
const retryMaxMs = 5000;
const retryAfterMaxMs = 60_000;
/** The maximum backoff while the client is closing. */
const drainRetryMaxMs = 1000;

interface State extends Pause {
  /** The failures since a round last made progress. */
  readonly failures: number;
}

/** To limit the load on the server, it sends one request at a time, and follows each with a pause of the same duration. */
export class Reconciler {
  readonly pass: ReconcilePass;
  readonly #loop: ResendLoop<State>;
  readonly #runner: CallRunner;

  constructor(runner: CallRunner, unprotected: UnprotectedRuns, abandoner: Abandoner) {
    this.#runner = runner;
    this.pass = new ReconcilePass(runner, unprotected, abandoner);
    this.#loop = new ResendLoop(runner, (scope, state) => this.#round(scope, state));
    runner.onResponse = () => this.#loop.interrupt(); // a response to any request ends an outage backoff
  }

  /** Signals that there is a run to reconcile. */
  wake(): void {
    this.#loop.wake();
  }

  async #round({ signal }: Scope, state: State | undefined): Promise<State | undefined> {
    await Promise.resolve(); // lets the caller of `wake` continue first
    const startedAt = leaseClock();
    const { more, progressed, failure } = await this.pass.round(signal);
    const failures = progressed ? 0 : (state?.failures ?? 0);
    if (failure === undefined && !more) return undefined;
    if (failure === undefined) return { failures, pauseMs: Math.max(intervalMinMs, leaseClock() - startedAt) };
    if (failures === 0 && !signal?.aborted) {
      this.#runner.config.logger.warn("warifu: cannot reconcile unprotected runs yet", { error: failure.error() });
    }
    const bound = backoff(retryMinMs, retryMaxMs, failures);
    const delayMs = Math.max(Math.min(failure.retryAfterMs, retryAfterMaxMs), (bound * (1 + Math.random())) / 2);
    // Part of an outage backoff is not interruptible, or a busy client would retry in a tight loop.
    const pauseMs = failure.isOutage ? retryMinMs / 2 : delayMs;
    return { failures: failures + 1, pauseMs, interruptibleMs: delayMs - pauseMs };
  }

  /** Reconciles the remaining runs during `close`. If time runs out, it returns the last failure, if any. */
  async drain(timeoutMs: number): Promise<Failure | undefined> {
    let last: Failure | undefined;
    let rounds = 0;
    await resendOnClose(timeoutMs, async ({ signal, deadline }) => {
      const bound = backoff(retryMinMs, drainRetryMaxMs, rounds++);
      const { more, failure } = await this.pass.round(signal);
      if (failure === undefined) {
        if (more) return 0;
        last = undefined;
        return undefined;
      }
      if (last === undefined || !signal?.aborted) last = failure;
      const delayMs = Math.max(failure.retryAfterMs, Math.random() * bound);
      return leaseClock() + delayMs < deadline ? delayMs : undefined;
    });
    return last;
  }
}
