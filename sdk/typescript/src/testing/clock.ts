/** The in-memory server's clock, which a test controls. */

import type { Micros } from "./rules/record.js";

/**
 * The server's clock, which controls lease expiry and record expiry. It starts at the current time, or at the test
 * server's `start` option, and stays there until you move it. Moving it does not affect the clients' timers, so a
 * handler notices a lost lease only at its next lease renewal.
 */
export interface TestClock {
  /** Returns the server's time. */
  now(): Date;
  /** Moves the clock forward by `ms` milliseconds, or back if `ms` is negative. */
  advance(ms: number): void;
  /** Sets the clock, possibly to an earlier time. */
  set(to: Date): void;
  /**
   * Makes the clock advance with `Date.now()`, including under fake timers, until `stop`. You can still move it to
   * simulate clock skew.
   */
  run(): void;
  /** Stops the clock at its current time. */
  stop(): void;
}

/** The server's internal view of the clock. */
export interface ServerClock extends TestClock {
  micros(): Micros;
  /** Reports whether the clock advances with `Date.now()`. */
  running(): boolean;
}

/** `onChange` is called when the test moves or starts the clock. */
export function newClock(start: Date, onChange: () => void): ServerClock {
  let base: Micros = start.getTime() * 1000;
  let runningSinceMs: number | undefined; // undefined while the clock is stopped
  const micros = (): Micros => base + (runningSinceMs === undefined ? 0 : Date.now() - runningSinceMs) * 1000;
  const setTime = (to: Micros): void => {
    base = Math.trunc(to);
    if (runningSinceMs !== undefined) runningSinceMs = Date.now();
    onChange();
  };
  return {
    micros,
    running: () => runningSinceMs !== undefined,
    now: () => new Date(Math.floor(micros() / 1000)),
    advance: (ms) => { setTime(micros() + ms * 1000); },
    set: (to) => { setTime(to.getTime() * 1000); },
    run: () => {
      runningSinceMs ??= Date.now();
      onChange();
    },
    stop: () => {
      base = micros();
      runningSinceMs = undefined;
    },
  };
}
