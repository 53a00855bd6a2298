/** The in-memory server's records. Changes are synchronous, so they apply in call order. */

import { onAbort } from "../runtime/abort.js";
import type { ServerClock } from "./clock.js";
import { storeUnavailable } from "./errors.js";
import { type Found, type Micros, sweepable } from "./rules/record.js";

export interface Key {
  readonly consumer: string;
  readonly eventId: string;
}

export class Store {
  private readonly entries = new Map<string, NonNullable<Found>>();
  private readonly waiters = new Set<() => void>();
  private highest: Micros = 0;
  private outages = 0;
  /** The number of calls that failed because of an outage. */
  failedCalls = 0;

  constructor(private readonly clock: ServerClock) {}

  /** Returns the store's time, which never goes back even if the clock does. */
  now(): Micros {
    this.highest = Math.max(this.highest, Math.floor(this.clock.micros()));
    return this.highest;
  }

  /** Returns a key's record. It deletes a record that is due for a sweep. */
  read(key: Key): Found {
    if (this.outages > 0) {
      this.failedCalls++;
      throw storeUnavailable;
    }
    const id = idOf(key);
    const found = this.entries.get(id);
    if (found === undefined || !sweepable(found, this.now())) return found;
    this.entries.delete(id);
    return undefined;
  }

  /** Applies a rule to a record, and wakes waiting claims if the record changed. */
  change<T extends { readonly entry: Found }>(key: Key, rule: (found: Found, now: Micros) => T): T {
    const found = this.read(key);
    const changed = rule(found, this.now());
    if (changed.entry !== undefined && changed.entry !== found) {
      this.entries.set(idOf(key), changed.entry);
      this.wake();
    }
    return changed;
  }

  /** Makes the store unavailable until the returned function is called. */
  startOutage(): () => void {
    this.outages++;
    return () => {
      this.outages--;
    };
  }

  get available(): boolean {
    return this.outages === 0;
  }

  get waiting(): number {
    return this.waiters.size;
  }

  wake(): void {
    for (const notify of [...this.waiters]) notify();
  }

  /** Waits for the next change, or for `ms`, or until one of the signals is aborted. */
  async changed(ms: number, signals: readonly AbortSignal[]): Promise<void> {
    if (signals.some((signal) => signal.aborted)) return;
    await new Promise<void>((resolve) => {
      const done = (): void => {
        clearTimeout(timer);
        for (const end of ends) end();
        this.waiters.delete(done);
        resolve();
      };
      const timer = setTimeout(done, ms);
      const ends = signals.map((signal) => onAbort(signal, done));
      this.waiters.add(done);
    });
  }
}

function idOf({ consumer, eventId }: Key): string {
  return `${consumer} ${eventId}`; // no consumer has a space in its name
}
