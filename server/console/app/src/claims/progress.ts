import { formatDuration, toMillis } from "../format/time";
import { OnLeaseLoss, State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { openSteps } from "./steps";

/** Reports whether a worker may be running the event's handler. */
export function isRunning(r: ClaimRecord, now: number): boolean {
  return r.state === State.IN_PROGRESS && !r.failed && r.leaseUntil !== undefined && now < toMillis(r.leaseUntil);
}

/** Reports whether an expired lease puts the event in doubt: under HOLD, and while a step is open. */
export function isHeld(r: ClaimRecord): boolean {
  return r.onLeaseLoss === OnLeaseLoss.HOLD || openSteps(r).length > 0;
}

/** Reports whether the event is in doubt, or waits because of its crashes or its schedule. A retry ends both. */
export function canRetry(r: ClaimRecord, now: number): boolean {
  return r.state === State.IN_DOUBT || (r.progress !== undefined && !isRunning(r, now));
}

/** Describes the next run, if a schedule holds the event back. No schedule applies to an event that is or will be in doubt. */
export function nextRun(r: ClaimRecord): string | undefined {
  const { state, failed, progress } = r;
  if (progress === undefined || state === State.IN_DOUBT || (failed && isHeld(r))) return undefined;
  if (progress.givenUp) return "None: its consumer has given it up";
  return progress.dueIn === undefined ? undefined : `In ${formatDuration(progress.dueIn)}`;
}
