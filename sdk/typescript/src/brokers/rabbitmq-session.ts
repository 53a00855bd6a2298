/** Reads one RabbitMQ queue. */

import type { Channel, ChannelModel, Message } from "amqplib";
import { onAbort } from "../runtime/abort.js";
import { after } from "../runtime/clock.js";
import type { Delivery, Names, Session, Subscription } from "../consumer/broker.js";
import { EndOfReplayError, nameFor } from "../consumer/broker.js";
import { nearLimit } from "../consumer/delivery/state.js";
import { Wakeup, within } from "../consumer/wait.js";
import { type Copier, disconnect, isDenied } from "./rabbitmq-copier.js";
import { headersOf, text } from "./rabbitmq-headers.js";
import { needsOrder, TakeBackBudget } from "./order.js";
import { countHeader, isRequeued, Requeued } from "./rabbitmq-requeued.js";
import { DeniedError, failStart } from "./permissions.js";

/** Replaces RabbitMQ's 30 minutes, because a message can wait in place for many retry periods. 4.2 ignores it. */
const consumerArguments = { "x-consumer-timeout": { "!": "int64", value: 14 * 24 * 3_600_000 } };
/** How long a session waits for the next message that RabbitMQ has requeued. */
const returnedWaitMs = 1000;
/** How long a session that closes without a message waits for its first. */
const prefetchWaitMs = 100;
const callTimeoutMs = 15_000;
const idleCheckIntervalMs = 5000;
/**
 * How long the broker has to answer a check of an idle connection. It is long because reconnecting redelivers every
 * unacknowledged message.
 */
const silenceMaxMs = 25_000;
const closeTimeoutMs = 10_000;
const ignore = (): undefined => undefined;

/**
 * A prefetch window: one AMQP consumer. RabbitMQ stops sending to it when its unacknowledged messages reach its
 * prefetch limit, which cannot be changed. To get more messages, the session replaces it with a new consumer.
 */
interface Window {
  readonly tag: string;
  limit: number;
  unacked: number;
  /**
   * Resolves when this consumer has been replaced. Unset until the replacement begins. Acknowledgements wait for it,
   * because each one frees room under the prefetch limit, and RabbitMQ would send the old consumer another message.
   */
  renewal?: Promise<unknown>;
}

export class RabbitSession implements Session {
  /** Messages that `fetch` has not delivered yet. The prefetch limit bounds their number. */
  readonly #received: Message[] = [];
  readonly #changed = new Wakeup();
  readonly #lost = new AbortController();
  readonly #queue: string;
  readonly #copier: Copier;
  #window: Window = { tag: "", limit: 0, unacked: 0 };
  #windows = 0;
  /** What the messages so far have needed. */
  #fetched: "nothing" | "unordered" | "ordered" = "nothing";
  /** The number of dead letters left to replay. It excludes those that this session adds to the queue. */
  #unread = 0;
  /** True if the queue had no consumers at the last check. */
  #orphaned = false;
  #removeListener: () => void = ignore;

  constructor(
    private readonly settings: Subscription & { readonly names: Names; readonly limit: number },
    private readonly connection: ChannelModel,
    private readonly channel: Channel,
    private readonly newCopier: () => Copier,
    private readonly stop: AbortSignal,
  ) {
    this.#queue = nameFor(settings.names, settings);
    this.#copier = newCopier();
    channel.on("close", () => this.#lose());
    channel.on("error", ({ message }: Error) => {
      // The consumer timeout uses a delivery of each held message.
      if (message.includes("timed out")) this.#lose(`${message}; raise the queue's consumer-timeout with a policy`);
    });
  }

  async open(): Promise<this> {
    if (this.settings.deadLetters === true) {
      this.#unread = (await this.channel.checkQueue(this.#queue)).messageCount;
      return this;
    }
    await this.channel.prefetch(this.settings.maxInFlight);
    await this.#read(() => this.#consume());
    // Cancel the consumer on stop, so that no new messages arrive while the running handlers finish. But a quorum queue requeues
    // what it sends during a cancellation, ahead of the earlier messages that the worker holds.
    this.#removeListener = onAbort(this.stop, () => {
      const cancels = this.settings.parked || this.#fetched === "unordered";
      if (cancels && !this.#lost.signal.aborted) this.channel.cancel(this.#window.tag).catch(ignore);
    });
    return this;
  }

