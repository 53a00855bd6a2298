/** An in-memory table of events that an attempt holds, so that a client does not run them again during an outage. */

import { leaseClock } from "../runtime/clock.js";

const keysMax = 1 << 16;
/** The minimum interval between scans of a full table for expired leases. Each scan visits every entry. */
const sweepEveryMs = 1000;

export interface Holder {
  readonly attemptId: string;
  /** The remaining lease, which is positive and may be Infinity. */
  readonly leftMs: number;
}

/** Maps event keys to their holders. Leases expire lazily, without timers. */
export class LeaseTable {
  readonly #keys = new Map<string, { readonly attemptId: string; readonly untilMs: number }>();
  #sweptAt = -Infinity;

  readonly #clock: () => number;

  constructor(clock: () => number = leaseClock) {
    this.#clock = clock;
  }

  /**
   * Records that an attempt holds a key until `untilMs` on this table's clock, replacing the attempt's earlier expiry.
   * Returns false if another attempt holds the key or the table is full.
   */
  add(key: string, attemptId: string, untilMs: number): boolean {
    const now = this.#clock();
    const lease = this.#keys.get(key);
    if (lease === undefined && !this.#ensureCapacity(now)) return false;
    if (lease !== undefined && lease.attemptId !== attemptId && now < lease.untilMs) return false;
    this.#keys.set(key, { attemptId, untilMs });
    return true;
  }

  drop(key: string, attemptId: string): void {
    if (this.#keys.get(key)?.attemptId === attemptId) this.#keys.delete(key);
  }

  holder(key: string): Holder | undefined {
    const lease = this.#keys.get(key);
    const leftMs = (lease?.untilMs ?? 0) - this.#clock();
    return lease !== undefined && leftMs > 0 ? { attemptId: lease.attemptId, leftMs } : undefined;
  }

  /** Reports whether another key fits. If the table is full, it first removes expired leases. */
  #ensureCapacity(now: number): boolean {
    if (this.#keys.size < keysMax) return true;
    if (now - this.#sweptAt < sweepEveryMs) return false;
    this.#sweptAt = now;
    for (const [key, { untilMs }] of this.#keys) if (now >= untilMs) this.#keys.delete(key);
    return this.#keys.size < keysMax;
  }
}
