/** Calls the optional functions `skip` and `orderKey`, which may be async. */

import { isUnavailable } from "./handler.js";
import type { Fields } from "./loop-state.js";

/** A function's result. If it threw `unavailable(...)`, `outage` has that error and `value` is the fallback. */
export interface Called<T> {
  readonly value: T;
  readonly outage?: unknown;
}

/** Returns `fallback` after an error, so that the message is handled normally. It returns a promise only if `call` does. */
export function callOr<T>(
  setting: string,
  call: () => T | PromiseLike<T>,
  fallback: T,
  warn: (text: string, fields: Fields) => void,
): Called<T> | Promise<Called<T>> {
  const failed = (error: unknown): Called<T> => {
    if (isUnavailable(error)) return { value: fallback, outage: error };
    warn("a configured function failed, and its default applies", { setting, error });
    return { value: fallback };
  };
  try {
    const result = call();
    return isPromiseLike(result) ? Promise.resolve(result).then((value) => ({ value }), failed) : { value: result };
  } catch (error) {
    return failed(error);
  }
}

function isPromiseLike<T>(result: T | PromiseLike<T>): result is PromiseLike<T> {
  return typeof result === "object" && result !== null && "then" in result;
}
