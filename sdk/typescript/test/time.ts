/** Helpers that keep tests in real time independent of the machine's speed. */

/** Bounds a wait for something that must happen. It only ends a test that hangs. */
export const hangTimeoutMs = 120_000;

const realSetTimeout = setTimeout;

/** Polls in real time, even under fake timers. Raise `intervalMs` if the condition is costly. */
export async function waitUntil(condition: () => boolean | Promise<boolean>, intervalMs = 5): Promise<void> {
  for (let waitedMs = 0; !(await condition()); waitedMs += intervalMs) {
    if (waitedMs >= hangTimeoutMs) throw new Error(`still false after ${hangTimeoutMs} ms: ${String(condition)}`);
    await new Promise((resolve) => realSetTimeout(resolve, intervalMs));
  }
}

/**
 * Stops the clocks that the client measures leases with, until the returned function is called.
 * The client discards a grant that arrives after its lease, so a test with a short lease stops
 * them until its handler starts. Timers keep running.
 */
export function stopClocks(): () => void {
  const running = { monotonic: performance.now.bind(performance), wall: Date.now };
  const [monotonic, wall] = [performance.now(), Date.now()];
  performance.now = () => monotonic;
  Date.now = () => wall;
  return () => {
    performance.now = running.monotonic;
    Date.now = running.wall;
  };
}
