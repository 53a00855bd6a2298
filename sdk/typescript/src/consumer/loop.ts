/** The state that the subscriptions of one run share. */

import { sleep } from "../clock.js";
import { messageOf } from "../text.js";
import { ConfigError } from "./broker.js";
import { delay, pauseDelays } from "./decide.js";
import type { ConsumerStats, Settings } from "./options.js";
import { Semaphore, within } from "./wait.js";

/** Bounds one keep-alive, acknowledgement, release, copy or close. */
const brokerTimeoutMs = 15_000;
/** The defaults of `maxMissingIds`. */
const missingAtStartMax = 3;
const missingLaterMax = 100;

export class Loop {
  /** Ends fetching and waiting. */
  readonly stop = new AbortController();
  /** Ends running handlers. */
  readonly abort = new AbortController();
  /** Aborts with the first usable message. */
  readonly idSeen = new AbortController();
  readonly handlers: Semaphore;
  #consecutiveMissing = 0;

  constructor(
    readonly settings: Settings,
    readonly stats: ConsumerStats,
  ) {
    this.handlers = new Semaphore(settings.concurrency);
    if (settings.maxMissingIds === Infinity) this.idSeen.abort();
  }

  stopped(): boolean {
    return this.stop.signal.aborted;
  }

  warn(message: string, fields: Readonly<Record<string, unknown>>): void {
    this.settings.logger.warn(`warifu: ${message}`, { consumer: this.settings.name, ...fields });
  }

  /** Backs off after failure `n` of an operation. Returns false if the loop must stop instead. */
  async awaitRetry(operation: string, error: unknown, n: number): Promise<boolean> {
    if (error instanceof ConfigError) this.stop.abort(error);
    if (this.stopped()) return false;
    this.warn("retrying", { operation, error: messageOf(error) });
    return sleep(delay(pauseDelays, n, Math.random()), this.stop.signal);
  }

  /** Runs one broker operation. A failure is only logged: the broker redelivers, and deduplication absorbs that. */
  async call(operation: string, run: () => Promise<void> | void): Promise<boolean> {
    try {
      await within(brokerTimeoutMs, run);
      return true;
    } catch (error) {
      this.stats.brokerErrors++;
      this.warn("broker operation failed", { operation, error: messageOf(error) });
      return false;
    }
  }

  observeId(usable: boolean): void {
    this.#consecutiveMissing = usable ? 0 : this.#consecutiveMissing + 1;
    if (usable && !this.idSeen.signal.aborted) this.idSeen.abort();
  }

  /** Keeps a wrong ID source from dead-lettering a whole queue. */
  checkMissingIds(cause: unknown): void {
    const limit = this.settings.maxMissingIds ?? (this.idSeen.signal.aborted ? missingLaterMax : missingAtStartMax);
    if (this.#consecutiveMissing < limit) return;
    const problem = `${this.#consecutiveMissing} consecutive messages have no usable event ID or content (${messageOf(cause)})`;
    this.stop.abort(new ConfigError(`${problem}; correct the ID source, or set maxMissingIds to Infinity to dead-letter them`));
  }
}
