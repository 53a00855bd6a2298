import { onAbort } from "../runtime/abort.js";
import type { RPCOptions } from "../transport/rpc-caller.js";
import { sleep } from "../runtime/clock.js";
import type { CallRunner } from "./call-runner.js";
import { Failure } from "../transport/errors.js";

/**
 * Makes a read, and makes it once more when it has not been answered after the client's
 * `hedgingMs` and the budget of resends pays for it. The first answer counts; the other
 * request is ended.
 */
export async function hedged<R>(runner: CallRunner, options: RPCOptions, read: (options: RPCOptions) => Promise<R>): Promise<R> {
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
    if (!hedgeSent) cancel(); // nothing is left to wait for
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
