/** Holds or parks a message until its next run is due, and carries its schedule from one delivery to the next. */

import { copyHeaders, TooLargeError } from "./broker.js";
import { type ParkReason, pauseDelays, type Reason, retryAfterMs } from "./decide.js";
import { tryPark } from "./forward.js";
import type { Job } from "./job.js";
import { eventName } from "./position-reuse.js";
import { awaitNextRun } from "./retry-marker.js";
import { decodeSchedule, holdDelayMaxMs } from "./retry-schedule.js";

/** Waits for the next run, or parks the message until then. A message that later ones must follow waits in place. */
export async function awaitSchedule(job: Job, reason: Reason, cause: unknown): Promise<boolean> {
  const movable = job.mayPark() || (reason === "CRASHED" && job.mayCopy() && !job.unparkable);
  const parked = job.schedule.next - Date.now() > holdDelayMaxMs && movable ? await parkIfFits(job, reason, cause) : undefined;
  if (parked !== undefined) return parked;
  job.window.yield(job);
  await awaitNextRun(job);
  return false;
}

/** Like `awaitSchedule`, for an event that a restore mark affects. */
export async function awaitSettlement(job: Job, cause: unknown): Promise<boolean> {
  const parked = job.mayPark() ? await parkIfFits(job, "RESTORED", cause) : undefined;
  if (parked !== undefined) return parked;
  if (!job.deferred) job.warn("message waits until the restore mark is settled", { error: cause });
  job.deferred = true;
  job.window.yield(job);
  await job.wait(Math.max(retryAfterMs(cause), pauseDelays[1]));
  return false;
}

/** Returns undefined if the copy is too large. */
export async function parkIfFits(job: Job, reason: ParkReason, cause: unknown): Promise<boolean | undefined> {
  const parked = await tryPark(job, reason, cause);
  job.unparkable = parked instanceof TooLargeError;
  return parked instanceof TooLargeError ? undefined : parked;
}

/**
 * Defers a message that has arrived before its next run. A parked copy does that every `parkDelayMs`, so that it does not
 * hold up the copies behind it.
 */
export function deferRun(job: Job): Promise<boolean> {
  return awaitSchedule(job, job.quarantined() ? "CRASHED" : "HANDLER_FAILED", job.header(copyHeaders.error));
}

/**
 * Replaces a suspect whose last run did not crash the stopping worker. An outage may have kept the worker from releasing the
 * marker, and the next one would then dead-letter the message. Returns whether the broker stored the copy.
 */
export async function parkAsSurvivor(job: Job): Promise<boolean> {
  const isSuspect = job.from === "parking" && job.quarantined() && job.suspicion !== "crashedParked";
  if (!isSuspect || !job.mayCopy() || job.survived === 0) return false;
  job.schedule = { ...job.schedule, attempt: job.survived, next: job.schedule.next || Date.now() };
  // Without a period, the next worker ignores the schedule. The copy must then lose its reason instead.
  job.ran ||= job.loop.retryPolicy().periodMs === 0;
  return (await tryPark(job, "HANDLER_FAILED", "the worker stopped before the event had an outcome")) === true;
}

/** Keeps the schedule of a message that the broker has taken back. */
export function keepSchedule({ loop, identity, schedule }: Job): void {
  if (schedule.next === 0 || loop.retryPolicy().periodMs === 0) return;
  if (identity.id !== "") loop.interrupted.set(eventName(identity), schedule);
}

/** Continues the retries of an earlier delivery. */
export function restoreSchedule(job: Job): void {
  if (job.schedule.next > 0) return;
  const { interrupted } = job.loop;
  const known = interrupted.get(eventName(job.identity));
  if (known !== undefined) {
    job.schedule = known;
    interrupted.delete(eventName(job.identity));
  } else if (job.from === "parking") {
    const { periodMs } = job.loop.retryPolicy();
    if (periodMs > 0) job.schedule = decodeSchedule(job.parkedHeader(), Date.now(), periodMs);
  }
}
