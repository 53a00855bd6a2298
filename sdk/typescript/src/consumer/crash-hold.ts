/**
 * Healthy events look like the cause of a crash while something else keeps killing the worker. A suspect therefore waits
 * for one retry period before its last try. It normally waits as a parked copy. If the copy has no room for its schedule,
 * the message waits in place, and a verdict keeps the time across restarts.
 */

import { utf8 } from "../encoding/text.js";
import { deadline } from "../runtime/clock.js";
import { bookkeepingTimeoutMs, markerId } from "./crash-marker.js";
import type { Job } from "./job.js";
import { emptySchedule } from "./retry-schedule.js";
import { parkIfFits } from "./scheduled-wait.js";
import type { Supervisor } from "./supervisor.js";

/** Parks or holds a message whose isolated run has crashed. Returns whether it parked the message. */
export async function deferSuspect(
  job: Job,
  run: Pick<Supervisor, "record"> & { readonly number: number },
  cause: unknown,
): Promise<boolean> {
  const { periodMs } = job.loop.retryPolicy();
  job.schedule = { ...emptySchedule, next: Math.ceil(Date.now() + periodMs), attempt: run.number };
  const parked = await parkIfFits(job, "CRASHED", cause);
  if (parked !== undefined) return parked;
  job.schedule = emptySchedule; // a later delivery gets the time from the verdict
  const waitMs = Math.min((await heldSince(job, run.record)) + periodMs - Date.now(), periodMs);
  if (waitMs > 0) {
    const fields = { wait_ms: waitMs, fix: "raise the parking destination's size limit" };
    job.warn("message waits for its last try, because it is too large to park", fields);
    job.window.yield(job);
  }
  if (await job.wait(waitMs)) [job.held, job.suspicion] = [true, "crashedAgain"];
  return false;
}

/** Returns when the first delivery of the event began to wait in place. */
async function heldSince(job: Job, record: Supervisor["record"]): Promise<number> {
  const [now, limit] = [Date.now(), deadline(bookkeepingTimeoutMs, job.loop.stop.signal)];
  try {
    const stored = await record?.(`${markerId(job.identity)}/held`, utf8(String(now)), limit.signal);
    return Number(new TextDecoder().decode(stored)) || now;
  } catch (error) {
    job.warn("a crash verdict was not shared", { error });
    return now;
  } finally {
    limit.clear();
  }
}
