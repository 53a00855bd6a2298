import { State, StepStatus, type ClaimRecord } from "../gen/warifu/v1/claim_pb";

export function isUnfinished({ state }: ClaimRecord): boolean {
  return state === State.IN_PROGRESS || state === State.RELEASED || state === State.IN_DOUBT;
}

/** Returns the names of an unfinished event's steps with the status. */
function stepNames(r: ClaimRecord, status: StepStatus): string[] {
  return isUnfinished(r) ? r.steps.filter((s) => s.status === status).map((s) => s.name) : [];
}

/** An open step holds its event under either lease policy. */
export function openSteps(r: ClaimRecord): string[] {
  return stepNames(r, StepStatus.STARTED);
}

export function finishedSteps(r: ClaimRecord): string[] {
  return stepNames(r, StepStatus.FINISHED);
}

/** Reports whether completing the event would skip the rest of its steps. */
export function isHalfDone(r: ClaimRecord): boolean {
  return openSteps(r).length + finishedSteps(r).length > 0;
}
