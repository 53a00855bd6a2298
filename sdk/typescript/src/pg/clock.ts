/** Compares the database's clock with this process's. Either can be wrong. */

import { WarifuError } from "../api/error.js";
import { ageOf, isTooOld } from "./validate.js";

/** The largest difference between the clocks at which the inbox relies on the database's clock alone. */
export const clockToleranceMs = 60_000;

/**
 * Like `isTooOld`, but throws UNAVAILABLE if only one clock rejects the event, so that the message is redelivered
 * instead of dead-lettered. An event that is in the future only by the local clock cannot have lost its record, so it
 * runs.
 */
export function isTooOldByBoth(eventTime: Date | undefined, database: Date, local: Date, retentionMs: number): boolean {
  const localAge = ageOf(eventTime, local.getTime(), retentionMs);
  const disputed = ageOf(eventTime, database.getTime(), retentionMs) === "current" ? localAge === "old" : localAge === "current";
  if (disputed && Math.abs(database.getTime() - local.getTime()) > clockToleranceMs) {
    const detail = `cannot check the event time: the database's clock shows ${database.toISOString()} and this process's shows ${local.toISOString()}; correct the wrong clock`;
    throw new WarifuError({ op: "inbox", kind: "UNAVAILABLE", detail, notApplied: true });
  }
  return isTooOld(eventTime, database.getTime(), retentionMs);
}
