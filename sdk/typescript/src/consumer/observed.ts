/**
 * With an observing client, the loop hands every message to the handler. It makes no call that could delay a new one, so it
 * does not detect messages that crash the worker.
 */

import type { WarifuEvent } from "../api/event.js";
import type { ObservedEvent } from "../api/observing.js";

/** Limits how long an observing consumer waits for its policy as it starts. */
export const observePolicyWaitMs = 1000;

/** Names the forms that the loop would try if the event's position is reused. */
export function withQualified(event: WarifuEvent, qualified: WarifuEvent | undefined): ObservedEvent {
  return qualified === undefined ? event : { ...event, alternatives: [recheckOf(event, qualified), qualified] };
}

/**
 * Returns the claim that follows a mismatch, unless the reuse is certain. It rules out the other cause: the entry's own
 * record has other content digests, or is from a release and has none.
 */
export function recheckOf(event: WarifuEvent, qualified: WarifuEvent): WarifuEvent {
  return { ...event, digests: event.digests?.length === 1 ? [] : (qualified.digests ?? []) };
}
