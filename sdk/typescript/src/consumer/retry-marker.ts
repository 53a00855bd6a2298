/**
 * A message that waits in place has no copy to carry its schedule. Each restart would begin its period anew, so frequent
 * deploys would block its key for good. Once it has failed for a while, the worker therefore records a dummy event, the
 * retry marker. Its result is the period's start, in Unix milliseconds.
 */

import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";
import { deadline } from "../runtime/clock.js";
import { bookkeepingTimeoutMs } from "./crash-marker.js";
import type { Job } from "./job.js";
import { mayPark } from "./scheduled-wait.js";
import type { Supervisor } from "./supervisor.js";

/**
 * Gives the fraction of the period for which a worker must itself see a message fail before it uses the marker. A message
 * that only met a long outage thus still gets that much time.
 */
const markerDivisor = 20;

/** Moves the start of the schedule back to that of an earlier delivery. */
export async function adoptRetryMarker(job: Job, { record }: Supervisor): Promise<void> {
  const leadMs = job.loop.retryPolicy().periodMs / markerDivisor;
  const { since } = job.schedule;
  if (record === undefined || job.marked || job.from === "deadLetter" || leadMs === 0 || mayPark(job)) return;
  if (since === 0 || Date.now() - since < leadMs) return;
  const limit = deadline(bookkeepingTimeoutMs, job.loop.completionDeadline.signal);
  try {
    const id = `warifu/retry/${sha256Hex(utf8(job.identity.id))}`; // as in the Go SDK
    const earlier = Number(new TextDecoder().decode(await record(id, utf8(String(Math.round(since))), limit.signal)));
    if (earlier > 0 && earlier < since) job.schedule = { ...job.schedule, since: earlier };
    job.marked = true;
  } catch {
    // The next failure tries again.
  } finally {
    limit.clear();
  }
}
