/** Publishes the copy with which a delivery parks or dead-letters its message. */

import { messageOf } from "../encoding/text.js";
import { copyHeaders, TooLargeError } from "./broker.js";
import { encodeCompletion } from "./carried-completion.js";
import type { EffectKind } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { encodeSchedule } from "./delivery/schedule.js";
import { movesUnread } from "./delivery/unread.js";
import { encodeReport } from "./failure-report.js";
import { IdentityLostError } from "./handler.js";
import { dueField, encodeIdentity, isPortable } from "./identity.js";
import type { Job } from "./job.js";
import { encodeSuccessor, isSuperseded, lockLineage, unlockLineage } from "./lineage.js";

/** Keeps the error text within 1 KiB of UTF-8. */
const headerCharactersMax = 340;
/** Invalid on purpose. Without the header, a replay would take the copy's ID for the event ID. */
const lostIdentity = "lost";
const killsReaders = "workers keep ending while they read the message; a configured function probably kills them";

type Headers = Record<string, string>;

/** Makes one try. */
export async function publish(job: Job, kind: EffectKind): Promise<Input> {
  const { loop, message } = job;
  const to = kind === "park" ? "parking" : "deadLetter";
  if (job.state.copy.purpose === "for-completion" && job.lineage?.shared) {
    unlockLineage(job);
    job.lineage = undefined; // no copy without the completion may supersede this one
  }
  if (to === "parking") await lockLineage(job);
  const outlastsRevocation = job.state.copy.purpose === "for-completion" && loop.broker.copiesRevoked === true;
  if (job.revoked() && !outlastsRevocation) return { kind: "interrupted" };
  if (to === "parking" && isSuperseded(job)) return { kind: "confirmed" };
  const failed = await job.call("forward", () => job.delivery.forward(to, headersOf(job)));
  if (failed === undefined) {
    noteCopy(job, kind);
    return { kind: "confirmed" };
  }
  if (!(failed.error instanceof TooLargeError)) return { kind: "errored" };
  unlockLineage(job);
  const { purpose, headers } = job.state.copy;
  if (purpose !== "instead-of-parking") job.oversize = `${messageOf(copyCause(job))}; ${failed.error.message}`;
  const mayBePortable = to === "parking" && headers !== "all" && message.topic === loop.topic && !movesUnread(job.state.message);
  return { kind: "too-large", portable: mayBePortable && (await isPortable(loop.settings, message, job.identity)) };
}

function noteCopy({ loop, from, lineage }: Job, kind: EffectKind): void {
  if (kind === "dead-letter") loop.stats.deadLettered++;
  if (kind === "put-back" && loop.replay) loop.replay.kept++;
  if (kind === "park" && from !== "parking") loop.stats.parked++;
  if (kind === "park" && lineage?.shared) lineage.shared.confirmed = lineage.generation + 1;
}

export function copyCause(job: Job): unknown {
  const { purpose } = job.state.copy;
  if (purpose === "for-delivery-limit") return "the message is close to the broker's delivery limit";
  if (purpose === "for-report") return "the worker stopped before the event had an outcome";
  if (purpose === "for-completion") return "the worker stopped before Warifu had confirmed the completion";
  if (purpose === "instead-of-parking") return job.oversize;
  if (movesUnread(job.state.message)) return killsReaders;
  return job.cause ?? job.header(copyHeaders.error);
}

export function headersOf(job: Job): Headers {
  const { headers, purpose } = job.state.copy;
  const build = movesUnread(job.state.message) ? unreadHeaders : newHeaders;
  const all = purpose === "to-put-back" ? receivedHeaders(job) : build(job);
  const only = (keeps: (name: string) => boolean): Headers =>
    Object.fromEntries(Object.entries(all).filter(([name]) => keeps(name)));
  if (headers === "without-error") return only((name) => name !== copyHeaders.error);
  if (headers === "only-reason") return only((name) => name === copyHeaders.reason);
  return headers === "all" ? all : {};
}

function receivedHeaders(job: Job): Headers {
  const headers = Object.values(copyHeaders).map((name) => [name, job.header(name)] as const);
  return Object.fromEntries(headers.filter(([, value]) => value !== ""));
}

/** Passes on what a parked copy has brought, such as its identity and its schedule. */
function unreadHeaders(job: Job): Headers {
  if (job.state.copy.due !== 0) {
    return { ...(job.from === "parking" ? receivedHeaders(job) : newHeaders(job)), [copyHeaders.unread]: "true" };
  }
  const header = job.parkedHeader(); // for a dead letter
  return { ...newHeaders(job), [copyHeaders.identity]: /^id=[^&]/.test(header) ? header : lostIdentity };
}

function newHeaders(job: Job): Headers {
  const { schedule, attempt, copy: { reason, due } } = job.state;
  const cause = copyCause(job);
  const identity = encodeIdentity(job.identity);
  const headers: Headers = {
    [copyHeaders.reason]: reason,
    [copyHeaders.error]: messageOf(cause).slice(0, headerCharactersMax).replace(/[\p{C}\p{Zl}\p{Zp}]/gu, " ").trim() || reason,
    [copyHeaders.topic]: job.message.topic,
    [copyHeaders.identity]: cause instanceof IdentityLostError ? lostIdentity : identity + (attempt > 0 ? `&attempt=${attempt}` : ""),
  };
  if (due === 0) return headers;
  const retryAt = String(Math.round(due));
  const completion = encodeCompletion(job.finished ?? job.carried, job.state.copy.headers === "all");
  const report = encodeReport(job.unreported, job.state.copy.headers === "all");
  const parked = identity + encodeSchedule(schedule) + encodeSuccessor(job) + completion + report + dueField + retryAt;
  return { ...headers, [copyHeaders.identity]: parked, [copyHeaders.retryAt]: retryAt };
}
