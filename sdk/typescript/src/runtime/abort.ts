/**
 * Many who wait for one signal. A program has one signal for its end and passes it to all
 * of its calls; Node warns of a signal with more than ten listeners, and looks through all
 * of them whenever another comes. So a signal gets one listener, which calls those here.
 */

interface Subscribers {
  readonly callbacks: Set<() => void>;
  readonly dispatch: () => void;
}

const subscribers = new WeakMap<AbortSignal, Subscribers>();

/** Calls `left` when the signal is aborted, and not for one that is already. The function returned ends that. */
export function onAbort(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (signal === undefined) return () => undefined;
  const w = subscribers.get(signal) ?? listen(signal);
  // Of its own for each: the same function may wait more than once.
  const wrapper = (): void => {
    callback();
  };
  w.callbacks.add(wrapper);
  return () => {
    if (!w.callbacks.delete(wrapper) || w.callbacks.size > 0) return;
    signal.removeEventListener("abort", w.dispatch);
    subscribers.delete(signal);
  };
}

function listen(signal: AbortSignal): Subscribers {
  const callbacks = new Set<() => void>();
  const dispatch = (): void => {
    subscribers.delete(signal);
    for (const wrapper of callbacks) wrapper();
  };
  const w = { callbacks, dispatch };
  subscribers.set(signal, w);
  signal.addEventListener("abort", dispatch, { once: true });
  return w;
}
