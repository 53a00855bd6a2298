import { onAbort } from "../runtime/abort.js";
import { sleep } from "../runtime/clock.js";
import { Failure } from "../transport/errors.js";
import type { RPCOptions } from "../transport/rpc-caller.js";
import type { CallRunner } from "./retry.js";

/**
 * Sends a read, and sends it again if there is no response after `hedgingMs` and the retry budget allows it. The first
 * successful response wins, and the other request is canceled.
 */
export async function hedge<R>(runner: CallRunner, options: RPCOptions, read: (options: RPCOptions) => Promise<R>): Promise<R> {
  const { hedgingMs } = runner.config;
  if (hedgingMs <= 0) return read(options);
  const controller = new AbortController();
  const cancel = (): void => {
    controller.abort(options.signal?.reason);
  };
  const unsubscribe = onAbort(options.signal, cancel);
  const send = (): Promise<R> => read({ ...options, signal: controller.signal });
  const first = send();
  let hedgeSent = false;
  const second = sleep(hedgingMs, controller.signal).then((due) => {
    hedgeSent = due && runner.budget.spend(new Failure("lookup", "UNAVAILABLE"));
    return hedgeSent ? send() : first;
  });
  first.catch(() => {
    if (!hedgeSent) cancel(); // fail at once instead of waiting for the hedge
  });
  try {
    return await Promise.any([first, second]);
  } catch (error) {
    throw error instanceof AggregateError ? error.errors[0] : error;
  } finally {
    unsubscribe();
    cancel();
  }
}
