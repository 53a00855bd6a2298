/** Reads and writes a delivery's crash records and retry markers. */

import { utf8 } from "../encoding/text.js";
import { exchange, type Exchanged, recordTime, type Target, timeOf } from "./bookkeeping.js";
import { crashRecordId, retryMarkerId, savedScheduleId } from "./bookkeeping-names.js";
import type { Effect } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { decodeSchedule, encodeSchedule } from "./delivery/schedule.js";
import type { Job } from "./job.js";

/** `event` has the ID of the message's own event. */
export async function exchangeCrashRecord(job: Job, effect: Effect, event: Target): Promise<Input & Exchanged> {
  const { record = "alone" } = effect;
  const id = crashRecordId(event.id, record, job.lineage?.shared && job.lineage.root, job.state.schedule.attempt);
  const { kind, body, error } = await exchange({ ...event, id }, effect.kind === "write-record" ? recordTime() : undefined);
  if (error !== undefined && record !== "tried") job.warn("a crash verdict was not shared", { error });
  return { kind, error, at: timeOf(body) };
}

/** Saves the delivery's schedule, or reads that of an earlier grant. */
export async function exchangeSchedule(job: Job, { kind: effect, number = 0 }: Effect, store: Target["store"]): Promise<Input> {
  const { state: { schedule }, loop, identity } = job;
  const own = effect === "save-schedule" ? utf8(encodeSchedule({ ...schedule, next: schedule.next || Date.now() })) : undefined;
  const target = { store, id: savedScheduleId(identity.id, number), stop: loop.completionDeadline.signal };
  const { kind, body, error } = await exchange(target, own);
  if (error !== undefined) job.warn("a retry schedule was not shared", { error });
  return { kind, schedule: decodeSchedule(new TextDecoder().decode(body), Date.now(), loop.rules.retryPeriodMs) };
}

export async function recordProgress(job: Job, { number = 1, delayMs = 0 }: Effect): Promise<Input> {
  const marker = { store: job.record, id: retryMarkerId(job.identity.id, number), stop: job.loop.completionDeadline.signal };
  const { kind, body, error } = await exchange(marker, utf8(`${Date.now()}.${Math.round(delayMs)}`));
  if (error !== undefined) job.warn("a retry marker was not recorded", { error });
  const [at = 0, elapsedMs = 0] = new TextDecoder().decode(body).split(".").map(Number);
  return { kind, at: at > 0 ? at : Date.now(), elapsedMs }; // a marker without a body counts as the job's own
}
