/** Counts a client's calls in flight, and rejects new ones once it is closed. */

import type { CallOptions } from "../api/call.js";
import type { Op } from "../api/error.js";
import { type Scope, scopeOf } from "../runtime/call-scope.js";
import { keepAlive } from "../runtime/workerd.js";
import { type Try, Failure, notAppliedError } from "../transport/errors.js";
import { checkMs } from "../transport/request.js";

export class CallGate {
  #closed = false;
  #calls = 0;
  #onIdle: (() => void) | undefined;

  /**
   * Runs `work` and counts it as in flight. Its `Scope` carries the call's timeout and abort signal. A returned
   * `Failure` is thrown as a `WarifuError`.
   */
  call<T>(op: Op, options: CallOptions | undefined, work: (scope: Scope) => Promise<Try<T>>): Promise<T> {
    if (this.#closed) return Promise.reject(notAppliedError(op, "CLOSED").error());
    const failure = checkMs(op, "timeout", options?.timeoutMs);
    if (failure !== undefined) return Promise.reject(failure.error());
    const scope = scopeOf(options);
    this.#calls++;
    // An async function would allocate one more promise for every claim.
    return keepAlive(promiseTry(work, scope)).then(
      (result) => {
        this.#finish(scope);
        if (result instanceof Failure) throw result.error();
        return result;
      },
      (error: unknown) => {
        this.#finish(scope);
        throw error;
      },
    );
  }

  #finish(scope: Scope): void {
    scope.close();
    if (--this.#calls === 0) this.#onIdle?.();
  }

  /** Waits for the calls in flight. */
  async close(): Promise<void> {
    this.#closed = true;
    while (this.#calls > 0) await new Promise<void>((resolve) => (this.#onIdle = resolve));
  }
}

/** Calls `work`, and turns a synchronous exception, such as one from invalid arguments, into a rejection. */
function promiseTry<T>(work: (scope: Scope) => Promise<T>, scope: Scope): Promise<T> {
  try {
    return work(scope);
  } catch (error) {
    return Promise.reject(error instanceof Error ? error : new Error(String(error)));
  }
}
