/**
 * A grant that ends without a report counts as a crash. So a job keeps the report of a failed run until the record has it: it
 * sends the report again before its next claim, and a parked copy carries it.
 */

import type { ProtectedGrant } from "../api/event.js";
import type { FailedRun, Save } from "../api/progress.js";
import { decodeSteps, stepFields } from "./carried-steps.js";
import { encodeSchedule, type Schedule } from "./delivery/schedule.js";
import { stranger } from "./qualified-record.js";

/** A failed run, and the grant under which it ran. */
export interface FailureReport {
  /** Absent if a parked copy has brought the report. */
  readonly save?: Save;
  readonly grant: ProtectedGrant;
  readonly failure: FailedRun;
}

export function withSchedule(report: FailureReport, schedule: Schedule, giveUp: boolean): FailureReport {
  const shared = schedule.onRecord && { due: schedule.next, note: encodeSchedule(schedule) };
  return { ...report, failure: { ...report.failure, ...shared, giveUp } };
}

/** Returns the text to append to the identity header. sdk/vectors/README.md defines it. */
export function encodeReport(report: FailureReport | undefined, withResults: boolean): string {
  if (report === undefined) return "";
  const { grant: { consumer, eventId, attemptId, fence }, failure } = report;
  const failed = [attemptId, fence, failure.release ? "NONE" : "UNKNOWN"].join(".");
  const fields = [["failed", failed], ["failed-of", `${consumer} ${eventId}`], ...stepFields(failure.steps ?? [], withResults)];
  return `&${new URLSearchParams(fields).toString()}`;
}

/** Returns undefined unless the header has a valid report. Its schedule is that of the same header. */
export function decodeReport(header: string, schedule: Schedule): FailureReport | undefined {
  const fields = new URLSearchParams(header);
  const [, attemptId, fence = "", effect] = /^([\da-f-]{36})\.([1-9]\d{0,18})\.(NONE|UNKNOWN)$/.exec(fields.get("failed") ?? "") ?? [];
  if (attemptId === undefined) return undefined;
  const [consumer = "", ...words] = (fields.get("failed-of") ?? "").split(" ");
  const grant = { ...stranger, consumer, eventId: words.join(" "), attemptId, fence: BigInt(fence) };
  const failure = { due: 0, giveUp: false, note: "", release: effect === "NONE", steps: decodeSteps(fields) };
  return withSchedule({ grant, failure }, schedule, false);
}
