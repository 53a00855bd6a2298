/** The log lines that a delivery's steps ask for. */

import { messageOf } from "../encoding/text.js";
import type { LogSignal } from "./delivery/effect.js";
import { copyCause, headersOf } from "./forward.js";
import { isUnavailable, withoutRetryable } from "./handler.js";
import type { Job } from "./job.js";
import type { Fields } from "./loop-state.js";
import { interruptedLine, unrecordedLine } from "./shutdown.js";

type Line = (job: Job) => readonly [text: string, fields?: Fields];

const failed = (counted: boolean): Line => ({ state, cause }) =>
  ["handler failed", { attempt: Math.max(state.failures, state.schedule.failures), counted, error: withoutRetryable(cause) }];
const overtaken = { fix: "later messages of its key overtake it; raise the delivery limit, in the adapter too if it has that option" };
const moved = (text: string): Line => (job) => {
  const { reason, purpose } = job.state.copy;
  return [text, { reason, error: withoutRetryable(copyCause(job)), ...(purpose === "for-delivery-limit" && job.orderKey !== "" && overtaken) }];
};

const lines: Readonly<Record<LogSignal, Line>> = {
  "log-failure": failed(true),
  "log-excused-failure": failed(false),
  "log-failing-event": ({ cause }) =>
    [isUnavailable(cause) ? "a configured function is unavailable for one message" : "claims fail for one event", { error: messageOf(cause) }],
  "log-runs-alone": () => ["message runs alone, because earlier attempts ended without an outcome"],
  "log-awaits-last-try": ({ state }) => [
    "message waits for its last try, because it is too large to park",
    { wait_ms: state.schedule.next - Date.now(), fix: "raise the parking destination's size limit" },
  ],
  "log-awaits-restore-mark": ({ cause }) => ["message waits until the restore mark is settled", { error: cause }],
  "log-headers-dropped": (job) => ["headers were dropped to fit a copy", { kept: Object.keys(headersOf(job)).length }],
  "log-too-large": ({ oversize }) => ["message is too large to dead-letter", { error: oversize, fix: "raise the destination's size limit" }],
  "log-parked": moved("message parked"),
  "log-parked-in-doubt": () => ["message parked until its event is resolved"],
  "log-dead-lettered": moved("message dead-lettered"),
  "log-put-back": () => ["dead letter put back to restart its delivery count", { fix: "replay again" }],
  "log-unrecorded": unrecordedLine,
  "log-interrupted": interruptedLine,
};

export function logSignal(job: Job, signal: LogSignal): void {
  job.warn(...lines[signal](job));
}
