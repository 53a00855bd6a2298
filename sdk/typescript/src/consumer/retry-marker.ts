/**
 * A message that waits in place has no copy to carry its schedule. Each restart would begin its period anew, so frequent
 * deploys would block its key for good. The worker therefore records a dummy event, a retry marker, for each slice of the
 * period that has passed. A later delivery gets credit for the markers that it finds. Unlike a start time, they leave out
 * outages and time without a worker.
 */

import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";
import { deadline } from "../runtime/clock.js";
import { bookkeepingTimeoutMs } from "./crash-marker.js";
import type { Job } from "./job.js";
import { credited } from "./retry-schedule.js";

const slicesPerPeriod = 20;

/** Follows each failure that counts. A schedule that the job has inherited already reflects the markers of its own time. */
export function beginMarkers(job: Job, record: Job["markers"]["record"]): void {
  const [sliceMs, now] = [job.loop.retryPolicy().periodMs / slicesPerPeriod, Date.now()];
  if (sliceMs > 0 && job.markers.began === 0) {
    job.markers = { count: Math.floor((now - job.schedule.since) / sliceMs), began: now };
  }
  job.markers.record = record;
}

/**
 * Returns how often the job records a marker, or 0 if it needs none. After an unknown outcome, even a message that may be
 * parked waits in place for its lease.
 */
function markerIntervalMs(job: Job): number {
  const { markers, from, schedule } = job;
  const needsNone = job.mayPark() && (from === "parking" || schedule.costly === 0);
  if (markers.record === undefined || from === "deadLetter" || schedule.since === 0 || needsNone) return 0;
  return job.loop.retryPolicy().periodMs / slicesPerPeriod;
}

/** Records the markers that are due, and advances the schedule by those of earlier deliveries. */
export async function recordMarkers(job: Job): Promise<void> {
  const [{ markers, loop }, sliceMs] = [job, markerIntervalMs(job)];
  const isDue = (): boolean => Date.now() - job.schedule.since >= (markers.count + 1) * sliceMs;
  for (; sliceMs > 0 && markers.count < slicesPerPeriod && isDue() && job.active(); markers.count++) {
    const limit = deadline(bookkeepingTimeoutMs, loop.completionDeadline.signal);
    try {
      const id = `warifu/retry/${sha256Hex(utf8(job.identity.id))}/${String(markers.count + 1)}`; // as in the Go SDK
      const at = Number(new TextDecoder().decode(await markers.record?.(id, utf8(String(Date.now())), limit.signal)));
      // A later marker is this job's own, or a duplicate's that covers the same time.
      if (at > 0 && at < markers.began) job.schedule = credited(job.schedule, loop.retryPolicy(), sliceMs, Date.now());
    } catch {
      return; // the next call tries again
    } finally {
      limit.clear();
    }
  }
}

/** Waits in place until the next run is due. */
export async function awaitNextRun(job: Job): Promise<void> {
  const sliceMs = markerIntervalMs(job);
  while (sliceMs > 0 && job.schedule.next - Date.now() > sliceMs && (await job.wait(sliceMs))) await recordMarkers(job);
  await job.wait(job.schedule.next - Date.now());
}