  async fetch(limit: number, deliver: (delivery: Delivery) => void): Promise<void> {
    this.#lost.signal.throwIfAborted();
    if (this.settings.deadLetters === true) return this.#nextDeadLetter().then(deliver);
    if (this.#isFull()) return this.#renew();
    if (this.#received.length === 0) return this.#awaitMessage();
    this.#orphaned = false;
    for (let left = limit; left > 0; left--) {
      const next = this.#shift();
      if (next === undefined) return;
      if (next.requeued) return this.#fetchRequeued(next.delivery, deliver);
      deliver(next.delivery);
    }
  }

  /** Takes the next received message. `requeued` means that it needs its order, and a quorum queue has requeued it. */
  #shift(): { delivery: Delivery; requeued: boolean } | undefined {
    const raw = this.#received.shift();
    if (raw === undefined) return undefined;
    const delivery = this.#delivery(raw);
    if (this.#fetched !== "ordered") this.#fetched = needsOrder(this.settings, delivery.message) ? "ordered" : "unordered";
    return { delivery, requeued: this.#fetched === "ordered" && isRequeued(delivery) };
  }

  /** Takes all messages that a quorum queue has requeued, even while the loop stops, and delivers them in order. */
  async #fetchRequeued(first: Delivery, deliver: (delivery: Delivery) => void): Promise<void> {
    const requeued = new Requeued(deliver, this.settings.maxInFlight);
    const add = (delivery: Delivery): boolean => {
      requeued.add(delivery);
      return requeued.budget.left;
    };
    add(first);
    await this.#receiveRequeued(add).finally(() => requeued.flush());
  }

  /** Passes `take` the requeued messages and the one after them, until it returns false. */
  async #receiveRequeued(take: (delivery: Delivery) => boolean): Promise<void> {
    for (;;) {
      if (this.#isFull()) await this.#renew();
      await this.#awaitReceived(this.#fetched === "nothing" ? prefetchWaitMs : returnedWaitMs, this.#lost.signal);
      const next = this.#shift();
      if (next === undefined || !take(next.delivery) || !next.requeued) return;
    }
  }

  #isFull(): boolean {
    return this.#window.unacked >= this.#window.limit;
  }

  async #awaitReceived(ms: number, stop: AbortSignal): Promise<void> {
    if (this.#received.length > 0) return;
    const stopTimer = after(ms, () => this.#changed.notify());
    await this.#changed.wait(stop);
    stopTimer();
  }

  /** Requeues every unacknowledged message. */
  async close(): Promise<void> {
    this.#removeListener();
    // The loop may have stopped at once, but the consumer has a prefetch.
    const isSource = !this.settings.parked && this.settings.deadLetters !== true;
    if (isSource && this.#fetched === "nothing") {
      const budget = new TakeBackBudget(this.settings.maxInFlight);
      await this.#receiveRequeued((delivery) => {
        budget.spend(delivery.message);
        return budget.left && !nearLimit(delivery); // only the loop can park those that follow
      }).catch(ignore);
    }
    this.#lose();
    // Waits for the broker to process the acknowledgements.
    await within(closeTimeoutMs, () => this.channel.close()).catch(ignore);
    await Promise.all([disconnect(this.connection), this.#copier.close()]);
  }

  /**
   * Waits for a message. If none arrives, counts the queue's consumers. That tests the connection, because the default
   * AMQP heartbeat takes minutes to detect a dead one. RabbitMQ also drops a consumer without telling it when it forces
   * the deletion of a queue that seems to be down. One count of 0 is not enough, because a quorum queue reports that
   * during an election.
   */
  async #awaitMessage(): Promise<void> {
    await this.#awaitReceived(idleCheckIntervalMs, this.stop);
    if (this.#received.length > 0 || this.stop.aborted || this.#lost.signal.aborted) return;
    const { consumerCount } = await within(silenceMaxMs, () => this.channel.checkQueue(this.#queue), this.stop);
    if (consumerCount === 0 && this.#orphaned) throw new Error("the broker has dropped the subscription");
    this.#orphaned = consumerCount === 0;
  }

  async #consume(window: Window = { tag: `warifu-${++this.#windows}`, limit: this.settings.maxInFlight, unacked: 0 }): Promise<void> {
    this.#window = window;
    const receive = (message: Message | null): void => {
      if (message === null) this.#lose();
      else this.#received.push(message);
      this.#changed.notify();
    };
    await this.channel.consume(this.#queue, receive, { consumerTag: this.#window.tag, arguments: consumerArguments });
  }

  /**
   * Replaces a consumer that is at its prefetch limit. Its messages can still be acknowledged on the channel. The new
   * consumer starts first, because RabbitMQ deletes an auto-delete queue when its last consumer is cancelled. The
   * overlap cannot reorder messages: the old consumer is full, so it receives none.
   */
  async #renew(): Promise<void> {
    const old = this.#window;
    const replace = (): Promise<unknown> => this.#consume().then(() => this.channel.cancel(old.tag));
    old.renewal = this.#read(this.settings.singleActive === true ? () => this.#widen(old) : replace);
    await old.renewal;
  }

  /**
   * Subscribes again under the same tag, with a higher limit for the rest of the session. A quorum queue then takes the two
   * for one consumer. If their node died, it would keep a cancelled consumer's messages until that node was back, and the
   * next active worker would overtake them.
   */
  async #widen(window: Window): Promise<void> {
    await this.channel.cancel(window.tag);
    window.limit += this.settings.maxInFlight;
    await this.channel.prefetch(window.limit);
    await this.#consume(window);
  }

  /** Gets one message without prefetching, so that a replay does not raise the delivery count of unread messages. */
  async #nextDeadLetter(): Promise<Delivery> {
    const message = this.#unread-- > 0 && (await this.#read(() => this.channel.get(this.#queue)).catch(failStart));
    if (message === false) throw new EndOfReplayError();
    return this.#delivery(message);
  }

  #read<T>(call: () => Promise<T>): Promise<T> {
    return within(callTimeoutMs, call).catch((cause: unknown) => {
      throw isDenied(cause) ? new DeniedError(`the user needs the read permission on queue "${this.#queue}"`, { cause }) : cause;
    });
  }

  #lose(cause = "the broker closed the subscription"): void {
    this.#lost.abort(new Error(cause));
    this.#changed.notify();
  }

