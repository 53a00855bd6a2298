/**
 * Lets a message's handler run while no other does. If the process then crashes, the consumer knows which message to
 * blame.
 */

import { after, deadline } from "../runtime/clock.js";
import { Semaphore, sleepUnless } from "./wait.js";

/** A group of attempts that may run concurrently: all that have entered since an attempt last ran alone. */
interface Cohort {
  size: number;
  /** Created when an attempt starts waiting to run alone. Its signal fires when the whole cohort has finished. */
  drained?: AbortController;
}

/** Like a read-write lock, but it waits for a holder only up to a time limit, because a handler can hang. */
export class IsolationLock {
  readonly #turn = new Semaphore(1);
  #running: Cohort = { size: 0 };
  /** The number of attempts that run alone or are waiting to. */
  #wanted = 0;
  #reopened = new AbortController();

  /** Whether an attempt runs alone, or waits to. */
  get wanted(): boolean {
    return this.#wanted > 0;
  }

  /** Waits until no attempt wants to run alone, or the signal aborts. Returns the function that unlocks. */
  async enter(signal: AbortSignal): Promise<() => void> {
    while (this.#wanted > 0 && !signal.aborted) await sleepUnless(Infinity, [this.#reopened.signal, signal]);
    const cohort = this.#running;
    cohort.size++;
    return () => {
      if (--cohort.size === 0) cohort.drained?.abort();
    };
  }

  /** Waits up to `limitMs` for running attempts, and then keeps others out for up to `limitMs`. The signal ends the wait. */
  async enterAlone(signal: AbortSignal, limitMs: number): Promise<() => void> {
    this.want(1);
    if (!(await this.#turn.acquire([signal]))) {
      this.want(-1);
      return () => undefined;
    }
    // Count later attempts in a new cohort. If one in the old cohort hangs, the next `enterAlone` will not wait for it
    // again.
    const cohort = this.#running;
    this.#running = { size: 0 };
    cohort.drained = new AbortController();
    if (cohort.size > 0) await sleepUnless(limitMs, [cohort.drained.signal, signal]);
    let left = false;
    const leave = (): void => {
      if (left) return;
      left = true;
      stopTimer();
      this.#turn.release();
      this.want(-1);
    };
    const stopTimer = after(limitMs, leave);
    return leave;
  }

  /** While the sum is positive, no normal attempt enters. */
  want(delta: number): void {
    if (this.#wanted === 0) this.#reopened = new AbortController();
    this.#wanted += delta;
    if (this.#wanted === 0) this.#reopened.abort();
  }
}

/** How long an isolated handler may block other messages. A single crash is usually not the message's fault. */
const briefIsolationMs = 5000;

/** Waits only briefly for its turn, because a crash can interrupt many events. Returns the function that unlocks. */
export function isolateBriefly(lock: IsolationLock, stop: AbortSignal): Promise<() => void> {
  const turn = deadline(2 * briefIsolationMs, stop);
  return lock.enterAlone(turn.signal, briefIsolationMs).finally(turn.clear);
}
