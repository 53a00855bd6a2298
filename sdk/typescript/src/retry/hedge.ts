import { onAbort } from "../runtime/abort.js";
import type { RPCOptions } from "../transport/rpc-caller.js";
import { sleep } from "../runtime/clock.js";
import type { Core } from "./call-runner.js";
import { Failure } from "../transport/errors.js";

/**
 * Makes a read, and makes it once more when it has not been answered after the client's
 * `hedgingMs` and the budget of resends pays for it. The first answer counts; the other
 * request is ended.
 */
export async function hedged<R>(core: Core, options: RPCOptions, read: (options: RPCOptions) => Promise<R>): Promise<R> {
  const { hedgingMs } = core.config;
  if (hedgingMs <= 0) return read(options);
  const over = new AbortController();
  const end = (): void => {
    over.abort(options.signal?.reason);
  };
  const unheard = onAbort(options.signal, end);
  const send = (): Promise<R> => read({ ...options, signal: over.signal });
  const first = send();
  let twice = false;
  const second = sleep(hedgingMs, over.signal).then((due) => {
    twice = due && core.budget.spend(new Failure("lookup", "UNAVAILABLE"));
    return twice ? send() : first;
  });
  first.catch(() => {
    if (!twice) end(); // nothing is left to wait for
  });
  try {
    return await Promise.any([first, second]);
  } catch (error) {
    throw error instanceof AggregateError ? error.errors[0] : error;
  } finally {
    unheard();
    end();
  }
}
