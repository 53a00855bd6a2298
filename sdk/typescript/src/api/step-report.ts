/** What a client and a record exchange about one step, and the protocol's limits on that. None of it is public. */

import { utf8, wellFormed } from "../encoding/text.js";
import type { Omission, StepRecord } from "./event.js";

export const stepsMax = 100;
export const stepNameLimit = "1-128 bytes of UTF-8 without control characters";
/** The most that any consumer allows for an event's step results together. */
export const stepResultBytesMax = 512 << 10;
/** Covers a report's name and other fields. */
const reportBytes = 256;

/** A step as a record has it, or a report that changes its status. */
export interface StepReport {
  readonly name: string;
  readonly status: StepRecord["status"];
  /** The number of its latest start. */
  readonly number: number;
  readonly result: Uint8Array;
  /** Why a finished step has no result. */
  readonly omitted: Omission;
}

export function isStepName(name: unknown): boolean {
  if (typeof name !== "string" || name === "" || !wellFormed(name) || /\p{Cc}/u.test(name)) return false;
  return name.length <= 42 || utf8(name).length <= 128; // a character takes at most three bytes
}

const noResult = /* @__PURE__ */ new Uint8Array();

export function stepReport(name: string, status: StepReport["status"], number = 0): StepReport {
  return { name, status, number, result: noResult, omitted: "NONE" };
}

export function withoutResult(report: StepReport): StepReport {
  return report.status === "FINISHED" ? { ...report, result: noResult, omitted: "TOO_LARGE" } : report;
}

export function sizeOfResults(reports: readonly StepReport[]): number {
  return reports.reduce((bytes, report) => bytes + report.result.length, 0);
}

export function sizeOfSteps(reports: readonly StepReport[] = []): number {
  return reports.length * reportBytes + sizeOfResults(reports);
}

/** Keeps a request within its limit. The server could not keep more results either. */
export function fitAfter(others: readonly StepReport[], report: StepReport): StepReport {
  return sizeOfResults(others) + report.result.length > stepResultBytesMax ? withoutResult(report) : report;
}
