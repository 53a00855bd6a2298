/**
 * Many who wait for one signal. A program has one signal for its end and passes it to all
 * of its calls; Node warns of a signal with more than ten listeners, and looks through all
 * of them whenever another comes. So a signal gets one listener, which calls those here.
 */

interface Waiting {
  readonly all: Set<() => void>;
  readonly ring: () => void;
}

const waiting = new WeakMap<AbortSignal, Waiting>();

/** Calls `left` when the signal is aborted, and not for one that is already. The function returned ends that. */
export function onAbort(signal: AbortSignal | undefined, left: () => void): () => void {
  if (signal === undefined) return () => undefined;
  const w = waiting.get(signal) ?? listened(signal);
  // Of its own for each: the same function may wait more than once.
  const one = (): void => {
    left();
  };
  w.all.add(one);
  return () => {
    if (!w.all.delete(one) || w.all.size > 0) return;
    signal.removeEventListener("abort", w.ring);
    waiting.delete(signal);
  };
}

function listened(signal: AbortSignal): Waiting {
  const all = new Set<() => void>();
  const ring = (): void => {
    waiting.delete(signal);
    for (const one of all) one();
  };
  const w = { all, ring };
  waiting.set(signal, w);
  signal.addEventListener("abort", ring, { once: true });
  return w;
}
