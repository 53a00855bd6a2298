/** Sends journaled unprotected runs to the server after an outage. */

import type { Abandoner } from "../failure-policy/abandoner.js";
import type { CallRunner } from "../retry/retry.js";
import { onAbort } from "../runtime/abort.js";
import { backoff, deadline, leaseClock, sleep } from "../runtime/clock.js";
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

/**
 * Runs a background loop until all unprotected runs are reconciled. To limit the load on the server, it sends one
 * request at a time, and follows each with a pause of the same duration.
 */
export class Reconciler {
  readonly pass: ReconcilePass;
  #running = false;
  #woken = false;
  /** Set during a backoff from an outage. Aborting it ends the backoff early. */
  #outageBackoff: AbortController | undefined;

  readonly #runner: CallRunner;

  constructor(runner: CallRunner, unprotected: UnprotectedRuns, abandoner: Abandoner) {
    this.#runner = runner;
    this.pass = new ReconcilePass(runner, unprotected, abandoner);
  }

  /** Signals that there is a run to reconcile, and starts the loop if necessary. */
  wake(): void {
    this.#woken = true;
    if (this.#running || this.#runner.closing.signal.aborted) return; // a closing client uses `drain` instead
    this.#running = true;
    this.#runner.loop(() => this.#run());
  }

  /** Ends an outage backoff early, because another request got a response. */
  onResponse(): void {
    this.#outageBackoff?.abort();
  }

  async #run(): Promise<void> {
    const { signal } = this.#runner.closing;
    await Promise.resolve(); // lets the caller of `wake` continue first
    for (let failures = 0; ; ) {
      const startedAt = leaseClock();
      const round = await this.pass.round(signal);
      if (round.progressed) failures = 0; // only progress resets the backoff
      if (round.failure !== undefined) {
        if (!(await this.#backOff(round.failure, failures++))) break;
        continue;
      }
      if (!round.more && !this.#woken) break;
      if (!round.more) this.#woken = false;
      await sleep(Math.max(intervalMinMs, leaseClock() - startedAt), signal, true);
    }
    this.#running = false;
  }

  /** Waits after a failure, or until an outage ends. Returns false if the client is closing. */
  async #backOff(failure: Failure, failures: number): Promise<boolean> {
    const { signal } = this.#runner.closing;
    if (failures === 0 && !signal.aborted) {
      this.#runner.config.logger.warn("warifu: cannot reconcile unprotected runs yet", { error: failure.error() });
    }
    // Always sleep for a minimum time. A response to any other request ends the rest of an outage backoff (see
    // `onResponse`), so a busy client would otherwise retry in a tight loop.
    if (!(await sleep(retryMinMs / 2, signal, true))) return false;
    const bound = backoff(retryMinMs, retryMaxMs, failures);
    const delayMs = Math.max(Math.min(failure.retryAfterMs, retryAfterMaxMs), (bound * (1 + Math.random())) / 2);
    const interrupt = new AbortController();
    const unsubscribe = onAbort(signal, () => {
      interrupt.abort();
    });
    if (failure.isOutage) this.#outageBackoff = interrupt;
    await sleep(delayMs - retryMinMs / 2, interrupt.signal, true);
    unsubscribe();
    this.#outageBackoff = undefined;
    return !signal.aborted;
  }

  /**
   * Reconciles the remaining runs during `close`, after the background loop has stopped. If time runs out, it returns
   * the last failure, if any.
   */
  async drain(timeoutMs: number): Promise<Failure | undefined> {
    const until = leaseClock() + timeoutMs;
    const timeout = deadline(timeoutMs);
    try {
      let last: Failure | undefined;
      for (let failures = 0; ; failures++) {
        const round = await this.pass.round(timeout.signal);
        if (round.failure === undefined) {
          if (!round.more) return undefined;
          if (timeout.signal.aborted) return last;
          continue;
        }
        if (last === undefined || !timeout.signal.aborted) last = round.failure;
        const bound = backoff(retryMinMs, drainRetryMaxMs, failures);
        const delayMs = Math.max(round.failure.retryAfterMs, Math.random() * bound);
        if (until - leaseClock() <= delayMs || !(await sleep(delayMs, timeout.signal))) return last;
      }
    } finally {
      timeout.clear();
    }
  }
}
