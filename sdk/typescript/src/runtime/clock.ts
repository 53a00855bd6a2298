/** The time by which leases end, and waits of any length. */

import { onAbort } from "./abort.js";

/** How far the wall clock may run ahead of the monotonic one before it is believed. */
const aheadMaxMs = 1000;
/** Timers take 31 bits, and go off at once above; a longer wait is a chain of them. */
export const timerMaxMs = 2 ** 31 - 1;
/** How often an alarm looks whether the machine slept meanwhile. */
const alarmPollMs = 10_000;

/** What `setTimeout` returns: an object in Node, Bun and Deno, a number in browsers. */
export type Timer = ReturnType<typeof setTimeout> | number;

/**
 * Makes a clock of a monotonic one and the wall's, in milliseconds. It never goes back.
 * Where the monotonic clock stood still while the machine slept, the wall clock shows
 * it, and this clock is moved on for good; it may stay behind by `aheadMaxMs` at most.
 * A wall clock that is put back changes nothing.
 */
export function clockOf(monotonic: () => number, wall: () => number): () => number {
  let offset = 0;
  let lastMonotonic = 0; // of monotonic
  let aheadMin = Infinity; // of what the wall clock is ahead
  return () => {
    const now = monotonic();
    if (now < lastMonotonic) {
      // Another clock took its place, such as a test's: go on from here.
      offset += lastMonotonic - now;
      aheadMin = Infinity;
    }
    lastMonotonic = now;
    const ahead = wall() - now - offset;
    // It is compared with the least: who was put back an hour, and sleeps for less
    // than that, is behind all the same.
    aheadMin = Math.min(aheadMin, ahead);
    if (ahead - aheadMin > aheadMaxMs) offset += ahead - aheadMin;
    return now + offset;
  };
}

/**
 * Returns the time that lease expiry is measured against, in milliseconds. This clock is monotonic and keeps running
 * while the machine sleeps. It starts at the wall clock's time if one is available, so a grant passed to another
 * process expires at about the right time there too.
 */
export const leaseClock: () => number = /* @__PURE__ */ clockOf(
  /* @__PURE__ */ ((begin) => () => begin + performance.now())(/* @__PURE__ */ Date.now() - /* @__PURE__ */ performance.now()),
  () => Date.now(),
);

/** Keeps a timer from holding its process open, where timers do. */
export function unref(timer: Timer): void {
  if (typeof timer === "object") timer.unref();
}

/**
 * Waits for `ms`; none of it where that is not positive. False when `signal` was aborted
 * first; it never rejects. `background`: the wait does not hold the process open.
 */
export function sleep(ms: number, signal?: AbortSignal, background = false): Promise<boolean> {
  return new Promise((resolve) => {
    if (signal?.aborted) {
      resolve(false);
      return;
    }
    const stop = after(
      ms,
      () => {
        unsubscribe();
        resolve(true);
      },
      background,
    );
    const unsubscribe = onAbort(signal, () => {
      stop();
      resolve(false);
    });
  });
}

/** Exponential backoff without jitter: `baseMs`, doubled for each earlier retry, at most `maxMs`. */
export function backoff(baseMs: number, maxMs: number, retries: number): number {
  return Math.min(maxMs, baseMs * 2 ** retries);
}

/** Rings once after `ms`, however long that is; the function returned stops it. */
export function after(ms: number, callback: () => void, background = false): () => void {
  let timer: Timer;
  const step = (left: number): void => {
    const part = Math.min(left, timerMaxMs);
    timer = setTimeout(() => {
      if (left > part) step(left - part);
      else callback();
    }, part);
    if (background) unref(timer);
  };
  step(Math.max(ms, 0));
  return () => {
    clearTimeout(timer);
  };
}

/**
 * Rings once when `leaseClock` has come to `untilMs`, soon after waking where the
 * machine slept through that, and never before. It does not hold the process open. The
 * function returned stops it.
 */
export function alarm(untilMs: number, callback: () => void): () => void {
  let timer: Timer;
  const check = (): void => {
    const left = untilMs - leaseClock();
    if (left <= 0) callback();
    else wait(left);
  };
  // A timer may be early by a part of a millisecond; then it is set once more.
  const wait = (left: number): void => {
    timer = setTimeout(check, Math.min(Math.ceil(Math.max(left, 0)), alarmPollMs));
    unref(timer);
  };
  wait(untilMs - leaseClock());
  return () => {
    clearTimeout(timer);
  };
}

/** A bound of some work: `signal` is aborted when it is over. Whoever made it clears it. */
export interface Deadline {
  readonly signal: AbortSignal;
  /** The time was over, rather than that the outer signal was aborted. */
  readonly passed: () => boolean;
  /** Ends the wait for both. */
  readonly clear: () => void;
}

/**
 * Bounds work by time and by `outer`, whose reason `signal` is aborted with. As
 * AbortSignal.timeout and any, which not all platforms have, and whose timers cannot be
 * cleared.
 */
export function deadline(ms: number, outer?: AbortSignal): Deadline {
  const inner = new AbortController();
  let passed = false;
  const stop = after(ms, () => {
    passed = true;
    unsubscribe();
    inner.abort(new DOMException("timed out", "TimeoutError"));
  });
  const forwardAbort = (): void => {
    stop();
    inner.abort(outer?.reason);
  };
  const unsubscribe = onAbort(outer, forwardAbort);
  if (outer?.aborted) forwardAbort();
  return {
    signal: inner.signal,
    passed: () => passed,
    clear: () => {
      unsubscribe();
      stop();
    },
  };
}
