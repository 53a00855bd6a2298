/**
 * With an observing client, the loop hands every message to the handler. It makes no call that could delay one, so it
 * does not detect messages that crash the worker.
 */

import type { WarifuEvent } from "../api/event.js";
import type { ObservedEvent } from "../api/observing.js";

/** Limits how long an observing consumer waits for its policy as it starts. */
export const observePolicyWaitMs = 1000;

/** Names the forms that `Claims` would try if the event's position is reused. */
export function withQualified(event: WarifuEvent, qualified: WarifuEvent | undefined): ObservedEvent {
  if (qualified === undefined) return event;
  const recheck = { ...event, digests: event.digests?.length === 1 ? [] : (qualified.digests ?? []) };
  return { ...event, alternatives: [recheck, qualified] };
}
