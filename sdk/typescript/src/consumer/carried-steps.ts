/** A parked copy carries a failed run's unconfirmed steps with its report. sdk/vectors/README.md defines the fields. */

import { type StepReport, fitAfter, isStepName, stepReport, stepsMax, withoutResult } from "../api/step-report.js";
import { base64UrlDecode, base64UrlEncode } from "./base64-url.js";

const prefix = "step.";
const numberMax = 2 ** 32 - 1;

export function stepFields(steps: readonly StepReport[], withResults: boolean): [name: string, value: string][] {
  return steps.map(({ name, status, number, result, omitted }) => {
    if (status === "NO_EFFECT") return [prefix + name, `none.${number}`];
    return [prefix + name, omitted === "NONE" && withResults ? `result.${base64UrlEncode(result)}` : "omitted"];
  });
}

/** Skips invalid fields, for which the server would refuse the valid ones too. */
export function decodeSteps(fields: URLSearchParams): StepReport[] {
  const steps: StepReport[] = [];
  for (const [field, value] of new Map(fields)) {
    const name = field.slice(prefix.length);
    const step = field.startsWith(prefix) && isStepName(name) ? decodeStep(name, value) : undefined;
    if (step !== undefined && steps.length < stepsMax) steps.push(fitAfter(steps, step));
  }
  return steps;
}

function decodeStep(name: string, value: string): StepReport | undefined {
  if (value === "omitted") return withoutResult(stepReport(name, "FINISHED"));
  const number = Number(/^none\.(\d+)$/.exec(value)?.[1]);
  if (number > 0 && number <= numberMax) return stepReport(name, "NO_EFFECT", number);
  const result = value.startsWith("result.") ? base64UrlDecode(value.slice("result.".length)) : undefined;
  return result && { ...stepReport(name, "FINISHED"), result };
}
