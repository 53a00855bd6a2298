/** Keeps one worker active on a source, while the others stand by. */

import { ConfigError, type Term } from "./broker.js";
import type { Checked } from "./check-settings.js";
import type { Job } from "./job.js";
import type { Loop } from "./loop-state.js";
import type { Settings } from "./options.js";
import { awaitLease } from "./single-active-lease.js";
import { sleepUnless } from "./wait.js";

const resignAfterMs = 45_000;
/** Lets a standby win the next election. */
const resignedPauseMs = 2000;

/** Refuses a set-up in which the option could not keep the order. */
export function checkSingleActive({ singleActive }: Settings, { order, elect, policy }: Checked): void {
  if (singleActive === undefined) return;
  if (order === "none") throw new ConfigError("singleActive cannot keep an order that the source does not have; on SQS, use a FIFO queue");
  if (elect !== undefined) return;
  const { client } = singleActive;
  if (client === undefined) throw new ConfigError("singleActive.client is required, because this broker's adapter cannot elect a worker");
  if (client.observing) throw new ConfigError("singleActive.client cannot hold a lease in observe mode; give it a client of its own");
  if (policy?.onUnavailable === "FAIL_OPEN") {
    throw new ConfigError("singleActive needs a Warifu lease on this broker, so the consumer cannot fail open; use FAIL_CLOSED");
  }
}

/** Stands by until this worker is elected, and then consumes until it stops or loses its term. */
export async function whileActive(loop: Loop, consume: () => Promise<void>): Promise<void> {
  loop.warn("standing by");
  if (loop.lasting.resigned === true) await sleepUnless(resignedPauseMs, [loop.stop.signal]);
  const term = await awaitTerm(loop);
  if (term === undefined) return;
  loop.warn("this worker is active");
  loop.standby = false;
  const consuming = consume();
  const cause = await awaitEndOfTerm(loop, term);
  if (cause !== undefined) loop.warn("this worker is no longer active, and returns its messages", { cause });
  loop.stop.abort();
  await consuming.finally(() => term.end());
}

/**
 * Resolves to why the term ends, or to undefined if the worker stops. A worker that cannot work resigns, because a standby may
 * be able to. It does so once for each outage, because every term uses a delivery of the held messages.
 */
async function awaitEndOfTerm(loop: Loop, { lost }: Term): Promise<string | undefined> {
  const { lasting, stop, windows } = loop;
  const acceptedBefore = loop.accepted();
  for (let workedAt = performance.now(); ; ) {
    await sleepUnless(1000, [lost, stop.signal]);
    if (stop.signal.aborted) return undefined;
    if (lost.aborted) return "it has lost the election";
    if (loop.accepted() > acceptedBefore) lasting.resigned = false;
    if (!loop.disconnected && windows.source?.paused === 0) workedAt = performance.now();
    if (lasting.resigned !== true && performance.now() - workedAt >= resignAfterMs) break;
  }
  lasting.resigned = true;
  return "it cannot fetch or claim messages";
}

async function awaitTerm(loop: Loop): Promise<Term | undefined> {
  for (let n = 0; ; n++) {
    try {
      return await (loop.broker.elect?.(loop.stop.signal) ?? awaitLease(loop));
    } catch (error) {
      loop.afterOutage = true;
      if (!(await loop.awaitRetry("elect", error, n))) return undefined;
    }
  }
}

/** Logs one line for each consumer. */
export function warnIfOrderIsUnsafe(job: Job): void {
  const { settings, lasting, broker: { order = "per-key" } } = job.loop;
  if (job.orderKey === "" || job.from !== "source" || order === "per-key" || settings.singleActive || lasting.orderWarned) return;
  lasting.orderWarned = true;
  const fix = order === "none" ? "use a source that keeps the order, such as a FIFO queue" : "set singleActive";
  job.warn("messages have order keys, but this source does not keep their order across workers", { fix });
}
