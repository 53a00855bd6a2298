/** Looks up the open steps of an event in doubt. */

import type { StepDoubt, StepLookupResult, StepRecovery } from "../api/call.js";
import { type StepReport, isStepName, stepReport } from "../api/step-report.js";
import { throwIfError } from "../do/handler-error.js";
import { finishedWith } from "../steps/value.js";
import { type Failure, invalid } from "../transport/errors.js";

export type StepRecoveries = Readonly<Record<string, StepRecovery>>;

export function isRecovery(recovery: { readonly lookup: unknown; readonly delayMs: number } | undefined): boolean {
  return typeof recovery?.lookup === "function" && Number.isFinite(recovery.delayMs) && recovery.delayMs >= 0;
}

export function checkStepRecoveries(all: StepRecoveries): Failure | undefined {
  if (Object.entries(all).every(([name, recovery]) => isStepName(name) && isRecovery(recovery))) return undefined;
  return invalid("claim", "stepRecovery", "a lookup function and a delay of at least 0 for each step's name");
}

/** Returns the lookups of the open steps by name, or undefined unless each has one. */
export function lookupsFor(open: readonly StepReport[], all: StepRecoveries): [string, StepRecovery][] | undefined {
  const needed = Object.entries(all).filter(([name]) => open.some((step) => step.name === name));
  return needed.length === open.length ? needed : undefined;
}

export async function lookUpStep(recovery: StepRecovery, doubt: StepDoubt, signal: AbortSignal): Promise<StepReport> {
  // An untyped lookup can return anything. A mistake must neither repeat the effect nor store a wrong value.
  const result = throwIfError<StepLookupResult | undefined>(await recovery.lookup(doubt, signal));
  if (result?.found === false) return stepReport(doubt.step, "NO_EFFECT");
  if (result?.found === true && "value" in result) return finishedWith(doubt.step, throwIfError(result.value));
  throw new TypeError("the lookup must return { found: true, value } or { found: false }");
}
