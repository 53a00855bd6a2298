/** Waiting primitives of the loop and the adapters. */

import { onAbort } from "../abort.js";
import { deadline, sleep } from "../clock.js";

type Signals = readonly (AbortSignal | undefined)[];

/** Sleeps for `ms`, or until one of the signals aborts. */
export async function sleepUnless(ms: number, signals: Signals): Promise<void> {
  if (ms <= 0 || signals.some((signal) => signal?.aborted)) return;
  const any = new AbortController();
  const listeners = signals.map((signal) => onAbort(signal, () => any.abort()));
  await sleep(ms, any.signal);
  for (const remove of listeners) remove();
}

/** Bounds a call of a client that takes no signal. The call itself may continue. */
export async function within<T>(ms: number, call: () => T | Promise<T>, stop?: AbortSignal): Promise<T> {
  const limit = deadline(ms, stop);
  try {
    limit.signal.throwIfAborted();
    const expired = new Promise<never>((_, reject) => {
      onAbort(limit.signal, () => reject(new Error(limit.passed() ? `no response within ${ms} ms` : "stopped")));
    });
    return await Promise.race([expired, call()]);
  } finally {
    limit.clear();
  }
}

/** Wakes one waiter, which checks its condition before every wait. */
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
  readonly #waiting: (() => void)[] = [];

  constructor(size: number) {
    this.#free = size;
  }

  async run<T>(work: () => Promise<T>): Promise<T> {
    if (--this.#free < 0) await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      return await work();
    } finally {
      this.#free++;
      this.#waiting.shift()?.();
    }
  }
}

/** Calls `beat` at every interval. The returned function awaits a running beat, which could otherwise undo a release. */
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
