/**
 * Withholds acknowledgements once their consumer has been deleted. An acknowledgement names only the consumer and a
 * sequence number, so in a recreated stream it would remove another message.
 */

import type { Consumer } from "@nats-io/jetstream";
import { isMissing } from "./jetstream-errors.js";

/** Limits the checks, because each is a request to the consumer's leader. */
const intervalMs = 1000;

export class AckGuard {
  #checkedAt = performance.now();
  #checking: Promise<void> | undefined;
  readonly #replaced = new AbortController();

  constructor(
    private readonly pull: Consumer,
    private readonly created: string,
  ) {}

  /** Aborts once the consumer is known to be deleted. */
  get replaced(): AbortSignal {
    return this.#replaced.signal;
  }

  /** Looks for a deletion in the background. */
  watch(): void {
    this.allow().catch(() => undefined);
  }

  /** Makes the next acknowledgement check the consumer. */
  doubt(): void {
    this.#checkedAt = -Infinity;
  }

  async allow(): Promise<void> {
    if (!this.replaced.aborted && performance.now() - this.#checkedAt >= intervalMs) {
      await (this.#checking ??= this.#check().finally(() => (this.#checking = undefined)));
    }
    this.replaced.throwIfAborted();
  }

  async #check(): Promise<void> {
    const created = await this.pull.info().then((info) => info.created, (error: unknown) => {
      if (isMissing(error)) return undefined;
      throw error;
    });
    this.#checkedAt = performance.now();
    if (created !== this.created) this.#replaced.abort(new Error("the consumer was deleted after it delivered a message"));
  }
}
