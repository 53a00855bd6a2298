import { sleep } from "../runtime/clock.js";

const pollMs = 20;

/**
 * Waits up to `ms` for another request to make `done` true, and reports whether it did. It polls, because on workerd a
 * request cannot rely on another one to wake it.
 */
export async function poll(ms: number, done: () => boolean): Promise<boolean> {
  const endMs = performance.now() + ms;
  while (!done()) {
    const leftMs = endMs - performance.now();
    if (leftMs <= 0) return false;
    await sleep(Math.min(leftMs, pollMs));
  }
  return true;
}
