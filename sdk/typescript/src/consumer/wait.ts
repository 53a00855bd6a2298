/** Waiting primitives for the consumer loop and the broker adapters. */

import { onAbort } from "../runtime/abort.js";
import { after, deadline } from "../runtime/clock.js";

export type Signals = readonly (AbortSignal | undefined)[];

export async function sleepUnless(ms: number, signals: Signals): Promise<void> {
  if (ms <= 0 || signals.some((signal) => signal?.aborted)) return;
  let cleanups: (() => void)[] = [];
  await new Promise<void>((resolve) => {
    cleanups = signals.map((signal) => onAbort(signal, resolve));
    if (ms !== Infinity) cleanups.push(after(ms, resolve));
  });
  for (const cleanup of cleanups) cleanup();
}

/** Waits for `work`, but resolves to undefined if the signal aborts before it settles. A later rejection is ignored. */
export function unlessAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    if (signal.aborted) resolve(undefined);
    const remove = onAbort(signal, () => resolve(undefined));
    void Promise.resolve(work).then(resolve, reject).then(remove);
  });
}

/** Adds a timeout and an abort signal to a library call that supports neither. The call itself may continue. */
export async function within<T>(ms: number, call: () => T | Promise<T>, stop?: AbortSignal): Promise<T> {
  const limit = deadline(ms, stop);
  try {
    limit.signal.throwIfAborted();
    const expired = new Promise<never>((_, reject) => {
      onAbort(limit.signal, () => reject(new Error(stop?.aborted === true ? "stopped" : `no response within ${ms} ms`)));
    });
    return await Promise.race([expired, call()]);
  } finally {
    limit.clear();
  }
}

/** Wakes a single waiter. A notification without a waiter is lost, so check the awaited condition before every `wait`. */
export class Wakeup {
  #wake: (() => void) | undefined;

  notify(): void {
    this.#wake?.();
  }

  async wait(stop: AbortSignal): Promise<void> {
    if (stop.aborted) return;
    const remove = onAbort(stop, () => this.notify());
    await new Promise<void>((resolve) => (this.#wake = resolve));
    remove();
  }
}

export class Semaphore {
  #free: number;
  readonly #waiting = new Set<(acquired: boolean) => void>();

  constructor(size: number) {
    this.#free = size;
  }

  get exhausted(): boolean {
    return this.#free === 0;
  }

  /** Takes a permit, first come, first served. Returns false if one of the signals aborts before a permit is free. */
  acquire(signals: Signals): Promise<boolean> | boolean {
    if (signals.some((signal) => signal?.aborted)) return false;
    if (this.#free > 0) {
      this.#free--;
      return true;
    }
    return new Promise((resolve) => {
      const wake = (acquired: boolean): void => {
        this.#waiting.delete(wake);
        for (const remove of listeners) remove();
        resolve(acquired);
      };
      const listeners = signals.map((signal) => onAbort(signal, () => wake(false)));
      this.#waiting.add(wake);
    });
  }

  release(): void {
    const [next] = this.#waiting;
    if (next === undefined) this.#free++;
    else next(true);
  }
}

/**
 * Calls `beat` at every interval, for example to keep a message reserved at the broker. The returned function stops the
 * timer and waits for a running beat, which could otherwise reserve the message again after it is released.
 */
export function startHeartbeat(intervalMs: number, beat: () => Promise<unknown>): () => Promise<unknown> {
  let running: Promise<unknown> | undefined;
  const timer = setInterval(() => {
    running ??= beat().finally(() => (running = undefined));
  }, intervalMs);
  return async () => {
    clearInterval(timer);
    return running;
  };
}
