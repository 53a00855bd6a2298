/** What the adapters share to keep the order of a key across restarts. */

import { eventHeaders, type Message, type Subscription } from "../consumer/broker.js";
import { headerOf } from "../consumer/event-id.js";

/** Limits the messages that a session fetches beyond the loop's limit. It is about twice what one worker can hold. */
export const takeBackMax = 8192;

/** Whether a message must not overtake earlier ones. */
export function needsOrder({ parked, deadLetters = false, ordered = false }: Subscription, message: Message): boolean {
  return !parked && !deadLetters && (ordered || headerOf(message, eventHeaders.orderKey) !== "");
}
