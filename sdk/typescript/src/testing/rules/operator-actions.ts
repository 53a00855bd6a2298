/**
 * The actions that an operator can take on a record. Each returns the new record, or undefined if the record's state
 * does not allow the action. All are idempotent.
 */

import { stepReport } from "../../api/step-report.js";
import { holdsBack, progressAfterRetry, reported } from "./progress.js";
import type { Entry, Found, Micros, StoredResult } from "./record.js";
import { completed, effectiveState, extendExpiry, live, sameResult, stepState, unfinished } from "./record.js";
import { withChange } from "./steps.js";

/** Completes an event that is in doubt. An open step needs `skipSteps`, because the later steps then never run. */
export function resolvedDone(found: Found, result: StoredResult, now: Micros, skipSteps: boolean): Entry | undefined {
  if (found?.state === "COMPLETED" && sameResult(found.result, result)) return found;
  if (found === undefined || effectiveState(found, now) !== "IN_DOUBT") return undefined;
  if (stepState(found) === "OPEN" && !skipSteps) return undefined;
  return extendExpiry(completed(found, result, now), now);
}

/** Releases an unfinished event, and clears its crashes and its schedule. Its open steps may run again. */
export function resolvedRetry(found: Found, now: Micros): Entry | undefined {
  if (found?.state === "RELEASED" && reported(found) && !holdsBack(found)) return found;
  if (found === undefined || !unfinished(found)) return undefined;
  const reports = (found.steps ?? []).map(({ name }) => stepReport(name, "NO_EFFECT"));
  const { entry } = withChange(found, { reports, source: "OPERATOR", resultBytesMax: 0 }, now);
  return extendExpiry({ ...entry, state: "RELEASED", endedAt: now, progress: progressAfterRetry(found) }, now);
}

/** Leaves a tombstone with the last attempt and fencing token, so that the attempt's delayed requests are rejected. */
export function forgotten(found: Found, now: Micros): Entry | undefined {
  if (found?.state === "FORGOTTEN") return found;
  if (found === undefined || live(found, now)) return undefined;
  const tombstone: Entry = {
    ...found, state: "FORGOTTEN", endedAt: now, result: undefined, digests: [], eventTime: undefined, description: undefined,
    progress: undefined, steps: undefined,
  };
  return extendExpiry(tombstone, now);
}
