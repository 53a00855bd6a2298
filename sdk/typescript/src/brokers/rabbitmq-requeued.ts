/** Restores the order of the messages that a quorum queue has requeued. */

import type { Delivery } from "../consumer/broker.js";
import { nearLimit } from "../consumer/delivery/state.js";
import { TakeBackBudget } from "./order.js";

/** Counts the earlier deliveries towards a quorum queue's limit. */
export const countHeader = "x-delivery-count";
/** Counts all of them. RabbitMQ 4.3 leaves a consumer timeout and the loss of a node out of the other count. */
export const acquiredHeader = "x-acquired-count";

/** Whether a quorum queue has requeued the message. It can have either count without the other. */
export function isRequeued({ message: { headers }, count = 0 }: Delivery): boolean {
  return count > 1 && (countHeader in headers || acquiredHeader in headers);
}

/**
 * The queue puts returned messages behind those that have returned earlier. A worker that is killed with only the first of
 * them therefore leaves those at the end. They have been delivered more often than the later ones, so a stable sort by that
 * count undoes the rotation.
 */
export class Requeued {
  readonly budget: TakeBackBudget;
  readonly #held: Delivery[] = [];

  constructor(private readonly deliver: (delivery: Delivery) => void, maxInFlight: number) {
    this.budget = new TakeBackBudget(maxInFlight);
  }

  add(delivery: Delivery): void {
    this.budget.spend(delivery.message);
    // The loop must park it before a crash uses its last delivery.
    if (nearLimit(delivery)) this.deliver(delivery);
    else this.#held.push(delivery);
  }

  /** Delivers the held messages in their original order. */
  flush(): void {
    for (const delivery of this.#held.splice(0).sort((a, b) => deliveries(b) - deliveries(a))) this.deliver(delivery);
  }
}

function deliveries({ message, count = 0 }: Delivery): number {
  const earlier = Number(message.headers[acquiredHeader]);
  return Number.isInteger(earlier) && count > 1 ? earlier + 1 : count; // a first delivery's header is from another queue
}
