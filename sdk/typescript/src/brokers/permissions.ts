/** Decides whether a broker's permission error stops the consumer or is retried. */

import { ConfigError } from "../consumer/broker.js";

/** The broker denied access. The message names the permission. */
export class DeniedError extends Error {}

/** Rethrows a denial as a configuration error, and any other error unchanged. */
export function failStart(error: unknown): never {
  throw error instanceof DeniedError ? new ConfigError(error.message, { cause: error.cause }) : error;
}

/**
 * Tracks which queues have been read successfully. If access is denied to a queue that was never read, `read` throws a
 * configuration error. Any other denial may be brief, so it stays an ordinary error, which the consumer retries.
 */
export class Access {
  readonly #granted = new Set<string>();

  async read<T>(queue: string, reading: Promise<T>): Promise<T> {
    const result = await (this.#granted.has(queue) ? reading : reading.catch(failStart));
    this.#granted.add(queue);
    return result;
  }
}
