/** Makes the leases of a batch renew in one request. Timers of their own would fire one by one, even without jitter. */

import type { ClaimOptions } from "../api/call.js";
import { onAbort } from "../runtime/abort.js";
import { alarm, leaseClock } from "../runtime/clock.js";

interface Waiter {
  /** Half of its wait is over then. The limit keeps a short lease from setting the pace of a long one. */
  readonly earliestMs: number;
  readonly wake: () => void;
}

export class RenewalGroup {
  readonly #waiters = new Set<Waiter>();

  /** Like `alarm`, but calls back early if another renewal of the group is due. */
  alarm(untilMs: number, callback: () => void): () => void {
    const cancel = (): void => {
      stop();
      this.#waiters.delete(waiter);
    };
    const wake = (): void => {
      cancel();
      callback();
    };
    const waiter = { earliestMs: Math.min((leaseClock() + untilMs) / 2, untilMs), wake };
    const stop = alarm(untilMs, () => this.#wakeAll());
    this.#waiters.add(waiter);
    return cancel;
  }

  /** Like a background `sleep`, but may end early as `alarm` does. */
  sleep(ms: number, signal: AbortSignal): Promise<boolean> {
    return new Promise((resolve) => {
      const end = (): void => {
        cancel();
        unsubscribe();
        resolve(!signal.aborted);
      };
      const cancel = this.alarm(leaseClock() + ms, end);
      const unsubscribe = onAbort(signal, end);
      if (signal.aborted) end();
    });
  }

  #wakeAll(): void {
    const nowMs = leaseClock();
    for (const waiter of this.#waiters) if (waiter.earliestMs <= nowMs) waiter.wake();
  }
}

/** As a registered symbol, it works across copies of the package. As an option, it passes through a wrapper of the client. */
const groupKey: unique symbol = Symbol.for("warifu.renewalGroup");

interface GroupOption {
  readonly [groupKey]?: RenewalGroup;
}

/** The calls of `do` that get the returned options renew their leases together. */
export function inRenewalGroup(options: ClaimOptions | undefined, group = new RenewalGroup()): ClaimOptions & GroupOption {
  return { ...options, [groupKey]: group };
}

export function renewalGroupOf(options: object | undefined): RenewalGroup | undefined {
  const own: GroupOption | undefined = options;
  return own?.[groupKey];
}
