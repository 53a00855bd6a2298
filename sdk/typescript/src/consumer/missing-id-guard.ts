/** Stops a consumer whose function for reading event IDs is misconfigured, before it dead-letters the whole queue. */

import { messageOf } from "../encoding/text.js";
import { ConfigError } from "./broker.js";

/** Until the consumer has seen a usable ID, a message without one waits this long before it is dead-lettered. */
export const guardGraceMs = 5000;
/** By default, this many consecutive messages without an ID stop the consumer. The limit rises once it has seen an ID. */
const missingAtStartMax = 3;
const missingLaterMax = 100;

export class IdGuard {
  /** Its signal fires when the first message with a usable ID arrives. */
  readonly seen = new AbortController();
  #consecutive = 0;

  constructor(private readonly limit: number | undefined) {
    if (limit === Infinity) this.seen.abort();
  }

  observe(usable: boolean): void {
    this.#consecutive = usable ? 0 : this.#consecutive + 1;
    if (usable && !this.seen.signal.aborted) this.seen.abort();
  }

  check(cause: unknown): ConfigError | undefined {
    if (this.#consecutive < (this.limit ?? (this.seen.signal.aborted ? missingLaterMax : missingAtStartMax))) return undefined;
    const problem = `${this.#consecutive} consecutive messages have no usable event ID or content (${messageOf(cause)})`;
    return new ConfigError(`${problem}; correct the ID source, skip them, or set maxMissingIds to Infinity to dead-letter them`);
  }
}
