/** Knows which keys this client itself holds, so that a second delivery of one is not run beside the first. */

import { leaseClock } from "../runtime/clock.js";

/** How many keys are held at most. */
const keysMax = 1 << 16;
/** The least time between two sweeps of a table that is full: one looks at all keys. */
const sweepEveryMs = 1000;

/** An attempt that holds a key. */
export interface Holder {
  readonly attemptId: string;
  /** For how much longer, more than 0; Infinity where that is until it is dropped. */
  readonly leftMs: number;
}

/** The keys that are held, by their attempts. It starts no timers. */
export class LeaseTable {
  /** How many keys were not tracked for want of room so far. */
  untracked = 0;

  readonly #keys = new Map<string, { readonly attemptId: string; readonly untilMs: number }>();
  #sweptAt = -Infinity;

  readonly #clock: () => number;

  constructor(clock: () => number = leaseClock) {
    this.#clock = clock;
  }

  /**
   * Notes that an attempt holds a key until a time of the clock, or until `drop` where that
   * is Infinity. An attempt that holds it already holds it until then instead.
   *
   * False: another attempt holds it, which `held` then tells, or there is no room and the
   * key is not tracked.
   */
  add(key: string, attemptId: string, untilMs: number): boolean {
    const now = this.#clock();
    const lease = this.#keys.get(key);
    if (lease === undefined && !this.#ensureCapacity(now)) {
      this.untracked++;
      return false;
    }
    if (lease !== undefined && lease.attemptId !== attemptId && now < lease.untilMs) return false;
    this.#keys.set(key, { attemptId, untilMs });
    return true;
  }

  /** Ends the hold of an attempt on a key, if there is one. */
  drop(key: string, attemptId: string): void {
    if (this.#keys.get(key)?.attemptId === attemptId) this.#keys.delete(key);
  }

  /** The attempt that holds a key; undefined where none does. */
  holder(key: string): Holder | undefined {
    const lease = this.#keys.get(key);
    const leftMs = (lease?.untilMs ?? 0) - this.#clock();
    return lease !== undefined && leftMs > 0 ? { attemptId: lease.attemptId, leftMs } : undefined;
  }

  /** Makes room for one more key where it can, by dropping what lapsed. */
  #ensureCapacity(now: number): boolean {
    if (this.#keys.size < keysMax) return true;
    if (now - this.#sweptAt < sweepEveryMs) return false;
    this.#sweptAt = now;
    for (const [key, { untilMs }] of this.#keys) if (now >= untilMs) this.#keys.delete(key);
    return this.#keys.size < keysMax;
  }
}
