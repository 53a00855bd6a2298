/** Settles the journal of unprotected runs when the server answers again. */

import { onAbort } from "../runtime/abort.js";
import { backoff, leaseClock, sleep } from "../runtime/clock.js";
import type { CallRunner } from "../retry/call-runner.js";
import type { Failure } from "../transport/errors.js";
import { ReconcilePass } from "./reconcile-round.js";
import type { UnprotectedRuns } from "./unprotected-runs.js";

const intervalMinMs = 10;
/** After a failure, the first pause and the longest; the longest, too, that the server may ask for. */
const retryMinMs = 250;
const retryMaxMs = 5000;
const retryAfterMaxMs = 60_000;
/** The longest pause after a failure while the client is closed. */
const drainRetryMaxMs = 1000;

/**
 * One request at a time, for at most half of the time while the server answers, by work
 * that lasts as long as there is something to settle.
 */
export class Reconciler {
  readonly #pass: ReconcilePass;
  #running = false;
  #woken = false;
  /** While the server is silent: aborted when it answers something. */
  #outageBackoff: AbortController | undefined;

  readonly #runner: CallRunner;

  constructor(
    runner: CallRunner,
    unprotected: UnprotectedRuns,
  ) {
    this.#runner = runner;
    this.#pass = new ReconcilePass(runner, unprotected);
  }

  /** How many runs are settled that the journal has not forgotten yet. */
  get unremoved(): number {
    return this.#pass.unremoved;
  }

  /** The runs that were settled, by what came of them. */
  get counts(): ReconcilePass["counts"] {
    return this.#pass.counts;
  }

  /** Says that something waits. It waits for nothing. */
  wake(): void {
    this.#woken = true;
    if (this.#running || this.#runner.closing.signal.aborted) return; // `drain` settles what comes later
    this.#running = true;
    this.#runner.background(this.#run());
  }

  /** The server answered something. */
  onResponse(): void {
    this.#outageBackoff?.abort();
  }

  async #run(): Promise<void> {
    const { signal } = this.#runner.closing;
    await Promise.resolve(); // the call that woke it goes first
    for (let failures = 0; ; ) {
      const startedAt = leaseClock();
      const round = await this.#pass.round(signal);
      if (round.progressed) failures = 0; // a run that stays is sent less and less often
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

  /** Waits after a failure, and for no longer than a server that was silent stays so; false when the client is closed. */
  async #backOff(f: Failure, failures: number): Promise<boolean> {
    const { signal } = this.#runner.closing;
    if (failures === 0 && !signal.aborted) {
      this.#runner.config.logger.warn("warifu: cannot reconcile unprotected runs yet", { error: f.error() });
    }
    if (!(await sleep(retryMinMs / 2, signal, true))) return false;
    const bound = backoff(retryMinMs, retryMaxMs, failures);
    const delayMs = Math.max(Math.min(f.retryAfterMs, retryAfterMaxMs), (bound * (1 + Math.random())) / 2);
    const interrupt = new AbortController();
    const unsubscribe = onAbort(signal, () => {
      interrupt.abort();
    });
    if (f.isOutage) this.#outageBackoff = interrupt;
    await sleep(delayMs - retryMinMs / 2, interrupt.signal, true);
    unsubscribe();
    this.#outageBackoff = undefined;
    return !signal.aborted;
  }

  /**
   * Reconciles what is left before the client ends, for so long. `run` is over by then.
   * The failure is why something remains, where that is known.
   */
  async drain(timeoutMs: number): Promise<Failure | undefined> {
    const until = leaseClock() + timeoutMs;
    const timeout = new AbortController();
    const timer = setTimeout(() => {
      timeout.abort();
    }, timeoutMs);
    try {
      let last: Failure | undefined;
      for (let failures = 0; ; failures++) {
        const round = await this.#pass.round(timeout.signal);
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
      clearTimeout(timer);
    }
  }
}
