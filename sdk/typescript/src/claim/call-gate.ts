/** Counts a client's calls in flight, and rejects new ones once it is closed. */

import type { CallOptions } from "../api/call.js";
import type { Op } from "../api/error.js";
import { Failure, answered, type Try } from "../transport/errors.js";
import { checkMs } from "../transport/request.js";
import type { Scope } from "../runtime/call-scope.js";
import { begun, scopeOf } from "../runtime/call-scope.js";

export class Gate {
  #closed = false;
  #calls = 0;
  #quiet: (() => void) | undefined;

  /** Counts a call while it is under way, gives it a scope, and throws its failure. */
  call<T>(op: Op, options: CallOptions | undefined, work: (scope: Scope) => Promise<Try<T>>): Promise<T> {
    if (this.#closed) return Promise.reject(answered(op, "CLOSED").error());
    const fault = checkMs(op, "timeout", options?.timeoutMs);
    if (fault !== undefined) return Promise.reject(fault.error());
    const scope = scopeOf(options);
    this.#calls++;
    // No async functions: each costs a promise more, for every claim.
    return begun(work, scope).then(
      (result) => {
        this.#over(scope);
        if (result instanceof Failure) throw result.error();
        return result;
      },
      (error: unknown) => {
        this.#over(scope);
        throw error;
      },
    );
  }

  #over(scope: Scope): void {
    scope.close();
    if (--this.#calls === 0) this.#quiet?.();
  }

  /** Waits for the calls in flight. */
  async close(): Promise<void> {
    this.#closed = true;
    while (this.#calls > 0) await new Promise<void>((resolve) => (this.#quiet = resolve));
  }
}
