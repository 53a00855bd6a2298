/**
 * A message that waits in place has no copy to carry its schedule. Each restart would begin its period anew, so frequent
 * deploys would block its key for good. The worker therefore records numbered dummy events, the retry markers. Each says
 * how much of the period has passed. A later delivery reads them up to the first free number, and continues from there.
 * Unlike a start time, they leave out outages and time without a worker.
 */

import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";
import { deadline } from "../runtime/clock.js";
import { bookkeepingTimeoutMs } from "./crash-marker.js";
import type { Job, Markers } from "./job.js";
import { credited } from "./retry-schedule.js";

/**
 * The interval between a job's markers doubles from the first of these fractions of the period to the second. A job that
 * ends at any later moment has recorded at least half of its time.
 */
const [divisorFirst, divisorLast] = [320, 20];
const markersMax = 1000;

/** Follows each failure that counts. */
export function beginMarkers(job: Job, record: Markers["record"]): void {
  const [began, ownMs] = [Date.now(), job.loop.retryPolicy().periodMs / divisorFirst];
  job.markers ??= { record, count: 0, began, inheritedMs: began - job.schedule.since, ownMs };
  job.markers.record = record;
}

/**
 * Returns the time until the next marker is due, or Infinity if the job needs none. After an unknown outcome, even a
 * message that may be parked waits in place for its lease.
 */
function untilMarkerMs(job: Job): number {
  const { markers, from, schedule } = job;
  const isCarried = from === "deadLetter" || (job.mayPark() && (from === "parking" || schedule.costly === 0));
  if (markers?.record === undefined || markers.ownMs === 0 || markers.count === markersMax || isCarried) return Infinity;
  const dueMs = markers.inheritedMs + markers.ownMs;
  return dueMs > job.loop.retryPolicy().periodMs ? Infinity : Math.ceil(schedule.since + dueMs - Date.now());
}

/** Records a marker if one is due. It advances the schedule by those of earlier deliveries. */
export async function recordMarker(job: Job): Promise<void> {
  const [{ markers }, policy] = [job, job.loop.retryPolicy()];
  if (markers === undefined || untilMarkerMs(job) > 0) return;
  try {
    while (markers.count < markersMax && job.active()) {
      const [at = 0, elapsedMs = 0] = await exchangeMarker(job, markers);
      markers.count++;
      if (!(at > 0 && at < markers.began)) break; // it is this job's own, or a duplicate's that covers the same time
      const creditMs = Math.min(elapsedMs, policy.periodMs) - markers.inheritedMs;
      if (creditMs > 0) {
        job.schedule = credited(job.schedule, policy, creditMs, Date.now());
        markers.inheritedMs += creditMs;
      }
    }
  } catch (error) {
    job.warn("a retry marker was not recorded", { error });
  }
  const ownMs = Date.now() - job.schedule.since - markers.inheritedMs;
  markers.ownMs = ownMs + Math.min(Math.max(ownMs, policy.periodMs / divisorFirst), policy.periodMs / divisorLast);
}

/** Records the next marker, and returns the numbers in an earlier call's. The Go SDK uses the same ID and body. */
async function exchangeMarker({ identity, schedule, loop }: Job, { record, count }: Markers): Promise<number[]> {
  const limit = deadline(bookkeepingTimeoutMs, loop.completionDeadline.signal);
  try {
    const id = `warifu/retry/${sha256Hex(utf8(identity.id))}/${String(count + 1)}`;
    const body = utf8([Date.now(), Math.round(Date.now() - schedule.since)].join("."));
    return new TextDecoder().decode(await record?.(id, body, limit.signal)).split(".").map(Number);
  } finally {
    limit.clear();
  }
}

/** Waits in place until the next run is due. */
export async function awaitNextRun(job: Job): Promise<void> {
  while (untilMarkerMs(job) < job.schedule.next - Date.now() && (await job.wait(untilMarkerMs(job)))) await recordMarker(job);
  await job.wait(job.schedule.next - Date.now());
}
