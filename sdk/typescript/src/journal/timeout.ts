/** Limits how long an unprotected run waits for its journal write. */

import { after } from "../runtime/clock.js";
import { journalError } from "./journal.js";

const writeTimeoutMs = 10_000;

/** Applies a fixed timeout to a write that has no abort signal. */
export function withTimeout(work: Promise<void>): Promise<void> {
  return new Promise((resolve, reject) => {
    const stopTimer = after(writeTimeoutMs, () => reject(journalError("BROKEN", "timed out")), true);
    work.finally(stopTimer).then(resolve, reject);
  });
}
