import { backoff } from "../../runtime/clock.js";

/** The first and the longest backoff. */
export type Delays = readonly [baseMs: number, maxMs: number];
export const pollDelays: Delays = [20, 2000];
export const pauseDelays: Delays = [250, 5000];
/** Limits the backoff after a failure, and the delay that a server can ask for. */
export const retryDelayMaxMs = 60_000;
/** Lets the broker store earlier acknowledgements before a run that is likely to crash. */
export const settleTimeMs = 1000;
/** After a configuration error, the worker can still park prefetched messages that are near the delivery limit. */
export const stopGraceMs = 500;

/** The backoff before retry `n`, counted from 0. `random` is in [0,1). */
export function delay([baseMs, maxMs]: Delays, n: number, random: number): number {
  return (backoff(baseMs, Math.max(baseMs, maxMs), n) * (1 + random)) / 2;
}
