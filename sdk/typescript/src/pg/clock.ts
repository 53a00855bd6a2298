/** Compares the database's clock with this process's. Either can be wrong. */

import { WarifuError } from "../api/error.js";
import { ageOf, isTooOld } from "./validate.js";

/** If the two clocks differ by no more than this, the inbox relies on the database's clock alone. */
export const clockToleranceMs = 60_000;

/**
 * Reports whether an event is older than the retention. If the clocks differ by more than the tolerance and only one of
 * them rejects the event's time, it throws UNAVAILABLE, so that the message is redelivered instead of dead-lettered.
 *
 * The exception is an event that the database's clock accepts and the local clock places in the future. Its record
 * cannot have expired by either clock, so it is accepted.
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
