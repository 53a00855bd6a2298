/**
 * What an operator rules about a record. Each returns what the record becomes, and undefined
 * where it is not allowed. The same ruling once more is fine, and changes nothing.
 */

import type { Entry, Found, StoredResult, Micros } from "./record.js";
import { completed, effectiveState, extendExpiry, live, sameResult } from "./record.js";

/** Completed with a result: allowed on what is in doubt. */
export function resolvedDone(found: Found, result: StoredResult, now: Micros): Entry | undefined {
  if (found?.state === "COMPLETED" && sameResult(found.result, result)) return found;
  if (found === undefined || effectiveState(found, now) !== "IN_DOUBT") return undefined;
  return extendExpiry(completed(found, result, now), now);
}

/** Given back: allowed on what is in progress or in doubt. */
export function resolvedRetry(found: Found, now: Micros): Entry | undefined {
  if (found?.state === "RELEASED") return found;
  if (found?.state !== "IN_PROGRESS" && found?.state !== "IN_DOUBT") return undefined;
  return extendExpiry({ ...found, state: "RELEASED", endedAt: now }, now);
}

/** A tombstone: fence and last attempt stay, so that its late packets resurrect nothing. */
export function forgotten(found: Found, now: Micros): Entry | undefined {
  if (found?.state === "FORGOTTEN") return found;
  if (found === undefined || live(found, now)) return undefined;
  const tombstone: Entry = { ...found, state: "FORGOTTEN", endedAt: now, result: undefined, digests: [], eventTime: undefined };
  return extendExpiry(tombstone, now);
}
