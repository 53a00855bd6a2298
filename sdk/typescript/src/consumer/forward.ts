/** Publishes the copy with which a delivery parks or dead-letters its message. */

import { messageOf } from "../encoding/text.js";
import { copyHeaders, type Destination, TooLargeError } from "./broker.js";
import type { EffectKind } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { encodeSchedule } from "./delivery/schedule.js";
import { IdentityLostError } from "./handler.js";
import { dueField, encodeIdentity, isPortable } from "./identity.js";
import type { Job } from "./job.js";
import { encodeSuccessor, publishSuccessor } from "./lineage.js";
import type { CallResult } from "./loop-state.js";

/** Keeps the error text within 1 KiB of UTF-8. */
const headerCharactersMax = 340;

type Headers = Record<string, string>;

/** Makes one try. */
export async function publish(job: Job, kind: EffectKind): Promise<Input> {
  const { loop, message } = job;
  if (job.revoked()) return { kind: "interrupted" };
  const forward = (to: Destination): Promise<CallResult> => job.call("forward", () => job.delivery.forward(to, headersOf(job)));
  const failed = await (kind === "park" ? publishSuccessor(job, () => forward("parking")) : forward("deadLetter"));
  if (failed === undefined) {
    if (kind === "dead-letter") loop.stats.deadLettered++;
    if (kind === "put-back" && loop.replay) loop.replay.kept++;
    if (kind === "park" && job.from !== "parking") loop.stats.parked++;
    return { kind: "confirmed" };
  }
  if (!(failed.error instanceof TooLargeError)) return { kind: "errored" };
  const { purpose } = job.state.copy;
  if (purpose !== "instead-of-parking") job.oversize = `${messageOf(copyCause(job))}; ${failed.error.message}`;
  const portable = kind === "park" && message.topic === loop.topic && (await isPortable(loop.settings, message, job.identity));
  return { kind: "too-large", portable };
}

export function copyCause(job: Job): unknown {
  const { purpose } = job.state.copy;
  if (purpose === "for-delivery-limit") return "the message is close to the broker's delivery limit";
  if (purpose === "for-restart") return "the worker stopped before the event had an outcome";
  if (purpose === "instead-of-parking") return job.oversize;
  return job.cause ?? job.header(copyHeaders.error);
}

export function headersOf(job: Job): Headers {
  const { headers, purpose } = job.state.copy;
  const all = purpose === "to-put-back" ? receivedHeaders(job) : newHeaders(job);
  const only = (keeps: (name: string) => boolean): Headers => Object.fromEntries(Object.entries(all).filter(([name]) => keeps(name)));
  if (headers === "without-error") return only((name) => name !== copyHeaders.error);
  if (headers === "only-reason") return only((name) => name === copyHeaders.reason);
  return headers === "all" ? all : {};
}

function receivedHeaders(job: Job): Headers {
  const headers = Object.values(copyHeaders).map((name) => [name, job.header(name)] as const);
  return Object.fromEntries(headers.filter(([, value]) => value !== ""));
}

function newHeaders(job: Job): Headers {
  const { schedule, copy: { reason, due } } = job.state;
  const cause = copyCause(job);
  const identity = encodeIdentity(job.identity);
  const headers: Headers = {
    [copyHeaders.reason]: reason,
    [copyHeaders.error]: messageOf(cause).slice(0, headerCharactersMax).replace(/[\p{C}\p{Zl}\p{Zp}]/gu, " ").trim() || reason,
    [copyHeaders.topic]: job.message.topic,
    // The value "lost" is invalid on purpose. Without the header, a replay would take the copy's ID for the event ID.
    [copyHeaders.identity]: cause instanceof IdentityLostError ? "lost" : identity,
  };
  if (due === 0) return headers;
  const retryAt = String(Math.round(due));
  const parked = identity + encodeSchedule(schedule) + encodeSuccessor(job) + dueField + retryAt;
  return { ...headers, [copyHeaders.identity]: parked, [copyHeaders.retryAt]: retryAt };
}
