/** Calls the configured functions on a message. That can be repeated after an outage. */

import { ConfigError } from "./broker.js";
import { decodeCompletion } from "./carried-completion.js";
import { isUnreachable, retryAfterMs } from "./classify.js";
import type { Input, InputKind } from "./delivery/input.js";
import { decodeSchedule, type Schedule } from "./delivery/schedule.js";
import { decodeReport } from "./failure-report.js";
import { IdentityLostError, isUnavailable } from "./handler.js";
import { type Identified, identify, isRenamed } from "./identity.js";
import type { Job } from "./job.js";
import { lineageOf } from "./lineage.js";
import { refuseOrderKey } from "./order-choice.js";
import { eventName, withEntryDigest } from "./position-reuse.js";
import { unlessAborted } from "./wait.js";

export async function read(job: Job): Promise<Input> {
  const { loop, message, from } = job;
  job.reading = true;
  const called = await unlessAborted(callFunctions(job), loop.abandon.signal);
  job.reading = false;
  if (called?.skip === true) {
    loop.stats.skipped++;
    return { kind: "skipped" };
  }
  job.identity = called?.identity ?? { id: "", cause: new IdentityLostError() };
  const { id, content, cause, copied = false } = job.identity;
  const usable = content !== undefined;
  if (!copied && !isUnavailable(cause) && (usable || message.tombstone !== true)) loop.guard.observe(usable);
  let kind: InputKind = called?.outage === undefined ? kindOf(job) : "unavailable";
  job.cause = kind === "identified" ? undefined : (called?.outage ?? cause);
  if (kind === "identified" && from === "source" && isRenamed(message, id)) {
    job.warn("a copy in the source has a new event ID", { fix: "replay dead letters with consumer.replay" });
  }
  if (from === "parking") {
    job.lineage = lineageOf(job);
    job.carried = decodeCompletion(job.parkedHeader());
    job.unreported = decodeReport(job.parkedHeader(), parkedSchedule(job));
  }
  if (job.carried) loop.carried.set(job, job.carried);
  const refusal = kind === "identified" ? refuseOrderKey(job) : undefined;
  if (refusal !== undefined) [kind, job.cause] = ["misconfigured", await refusal];
  const failure = { delayMs: retryAfterMs(job.cause), unreachable: isUnreachable(job.cause) };
  return { kind, copyable: job.copyable(), ordered: job.orderKey !== "", schedule: earlierSchedule(job), ...failure };
}

function kindOf({ identity: { id, content, cause }, loop }: Job): InputKind {
  if (content !== undefined || loop.settings.handler.observing) return "identified";
  if (isUnavailable(cause)) return "unavailable";
  if (cause instanceof ConfigError) return "misconfigured";
  return id === "" ? "no-id" : "invalid";
}

async function callFunctions(job: Job): Promise<{ skip?: true; outage?: unknown; identity?: Identified }> {
  const { settings } = job.loop;
  let outage: unknown;
  if (job.place.keyUnknown === true) {
    const key = await (job.firstKeyCall ?? job.callOr("orderKey", settings.orderKey, job.orderKey));
    [outage, job.firstKeyCall] = [key.outage, undefined];
    if (outage === undefined) job.window.setKey(job, key.value ?? "");
  }
  if (outage === undefined && settings.skip !== undefined) {
    const skip = await job.callOr<unknown>("skip", settings.skip, false);
    if (skip.value === true) return { skip: true };
    ({ outage } = skip);
  }
  return { outage, identity: await withEntryDigest(job, await identify(settings, job.message, job.from)) };
}

/** Returns the schedule of the delivery that this one replaces. */
export function earlierSchedule(job: Job): Schedule | undefined {
  const { schedules } = job.loop;
  if (job.state.schedule.next > 0) return undefined;
  const name = eventName(job.identity);
  const kept = schedules.get(name);
  schedules.delete(name);
  return kept ?? (job.from === "parking" ? parkedSchedule(job) : undefined);
}

function parkedSchedule(job: Job): Schedule {
  return decodeSchedule(job.parkedHeader(), Date.now(), job.loop.rules.retryPeriodMs);
}
