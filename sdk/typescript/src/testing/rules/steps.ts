/** The rules for a record's steps: what reports change, and what a worker's save does to the record. */

import { type StepReport, sizeOfResults, stepsMax, withoutResult } from "../../api/step-report.js";
import type { Entry, Found, Micros, StoredStep } from "./record.js";
import { atCap, effectiveState, extendExpiry, held, live, stepState, unfinished } from "./record.js";

/** Reports of different steps, which apply together or not at all. */
export interface StepChange {
  readonly reports: readonly StepReport[];
  readonly source: StoredStep["source"];
  /** Limits the total size of the event's step results. */
  readonly resultBytesMax: number;
}

type Status = "OK" | "STALE" | "TOO_MANY_STEPS";

/** Returns the record after the change, which is the same object if nothing changes. */
export function withChange(found: Entry, change: StepChange, now: Micros): { readonly status: Status; readonly entry: Entry } {
  const steps = new Map(found.steps?.map((step) => [step.name, step]));
  let changed = false;
  for (const report of change.reports) {
    const old = steps.get(report.name);
    if (!applies(change.source, report, old)) {
      const resent = old?.status === "STARTED" && old.number === report.number;
      if (report.status === "STARTED" && !resent) return { status: "STALE", entry: found };
      continue;
    }
    if (old === undefined && steps.size >= stepsMax) return { status: "TOO_MANY_STEPS", entry: found };
    const room = Math.max(change.resultBytesMax - sizeOfResults([...steps.values()]), 0);
    const stored = report.result.length > room ? withoutResult(report) : report;
    steps.set(report.name, { ...stored, number: Math.max(old?.number ?? 0, report.number), source: change.source, at: now });
    changed = true;
  }
  return { status: "OK", entry: changed ? { ...found, steps: [...steps.values()] } : found };
}

function applies(source: StoredStep["source"], report: StepReport, old: StoredStep | undefined): boolean {
  if (source !== "WORKER") return old?.status === "STARTED";
  if (old?.status === "FINISHED") return false;
  if (report.status === "FINISHED") return true;
  if (old?.status === "STARTED") return report.status === "NO_EFFECT" && report.number === old.number;
  return report.number > (old?.number ?? 0); // a report of no effect may overtake its start
}

export interface StepsSaved {
  readonly entry: Found;
  readonly status: Status;
  readonly state: ReturnType<typeof effectiveState>;
}

/** Applies a worker's save. Only a start needs a live lease. */
export function saveSteps(found: Found, owner: Pick<Entry, "attemptId" | "fence">, change: StepChange, now: Micros): StepsSaved {
  const reply = (entry: Found, status: Status): StepsSaved => ({ entry, status, state: effectiveState(entry, now) });
  if (found?.attemptId !== owner.attemptId || found.fence !== owner.fence || !unfinished(found)) return reply(found, "STALE");
  if (change.reports.some(({ status }) => status === "STARTED") && !live(found, now)) return reply(found, "STALE");
  const { status, entry } = withChange(found, change, now);
  if (entry === found) return reply(found, status);
  const wasOnlyDoubt = found.state === "IN_DOUBT" && stepState(found) === "OPEN" && !held(entry) && !atCap(entry);
  if (!wasOnlyDoubt && entry.state !== "IN_PROGRESS") return reply(extendExpiry(entry, now), "OK");
  const leaseUntil = Math.max(entry.leaseUntil, now);
  return reply(extendExpiry({ ...entry, state: "IN_PROGRESS", endedAt: undefined, leaseUntil }, now), "OK");
}
