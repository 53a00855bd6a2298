/** Limits how long an unprotected run waits for its journal write. */

import { onAbort } from "../runtime/abort.js";
import { sleep } from "../runtime/clock.js";
import { journalError } from "./journal.js";

const writeTimeoutMs = 10_000;

/** Settles like `work`, unless `signal` aborts before `work` has settled. It then rejects with the signal's reason. */
export function abortable<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return work;
  return new Promise<T>((resolve, reject) => {
    const unsubscribe = onAbort(signal, () => {
      // Like the platform's APIs, reject with the abort reason, which can be any value.
      // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors
      reject(signal.reason);
    });
    void work.then(resolve, reject).finally(unsubscribe);
  });
}

/** Applies a fixed timeout to a write that has no abort signal. */
export async function withTimeout(work: Promise<void>): Promise<void> {
  const controller = new AbortController();
  const timeout = sleep(writeTimeoutMs, controller.signal, true).then((slept) => {
    if (slept) throw journalError("BROKEN", "timed out");
  });
  try {
    await Promise.race([work, timeout]);
  } finally {
    controller.abort();
  }
}
