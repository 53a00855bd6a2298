/** What the adapters share to keep the order of a key across restarts. */

import { eventHeaders, type Message, type Subscription } from "../consumer/broker.js";
import { headerOf } from "../consumer/event-id.js";

/** Limits the messages that a session fetches beyond the loop's limit. It allows twice what one worker can hold. */
export class TakeBackBudget {
  #messages = 0;
  #bytes = 0;

  get left(): boolean {
    return this.#messages < 8192 && this.#bytes < 128 << 20;
  }

  spend({ body }: Message): void {
    this.#messages++;
    this.#bytes += body.length;
  }
}

/** Whether a message must not overtake earlier ones. */
export function needsOrder({ parked, deadLetters = false, ordered = false }: Subscription, message: Message): boolean {
  return !parked && !deadLetters && (ordered || headerOf(message, eventHeaders.orderKey) !== "");
}
