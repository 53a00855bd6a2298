/** Limits how long an unprotected run waits for its journal write. */

import { sleep } from "../runtime/clock.js";
import { journalError } from "./journal.js";

const writeTimeoutMs = 10_000;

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
