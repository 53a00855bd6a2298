/** What the adapters share to keep the order of a key across restarts. */

import { eventHeaders, type Message, type Subscription } from "../consumer/broker.js";
import { headerOf } from "../consumer/event-id.js";

/**
 * Limits the messages that a session fetches beyond the loop's limit. It allows twice what one worker can hold: its window, and
 * the messages that wait for a retry.
 */
export class TakeBackBudget {
  #messages = 0;
  #bytes = 0;

  constructor(private readonly maxInFlight: number) {}

  get left(): boolean {
    return this.#messages < 2 * this.maxInFlight + 8192 && this.#bytes < 128 << 20;
  }

  spend({ body }: Message): void {
    this.#messages++;
    if (this.#messages > 2 * this.maxInFlight) this.#bytes += body.length; // only their number limits the messages of a window
  }
}

/** Whether a message must not overtake earlier ones. */
export function needsOrder({ parked, deadLetters = false, ordered = false }: Subscription, message: Message): boolean {
  return !parked && !deadLetters && (ordered || headerOf(message, eventHeaders.orderKey) !== "");
}
