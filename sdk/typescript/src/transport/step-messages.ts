/** Converts steps to and from their messages. */

import type { Op } from "../api/error.js";
import type { Claim } from "../api/event.js";
import type { StepReport } from "../api/step-report.js";
import * as pb from "../gen/warifu/v1/claim_pb.js";
import { resultOmittedNames, stepStatusNames } from "../gen/warifu/v1/claim_wire.js";
import type * as wire from "../gen/warifu/v1/claim_wire.js";
import { type Try, Failure, invalidResponse } from "./errors.js";

/** The steps of a grant, or those of an event in doubt without their results. */
export interface FoundSteps {
  readonly steps: readonly StepReport[];
  /** Empty unless the event's consumer is an alias. */
  readonly recordConsumer: string;
}

const statusCodes = { STARTED: pb.StepStatus.STARTED, FINISHED: pb.StepStatus.FINISHED, NO_EFFECT: pb.StepStatus.NO_EFFECT };

export const stepsFound = new WeakMap<Claim, FoundSteps>();

export function withSteps(claim: Claim, { steps: messages, recordConsumer }: wire.ClaimResponse): Try<Claim> {
  if (messages.length === 0 && recordConsumer === "") return claim;
  const steps: StepReport[] = [];
  for (const message of messages) {
    const step = readStep("claim", message);
    if (step instanceof Failure) return step;
    steps.push(step);
  }
  stepsFound.set(claim, { steps, recordConsumer });
  return claim;
}

/** Refuses a status that it does not know, because the step may have had its effect. */
export function readStep(op: Op, { name, number, result, resultOmitted, status: code }: wire.Step): Try<StepReport> {
  const status = stepStatusNames[code];
  if (status === undefined) return invalidResponse(op, `unknown status ${code} of a step`);
  const omitted = resultOmitted === pb.ResultOmitted.UNSPECIFIED ? "NONE" : (resultOmittedNames[resultOmitted] ?? "UNREADABLE");
  return { name, status, number, omitted, result: new Uint8Array(result) }; // the copy frees the batch response
}

export function stepMessage({ name, status, number, result, omitted }: StepReport): wire.StepReport {
  const resultOmitted = omitted === "NONE" ? pb.ResultOmitted.UNSPECIFIED : pb.ResultOmitted.TOO_LARGE;
  return { name, status: statusCodes[status], number, result, resultOmitted };
}
