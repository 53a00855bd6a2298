/** Settles the journal of unprotected runs when the server answers again. */

import { onAbort } from "../runtime/abort.js";
import { backoff, leaseClock, sleep } from "../runtime/clock.js";
import type { Core } from "../retry/call-runner.js";
import type { Failure } from "../transport/errors.js";
import { Pass } from "./reconcile-round.js";
import type { Unprotected } from "./unprotected-runs.js";

const pauseMinMs = 10;
/** After a failure, the first pause and the longest; the longest, too, that the server may ask for. */
const againMinMs = 250;
const againMaxMs = 5000;
const askedMaxMs = 60_000;
/** The longest pause after a failure while the client is closed. */
const drainAgainMaxMs = 1000;

/**
 * One request at a time, for at most half of the time while the server answers, by work
 * that lasts as long as there is something to settle.
 */
export class Reconciler {
  readonly #pass: Pass;
  #running = false;
  #again = false;
  /** While the server is silent: aborted when it answers something. */
  #silence: AbortController | undefined;

  readonly #core: Core;

  constructor(
    core: Core,
    unprotected: Unprotected,
  ) {
    this.#core = core;
    this.#pass = new Pass(core, unprotected);
  }

  /** How many runs are settled that the journal has not forgotten yet. */
  get ahead(): number {
    return this.#pass.ahead;
  }

  /** The runs that were settled, by what came of them. */
  get settled(): Pass["counts"] {
    return this.#pass.counts;
  }

  /** Says that something waits. It waits for nothing. */
  wake(): void {
    this.#again = true;
    if (this.#running || this.#core.life.signal.aborted) return; // `drain` settles what comes later
    this.#running = true;
    this.#core.background(this.#run());
  }

  /** The server answered something. */
  heard(): void {
    this.#silence?.abort();
  }

  async #run(): Promise<void> {
    const { signal } = this.#core.life;
    await Promise.resolve(); // the call that woke it goes first
    for (let failures = 0; ; ) {
      const began = leaseClock();
      const did = await this.#pass.round(signal);
      if (did.settled) failures = 0; // a run that stays is sent less and less often
      if (did.failure !== undefined) {
        if (!(await this.#pauseAfter(did.failure, failures++))) break;
        continue;
      }
      if (!did.more && !this.#again) break;
      if (!did.more) this.#again = false;
      await sleep(Math.max(pauseMinMs, leaseClock() - began), signal, true);
    }
    this.#running = false;
  }

  /** Waits after a failure, and for no longer than a server that was silent stays so; false when the client is closed. */
  async #pauseAfter(f: Failure, failures: number): Promise<boolean> {
    const { signal } = this.#core.life;
    if (failures === 0 && !signal.aborted) {
      this.#core.config.logger.warn("warifu: cannot reconcile unprotected runs yet", { error: f.error() });
    }
    if (!(await sleep(againMinMs / 2, signal, true))) return false;
    const bound = backoff(againMinMs, againMaxMs, failures);
    const pauseMs = Math.max(Math.min(f.retryAfterMs, askedMaxMs), (bound * (1 + Math.random())) / 2);
    const rest = new AbortController();
    const end = onAbort(signal, () => {
      rest.abort();
    });
    if (f.unasked) this.#silence = rest;
    await sleep(pauseMs - againMinMs / 2, rest.signal, true);
    end();
    this.#silence = undefined;
    return !signal.aborted;
  }

  /**
   * Reconciles what is left before the client ends, for so long. `run` is over by then.
   * The failure is why something remains, where that is known.
   */
  async drain(boundMs: number): Promise<Failure | undefined> {
    const until = leaseClock() + boundMs;
    const over = new AbortController();
    const timer = setTimeout(() => {
      over.abort();
    }, boundMs);
    try {
      let last: Failure | undefined;
      for (let failures = 0; ; failures++) {
        const did = await this.#pass.round(over.signal);
        if (did.failure === undefined) {
          if (!did.more) return undefined;
          if (over.signal.aborted) return last;
          continue;
        }
        if (last === undefined || !over.signal.aborted) last = did.failure;
        const bound = backoff(againMinMs, drainAgainMaxMs, failures);
        const pauseMs = Math.max(did.failure.retryAfterMs, Math.random() * bound);
        if (until - leaseClock() <= pauseMs || !(await sleep(pauseMs, over.signal))) return last;
      }
    } finally {
      clearTimeout(timer);
    }
  }
}
