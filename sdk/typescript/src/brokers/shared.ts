/** Helpers that the adapters share. */

import { ConfigError, isCopyHeader } from "../consumer/broker.js";

/** The broker denied access. The message names the permission. */
export class DeniedError extends Error {}

/** Rethrows a denial as a configuration error, and any other error unchanged. */
export function failStart(error: unknown): never {
  throw error instanceof DeniedError ? new ConfigError(error.message, { cause: error.cause }) : error;
}

/** A denial before the first read is a configuration error. A later one is retried, because it may be brief. */
export class Access {
  readonly #granted = new Set<string>();

  async read<T>(queue: string, reading: Promise<T>): Promise<T> {
    const result = await (this.#granted.has(queue) ? reading : reading.catch(failStart));
    this.#granted.add(queue);
    return result;
  }
}

/** Returns the headers that a copy inherits. */
export function originalHeaders<T>(headers: Readonly<Record<string, T>>): Record<string, T> {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => !isCopyHeader(name)));
}
