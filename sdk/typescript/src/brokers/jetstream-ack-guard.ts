/**
 * Withholds acknowledgements once their consumer has been deleted. An acknowledgement names only the consumer and a
 * sequence number, so in a recreated stream it would remove another message.
 */

import { type Consumer, JetStreamApiCodes, JetStreamApiError } from "@nats-io/jetstream";

/** Limits the checks, because each is a request to the consumer's leader. */
const intervalMs = 1000;
const missing: readonly number[] = [JetStreamApiCodes.StreamNotFound, JetStreamApiCodes.ConsumerNotFound];

export class AckGuard {
  #checkedAt = performance.now();
  #checking: Promise<void> | undefined;
  #replaced = false;

  constructor(
    private readonly pull: Consumer,
    private readonly created: string,
  ) {}

  /** Makes the next acknowledgement check the consumer. */
  doubt(): void {
    this.#checkedAt = -Infinity;
  }

  throwIfReplaced(): void {
    if (this.#replaced) throw new Error("the consumer was deleted after it delivered a message");
  }

  async allow(): Promise<void> {
    if (!this.#replaced && performance.now() - this.#checkedAt >= intervalMs) {
      await (this.#checking ??= this.#check().finally(() => (this.#checking = undefined)));
    }
    this.throwIfReplaced();
  }

  async #check(): Promise<void> {
    try {
      this.#replaced = (await this.pull.info()).created !== this.created;
      this.#checkedAt = performance.now();
    } catch (error) {
      this.#replaced = error instanceof JetStreamApiError && missing.includes(error.code);
      throw error;
    }
  }
}