  #delivery(raw: Message): Delivery {
    const { names, limit, deadLetters = false } = this.settings;
    const { text: headers } = headersOf(raw.properties.headers);
    const id = text(raw.properties.messageId);
    const earlier = Number(headers[countHeader]);
    const redelivery = Number.isInteger(earlier) ? { count: Math.max(earlier + 1, 2), limit } : { count: 2 };
    const window = this.#window;
    window.unacked++;
    return {
      message: { topic: raw.fields.routingKey, id, key: "", headers, body: raw.content, raw },
      revoked: this.#lost.signal,
      position: id,
      ...(raw.fields.redelivered ? redelivery : { count: 1 }), // on a first delivery, a count header is from another queue
      ack: async () => {
        if (window.renewal !== undefined) await window.renewal;
        window.unacked--;
        this.channel.ack(raw);
      },
      forward: (to, extra) => {
        // A message that returns to the dead-letter queue loses its priority, to stay behind the unread ones.
        const properties = deadLetters && to === "deadLetter" ? { ...raw.properties, priority: undefined } : raw.properties;
        if (!this.#lost.signal.aborted) return this.#copier.publish(names[to], { ...raw, properties }, extra);
        const copier = this.newCopier(); // the session closes its own
        return copier.publish(names[to], { ...raw, properties }, extra).finally(() => copier.close());
      },
    };
  }
}
