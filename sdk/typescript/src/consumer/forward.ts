/**
 * Parks and dead-letters a message by publishing a copy with extra headers. A `Job` is the handling of one delivery.
 * The functions return true once the broker has stored the copy, and false if the job gave up, for example at shutdown.
 */

import { messageOf } from "../encoding/text.js";
import { copyHeaders, type Destination, TooLargeError } from "./broker.js";
import { atLimit, delay, nearLimit, type ParkReason, pauseDelays, type Reason, retryDelayMaxMs } from "./decide.js";
import { IdentityLostError } from "./handler.js";
import { dueField, encodeIdentity, isPortable } from "./identity.js";
import type { Job } from "./job.js";
import { publishSuccessor } from "./lineage.js";
import { encodeSchedule } from "./retry-schedule.js";
import { sleepUnless } from "./wait.js";

/** Keeps the error text within 1 KiB of UTF-8. */
const headerCharactersMax = 340;

type Headers = Record<string, string>;

export async function deadLetter(job: Job, reason: Reason, cause: unknown): Promise<boolean> {
  const headers = headersOf(job, reason, cause);
  // The original event ID is unknown, so write an invalid value to the header that normally holds it. Without the
  // header, a dead-letter replay would take the copy's message ID as the event ID, and process it as a new event.
  if (cause instanceof IdentityLostError) headers[copyHeaders.identity] = "lost";
  if (!(await store(job, headers))) return false;
  job.loop.stats.deadLettered++;
  job.warn("message dead-lettered", { reason, error: cause });
  return true;
}

/** Skips a message during a dead-letter replay by moving it to the end of its queue, since not every broker can skip in place. */
export async function requeueDeadLetter(job: Job): Promise<boolean> {
  const headers = Object.values(copyHeaders).map((name) => [name, job.header(name)] as const);
  if (!(await store(job, Object.fromEntries(headers.filter(([, value]) => value !== ""))))) return false;
  if (job.loop.replay) job.loop.replay.kept++;
  if (nearLimit(job.delivery)) job.warn("dead letter put back to restart its delivery count", { fix: "replay again" });
  return true;
}

/** Parks a message. It dead-letters the message instead if the parking headers would make the copy too large. */
export async function park(job: Job, reason: Reason, cause: unknown): Promise<boolean> {
  const parked = await tryPark(job, reason, cause);
  return parked instanceof TooLargeError ? deadLetter(job, reason, `${messageOf(cause)}; ${parked.message}`) : parked;
}

export async function tryPark(job: Job, why: ParkReason, cause: unknown): Promise<boolean | TooLargeError> {
  const { settings, stats } = job.loop;
  const [inDoubt, again] = [why === "IN_DOUBT", job.from === "parking"];
  const reason = !inDoubt && job.quarantined() && !job.ran ? "CRASHED" : why;
  const waitMs = why === "RESTORED" ? Infinity : Math.max(job.schedule.next - Date.now(), 0);
  const retryAt = String(Math.round(Date.now() + (inDoubt ? settings.parkDelayMs : Math.min(waitMs, settings.parkDelayMs))));
  // A copy whose retry-time header was dropped to fit the size limit is retried at once. Wait here to avoid a busy
  // loop.
  if (inDoubt && again && job.header(copyHeaders.retryAt) === "" && !(await job.wait(settings.parkDelayMs))) return false;
  const parked = await publishSuccessor(job, (lineage) =>
    forward(job, "parking", {
      ...headersOf(job, reason, cause),
      [copyHeaders.identity]: encodeIdentity(job.identity) + encodeSchedule(job.schedule) + lineage + dueField + retryAt,
      [copyHeaders.retryAt]: retryAt,
    }),
  );
  if (parked !== true) return parked;
  if (!again) stats.parked++;
  if (inDoubt && (!again || job.ran)) job.warn("message parked until its event is resolved");
  if (!inDoubt && !(again && waitMs > 0)) job.warn("message parked", { reason, error: cause });
  return true;
}

/** Publishes a dead letter, and retries until the broker accepts it. */
async function store(job: Job, headers: Headers): Promise<boolean> {
  do {
    const stored = await forward(job, "deadLetter", headers);
    if (!(stored instanceof TooLargeError)) return stored;
    job.warn("message is too large to dead-letter", { error: stored.message, fix: "raise the destination's size limit" });
    job.window.yield(job);
  } while (await job.wait(retryDelayMaxMs));
  return false;
}

/** Publishes a copy, dropping headers until it fits the broker's size limit. */
async function forward(job: Job, to: Destination, full: Headers): Promise<boolean | TooLargeError> {
  let result = await publish(job, to, full);
  for (const headers of shrink(full)) {
    if (!(result instanceof TooLargeError)) break;
    if (to === "parking" && !(await canPark(job, headers, full[copyHeaders.reason]))) break;
    result = await publish(job, to, headers);
    if (result === true && (to === "deadLetter" || job.from !== "parking")) {
      job.warn("headers were dropped to fit a copy", { kept: Object.keys(headers).length });
    }
  }
  return result;
}

/** Retries until the broker confirms the copy or finds it too large. */
async function publish(job: Job, to: Destination, headers: Headers): Promise<boolean | TooLargeError> {
  for (let failures = 0; !job.revoked(); failures++) {
    const failed = await job.call("forward", () => job.delivery.forward(to, headers));
    if (failed === undefined) return true;
    if (failed.error instanceof TooLargeError) return failed.error;
    job.window.yield(job);
    // The broker drops a last delivery that is released, so keep trying during a shutdown.
    const { signal } = atLimit(job.delivery) ? job.loop.abort : job.loop.stop;
    await sleepUnless(delay(pauseDelays, failures, Math.random()), [signal, job.delivery.revoked]);
    if (signal.aborted) break;
  }
  return false;
}

function headersOf(job: Job, reason: ParkReason, cause: unknown): Headers {
  return {
    [copyHeaders.reason]: reason,
    [copyHeaders.error]: messageOf(cause).slice(0, headerCharactersMax).replace(/[\p{C}\p{Zl}\p{Zp}]/gu, " ").trim() || reason,
    [copyHeaders.topic]: job.message.topic,
    [copyHeaders.identity]: encodeIdentity(job.identity),
  };
}

/** Returns the smaller header sets to try, down to none. */
function shrink(full: Headers): Headers[] {
  const only = (keeps: (name: string) => boolean): Headers =>
    Object.fromEntries(Object.entries(full).filter(([name]) => keeps(name)));
  return [only((name) => name !== copyHeaders.error), only((name) => name === copyHeaders.reason), {}];
}

/** Whether a parked copy with only these headers would still be processed the same way as the original message. */
async function canPark(job: Job, headers: Headers, reason: string | undefined): Promise<boolean> {
  const { loop, message, identity, schedule } = job;
  if (copyHeaders.identity in headers) return true;
  if (reason === "HANDLER_FAILED" && schedule.failures > 0) return false; // a retry that lost its schedule would never end
  if (reason === "RESTORED") return false; // without a retry time, it would not wait
  if (reason === "CRASHED" && !job.quarantined() && schedule.next > 0) return false; // nor would a new suspect
  if (reason === "CRASHED" && !(copyHeaders.reason in headers)) return false;
  return message.topic === loop.topic && isPortable(loop.settings, message, identity);
}
