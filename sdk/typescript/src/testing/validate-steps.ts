/** Validates the reports of steps that the in-memory test server gets. */

import { type StepReport, isStepName, stepNameLimit, stepsMax } from "../api/step-report.js";
import type * as pb from "../gen/warifu/v1/claim_pb.js";
import { ResultOmitted } from "../gen/warifu/v1/claim_pb.js";
import { stepStatusNames } from "../gen/warifu/v1/claim_wire.js";
import { type ServerError, invalid } from "./errors.js";
import type { ActivePolicy } from "./policy.js";
import type { StepChange } from "./rules/steps.js";

export function tooManySteps(field: string): ServerError {
  return invalid(field, `at most ${String(stepsMax)} for one event`);
}

export function parseSteps(ms: readonly pb.StepReport[], source: "WORKER" | "LOOKUP", p: ActivePolicy): StepChange {
  const field = source === "WORKER" ? "steps" : "recovered_steps";
  if (ms.length > stepsMax) throw tooManySteps(field);
  const reports = ms.map((m, i) => {
    const refuse = (inner: string, limit: string): ServerError => invalid(`${field}[${String(i)}].${inner}`, limit);
    const report = parseReport(m, source, refuse);
    if (ms.slice(0, i).some(({ name }) => name === m.name)) throw refuse("name", "unique within the list");
    return report;
  });
  return { reports, source, resultBytesMax: p.terms.resultBytesMax };
}

function parseReport(m: pb.StepReport, source: StepChange["source"], refuse: typeof invalid): StepReport {
  const { name, number, result, resultOmitted } = m;
  const status = stepStatusNames[m.status];
  const omitted = resultOmitted !== ResultOmitted.UNSPECIFIED;
  if (!isStepName(name)) throw refuse("name", stepNameLimit);
  if (status === undefined) throw refuse("status", "STARTED, FINISHED or NO_EFFECT");
  if (status === "STARTED" && source !== "WORKER") throw refuse("status", "FINISHED or NO_EFFECT");
  if (status !== "FINISHED") {
    if (source === "WORKER" && number === 0) throw refuse("number", "the step's number in the grant, plus 1");
    if (result.length > 0 || omitted) throw refuse("result", "empty unless the status is FINISHED");
  }
  if (omitted && resultOmitted !== ResultOmitted.TOO_LARGE) {
    throw refuse("result_omitted", "RESULT_OMITTED_TOO_LARGE or unset; only the server sets the other values");
  }
  if (omitted && result.length > 0) throw refuse("result", "empty when result_omitted is set");
  return { name, status, number, result, omitted: omitted ? "TOO_LARGE" : "NONE" };
}
