/**
 * Shares one listener among all subscribers to an abort signal. Programs often pass one shutdown signal to every call,
 * and a listener per call would not scale: Node warns about more than ten, and scans them all whenever one is added.
 */

interface Subscribers {
  readonly callbacks: Set<() => void>;
  readonly dispatch: () => void;
}

const subscribers = new WeakMap<AbortSignal, Subscribers>();

/** Calls `callback` when the signal aborts, unless it has already aborted. Returns a function that unsubscribes. */
export function onAbort(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (signal === undefined) return () => undefined;
  const entry = subscribers.get(signal) ?? listen(signal);
  // The wrapper lets the same function subscribe more than once.
  const wrapper = (): void => {
    callback();
  };
  entry.callbacks.add(wrapper);
  return () => {
    if (!entry.callbacks.delete(wrapper) || entry.callbacks.size > 0) return;
    signal.removeEventListener("abort", entry.dispatch);
    subscribers.delete(signal);
  };
}

/** Aborts the controller when the signal aborts, or has. Returns a function that unsubscribes. */
export function forwardAbort(signal: AbortSignal | undefined, controller: AbortController): () => void {
  const abort = (): void => controller.abort(signal?.reason);
  if (signal?.aborted === true) abort();
  return onAbort(signal, abort);
}

function listen(signal: AbortSignal): Subscribers {
  const callbacks = new Set<() => void>();
  const dispatch = (): void => {
    subscribers.delete(signal);
    for (const wrapper of callbacks) wrapper();
  };
  const entry = { callbacks, dispatch };
  subscribers.set(signal, entry);
  signal.addEventListener("abort", dispatch, { once: true });
  return entry;
}

const checkKey = Symbol("check");
type CheckedSignal = AbortSignal & { [checkKey]?: (() => unknown) | undefined };

function checkedAborted(this: CheckedSignal): boolean {
  this[checkKey]?.();
  return Reflect.get(AbortSignal.prototype, "aborted", this);
}

function checkedThrowIfAborted(this: CheckedSignal): void {
  if (this.aborted) throw this.reason;
}

/**
 * Makes `aborted` and `throwIfAborted` call `check` first, which may abort the signal. Synchronous work delays the timer
 * that would abort it, so without this the signal would let a handler continue after its time is up.
 */
export function checkOnRead(signal: AbortSignal, check: () => unknown): void {
  // All signals share the functions. A getter of its own would give each signal a new hidden class.
  Object.defineProperties(signal, {
    [checkKey]: { value: check, writable: true },
    aborted: { get: checkedAborted },
    throwIfAborted: { value: checkedThrowIfAborted },
  });
}

/** Drops the check. A signal can stay in memory long after its call, and would keep all that the check refers to. */
export function stopChecking(signal: CheckedSignal): void {
  signal[checkKey] = undefined;
}
