/** Decides what the reports of an inbox batch's run mean for its transaction. */

import { type FailureReport, type Report, type RunReports, bareSuccess, unreported } from "../batch-call/reports.js";
import type { Completion } from "../api/event.js";
import { RejectError, RetryableError, findMark, scopeError } from "../do/handler-error.js";
import { checkCompletion } from "./validate.js";

/** Why an item's writes must be undone. */
export type Objection = FailureReport | { readonly kind: "rejected"; readonly completion: Completion };

export type Review<T> =
  /** The run can commit, with one completion for each item. */
  | { readonly kind: "commit"; readonly completions: readonly Completion[] }
  /** The handler must run again without these items, which are in their order. */
  | { readonly kind: "objections"; readonly objections: ReadonlyMap<T, Objection> }
  /** The handler has failed, and has named no item. */
  | FailureReport;

export function review<T>(items: readonly T[], { reports, thrown }: RunReports, keepRejectedWrites: boolean): Review<T> {
  const completions: Completion[] = [];
  const objections = new Map<T, Objection>();
  const own = items.length === 1 ? thrown : undefined;
  for (const [i, item] of items.entries()) {
    const report = reports[i] ?? (thrown ? undefined : unreported());
    let outcome = report && outcomeOf(report, keepRejectedWrites);
    if (own && (outcome === undefined || outcome.kind === "completed")) outcome = outcomeOf(own, keepRejectedWrites);
    if (outcome?.kind === "completed") completions.push(outcome.completion);
    else if (outcome !== undefined) objections.set(item, outcome);
  }
  if (objections.size > 0) return { kind: "objections", objections };
  return thrown && !own ? { kind: "failed", error: consumed(thrown.error) } : { kind: "commit", completions };
}

function outcomeOf(report: Report, keepRejectedWrites: boolean): Report | Objection {
  if (report === bareSuccess) return report;
  if (report.kind === "completed") return outcomeOfCompletion(report.completion, keepRejectedWrites);
  const mark = findMark(report.error);
  if (mark instanceof RejectError) return outcomeOfCompletion(mark.completion, keepRejectedWrites);
  return { kind: "failed", error: consumed(report.error) };
}

function outcomeOfCompletion(completion: Completion, keepRejectedWrites: boolean): Report | Objection {
  try {
    checkCompletion(completion);
  } catch (error) {
    return { kind: "failed", error };
  }
  if (completion.outcome === "REJECTED" && !keepRejectedWrites) return { kind: "rejected", completion };
  return { kind: "completed", completion };
}

/** As for a single event, a mark applies only to this handler, and not to one that encloses the call. */
function consumed(error: unknown): unknown {
  return scopeError(error, findMark(error) instanceof RetryableError);
}
