/**
 * JetStream redelivers a dead worker's messages only after AckWait, in the order in which they expire, and sends newer ones
 * meanwhile. A new session therefore holds its first ordered message back until it has all unacknowledged ones, and delivers
 * them by sequence number.
 */

import type { ConsumerInfo, JsMsg } from "@nats-io/jetstream";
import type { Delivery, Subscription } from "../consumer/broker.js";
import { sleep } from "../runtime/clock.js";
import { needsOrder, TakeBackBudget } from "./order.js";

/** Limits the new messages that a session gets before it knows that it must hold them back. */
const firstPullMax = 256;
const pollMs = 500;
/** A worker that has lost its lease can keep its messages alive for this long after its drain. */
const shutdownGraceMs = 5000;

export interface Source {
  readonly subscription: Subscription;
  readonly stop: AbortSignal;
  readonly ackWaitMs: number;
  /** The stream sequences of the source's messages that this worker holds, in any of its sessions. */
  readonly unacked: Set<number>;
  readonly pull: (limit: number, each: (delivery: Delivery, raw: JsMsg) => void) => Promise<void>;
  readonly info: () => Promise<ConsumerInfo>;
}

export class TakeBack {
  readonly #held = new Map<number, Delivery>();
  readonly #budget: TakeBackBudget;
  /** By when a dead worker's messages have expired. */
  readonly #deadline: number;
  /** The consumer sequence of the session's latest delivery. */
  #latest = 0;
  #aliveAt = performance.now();

  /** @param before - The last stream sequence that was delivered before the session. */
  constructor(
    private readonly source: Source,
    private readonly before: number,
  ) {
    const { singleActive = false, drainTimeoutMs = 0, maxInFlight } = source.subscription;
    this.#budget = new TakeBackBudget(maxInFlight);
    this.#deadline = performance.now() + source.ackWaitMs + pollMs + (singleActive ? drainTimeoutMs + shutdownGraceMs : 0);
  }

  /** Resolves to true once the first ordered message is delivered. After an error, the next session takes the held ones back. */
  async fetch(limit: number, deliver: (delivery: Delivery) => void): Promise<boolean> {
    try {
      await this.#pull(Math.min(limit, firstPullMax), deliver);
      if (this.#held.size === 0) return false;
      await this.#awaitUnacked(deliver);
    } catch (error) {
      for (const sequence of this.#held.keys()) this.source.unacked.delete(sequence);
      throw error;
    }
    for (const [, delivery] of [...this.#held].sort(([a], [b]) => a - b)) deliver(delivery); // a stopping loop releases them
    return true;
  }

  /** Passes on the messages that need no order. Resolves to whether the last one was a redelivery. */
  async #pull(limit: number, deliver: (delivery: Delivery) => void): Promise<boolean> {
    const last = { redelivered: false };
    await this.source.pull(limit, (delivery, { seq, info }) => {
      const again = this.#held.has(seq);
      this.#latest = info.deliverySequence;
      last.redelivered = info.deliveryCount > 1 && !again;
      if (needsOrder(this.source.subscription, delivery.message)) {
        this.#held.set(seq, delivery);
        this.#budget.spend(delivery.message);
      } else {
        deliver(delivery);
      }
    });
    return last.redelivered;
  }

  /**
   * Pulls until the session has every unacknowledged message, or a living worker has the rest. Redeliveries come first, so a
   * new message shows that none is due.
   */
  async #awaitUnacked(deliver: (delivery: Delivery) => void): Promise<void> {
    const { subscription, stop, unacked, ackWaitMs } = this.source;
    for (let batch = 1; this.#budget.left && !stop.aborted; ) {
      const info = await this.source.info();
      const missing = info.num_ack_pending - unacked.size;
      const shared = subscription.singleActive !== true && info.delivered.consumer_seq > this.#latest;
      if (missing <= 0 || shared || info.ack_floor.stream_seq >= this.before) return;
      const expired = performance.now() > this.#deadline;
      await this.#keepAlive();
      const redelivered = await this.#pull(Math.min(batch, missing), deliver);
      if (expired && !redelivered) return;
      batch = redelivered ? 2 * batch : 1;
      if (!redelivered) await sleep(Math.min(pollMs, ackWaitMs / 4), stop);
    }
  }

  async #keepAlive(): Promise<void> {
    if (performance.now() - this.#aliveAt < this.source.ackWaitMs / 4) return;
    this.#aliveAt = performance.now();
    for (const { keepAlive } of this.#held.values()) await keepAlive?.extend();
  }
}
