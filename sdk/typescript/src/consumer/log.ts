/** The log lines that a delivery's steps ask for. */

import { messageOf } from "../encoding/text.js";
import type { LogSignal } from "./delivery/effect.js";
import { copyCause, headersOf } from "./forward.js";
import { isUnavailable } from "./handler.js";
import type { Job } from "./job.js";
import type { Fields } from "./loop-state.js";
import { unfinishedLine } from "./shutdown.js";

type Line = (job: Job, waitMs?: number) => readonly [text: string, fields?: Fields];

const failed = (counted: boolean): Line => ({ state, cause }) =>
  ["handler failed", { attempt: Math.max(state.failures, state.schedule.failures), counted, error: cause }];
const moved = (text: string): Line => (job) => [text, { reason: job.state.copy.reason, error: copyCause(job) }];

const lines: Readonly<Record<LogSignal, Line>> = {
  "log-failure": failed(true),
  "log-excused-failure": failed(false),
  "log-failing-event": ({ cause }) =>
    [isUnavailable(cause) ? "a configured function is unavailable for one message" : "claims fail for one event", { error: messageOf(cause) }],
  "log-runs-alone": () => ["message runs alone, because earlier attempts ended without an outcome"],
  "log-awaits-last-try": (_, waitMs) =>
    ["message waits for its last try, because it is too large to park", { wait_ms: waitMs, fix: "raise the parking destination's size limit" }],
  "log-awaits-restore-mark": ({ cause }) => ["message waits until the restore mark is settled", { error: cause }],
  "log-headers-dropped": (job) => ["headers were dropped to fit a copy", { kept: Object.keys(headersOf(job)).length }],
  "log-too-large": ({ oversize }) => ["message is too large to dead-letter", { error: oversize, fix: "raise the destination's size limit" }],
  "log-parked": moved("message parked"),
  "log-parked-in-doubt": () => ["message parked until its event is resolved"],
  "log-dead-lettered": moved("message dead-lettered"),
  "log-put-back": () => ["dead letter put back to restart its delivery count", { fix: "replay again" }],
  "log-unrecorded": unfinishedLine,
  "log-interrupted": unfinishedLine,
};

export function logSignal(job: Job, signal: LogSignal, waitMs: number | undefined): void {
  job.warn(...lines[signal](job, waitMs));
}
