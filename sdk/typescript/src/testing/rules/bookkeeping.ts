/** The rules for the consumer loop's own events, which sdk/vectors/consumer/bookkeeping.json lists. */

import type { Micros, Terms } from "./record.js";

const bookkeepingId = /^warifu\/((crash|retry)\/[\da-f]{64}(\/[\da-z]+)?|reuse\/[\da-f]{32})$/;
const electionId = /^warifu\/crash\/[\da-f]{64}\/active$/;
const holdMaxUnlimited: Micros = 10 * 365 * 86_400_000_000;

/**
 * Returns the terms of a new record. The loop's events have no effect, so they never go into doubt. Its active worker
 * renews the election's lease for as long as it runs.
 */
export function termsOfEvent(eventId: string, terms: Terms): Terms {
  if (!bookkeepingId.test(eventId)) return terms;
  return { ...terms, hold: false, attemptsMax: 0, holdMax: electionId.test(eventId) ? holdMaxUnlimited : terms.holdMax };
}
