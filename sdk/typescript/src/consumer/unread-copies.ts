/**
 * A worker that stops during an outage leaves its completions and failure reports in parked copies. Until someone has read
 * them, their events look crashed, and a duplicate in the source would run again. Kafka makes such duplicates itself, because
 * it rereads from the first unfinished record. A worker therefore reads the copies before it believes in a crash.
 */

import type { BrokerSettings } from "./broker.js";
import type { Loop } from "./loop-state.js";
import { sleepUnless } from "./wait.js";

/** The parking destination counts as read once no copy has arrived for the first time, or after the second. */
const [parkedQuietMs, parkedReadMaxMs] = [500, 10_000];

/** The time that a new worker allows for the first parked copies to arrive. Kafka must first rebalance their group. */
export const parkedHeadStartMs = ({ order }: BrokerSettings): number => (order === "per-key" ? 8000 : 1000);

/** Whether a copy from the time of a crash may be unread. A full or paused subscription can hide one for any time. */
export function mayHaveUnreadCopies({ windows, parkedRead }: Loop, crashAgeMs: number): boolean {
  return windows.parking !== undefined && parkedRead < performance.now() - crashAgeMs + parkedQuietMs;
}

/** Fetches all parked copies, whether they are due or not. */
export async function awaitParked(loop: Loop): Promise<void> {
  const { parking } = loop.windows;
  const end = performance.now() + parkedReadMaxMs;
  parking?.addReaders(1);
  for (let seen = -1; parking && seen !== parking.added && performance.now() < end; ) {
    seen = parking.added;
    await sleepUnless(Math.max(loop.parkedReadAt - performance.now(), parkedQuietMs), [loop.stop.signal]);
  }
  parking?.addReaders(-1);
  loop.parkedRead = performance.now();
}
