import { forwardAbort } from "../runtime/abort.js";
import { after } from "../runtime/clock.js";
import type { RPCOptions } from "../transport/rpc-caller.js";

/**
 * Sends a request that is safe to repeat, and repeats it while it is in flight. The nth hedge, counting from 1, is sent
 * after a further `delayMs` if `allow(n)`. The first success wins and cancels the others. It fails once all that were
 * sent have failed. They share the timeout.
 */
export function hedge<R>(
  options: RPCOptions,
  delayMs: number,
  allow: (n: number) => boolean,
  request: (options: RPCOptions, n: number) => Promise<R>,
): Promise<R> {
  if (delayMs <= 0) return request(options, 0);
  const controller = new AbortController();
  const unsubscribe = forwardAbort(options.signal, controller);
  let stopTimer: () => void;
  let inFlight = 0;
  return new Promise<R>((resolve) => {
    const send = (n: number, timeoutMs: number): void => {
      inFlight++;
      const sent = request({ ...options, timeoutMs, signal: controller.signal }, n);
      sent.then(resolve, () => {
        if (--inFlight === 0) resolve(sent); // the last failure is the result
      });
      stopTimer = after(delayMs, () => {
        if (delayMs < timeoutMs && allow(n + 1)) send(n + 1, timeoutMs - delayMs);
      });
    };
    send(0, options.timeoutMs);
  }).finally(() => {
    stopTimer();
    unsubscribe();
    controller.abort();
  });
}
