/**
 * The consumer adapter for RabbitMQ quorum and classic queues, through amqplib.
 * `message.raw` is a `ConsumeMessage`. In its headers, an integer beyond 2^53 is a decimal string.
 *
 * @module
 */

import type { Channel, ChannelModel, ConsumeMessage, Options } from "amqplib";
import { onAbort } from "../abort.js";
import type { Broker, Delivery, Names, Session, Subscription } from "../consumer/broker.js";
import { checkNames, ConfigError } from "../consumer/broker.js";
import { Wakeup } from "../consumer/wait.js";
import { headersOf, readExactly, text } from "./rabbitmq-headers.js";

/** Names the queues. All three must exist. */
export interface RabbitMQOptions {
  readonly queue: string;
  /** Default: the queue's name with ".dead". */
  readonly deadLetter?: string;
  /** Default: the queue's name with ".parked". */
  readonly parking?: string;
}

const notFound = 404;
const ignore = (): undefined => undefined;

/**
 * Creates the adapter for a queue. It reports no redelivery window, because AMQP cannot read a
 * queue's TTL or delivery limit.
 *
 * @param connect - Opens a new connection, which the adapter closes. Do not enable amqplib's
 *   recovery: a delivery must be acknowledged on the channel that received it.
 */
export function rabbitmq(connect: () => Promise<ChannelModel>, options: RabbitMQOptions): Broker {
  const { queue, deadLetter = `${queue}.dead`, parking = `${queue}.parked` } = options;
  const names = checkNames({ source: queue, deadLetter, parking });
  // An unhandled "error" event would end the process. The failed call reports the error too.
  const open = async (): Promise<ChannelModel> => (await connect()).on("error", ignore);
  return {
    inspect: async () => {
      const connection = await open();
      try {
        for (const name of Object.values(names)) await checkQueue(connection, name);
        return { warnings: [] };
      } finally {
        await connection.close().catch(ignore);
      }
    },
    connect: async (subscription, stop) => {
      const connection = await open();
      try {
        readExactly(connection.connection);
        const channel = (await connection.createChannel()).on("error", ignore);
        return await new RabbitSession(names, connection, channel, new Copier(open), stop).subscribe(subscription);
      } catch (error) {
        await connection.close().catch(ignore);
        throw error;
      }
    },
  };
}

async function checkQueue(connection: ChannelModel, name: string): Promise<void> {
  try {
    await (await connection.createChannel()).on("error", ignore).checkQueue(name);
  } catch (cause) {
    if (!(cause instanceof Error && "code" in cause && cause.code === notFound)) throw cause;
    throw new ConfigError(`queue "${name}" does not exist; declare it as a durable queue`, { cause });
  }
}

class RabbitSession implements Session {
  /** Bounded by the prefetch count. */
  readonly #received: ConsumeMessage[] = [];
  readonly #changed = new Wakeup();
  readonly #lost = new AbortController();
  #removeListener: () => void = ignore;

  constructor(
    private readonly names: Names,
    private readonly connection: ChannelModel,
    private readonly channel: Channel,
    private readonly copier: Copier,
    private readonly stop: AbortSignal,
  ) {
    channel.on("close", () => this.#lose());
  }

  async subscribe({ parked, maxInFlight }: Subscription): Promise<this> {
    await this.channel.prefetch(maxInFlight);
    const { consumerTag } = await this.channel.consume(parked ? this.names.parking : this.names.source, (message) => {
      if (message === null) this.#lose();
      else this.#received.push(message);
      this.#changed.notify();
    });
    // Cancelling means that draining receives nothing new.
    this.#removeListener = onAbort(this.stop, () => {
      if (!this.#lost.signal.aborted) this.channel.cancel(consumerTag).catch(ignore);
    });
    return this;
  }

  async fetch(limit: number, deliver: (delivery: Delivery) => void): Promise<void> {
    this.#lost.signal.throwIfAborted();
    if (this.#received.length === 0) return this.#changed.wait(this.stop);
    for (const message of this.#received.splice(0, limit)) deliver(this.#delivery(message));
  }

  /** Requeues every unacknowledged message. */
  async close(): Promise<void> {
    this.#removeListener();
    this.#lose();
    await this.channel.close().catch(ignore); // waits for the broker to process the acknowledgements
    await Promise.all([this.connection.close().catch(ignore), this.copier.close()]);
  }

  #lose(): void {
    this.#lost.abort(new Error("the broker closed the subscription"));
    this.#changed.notify();
  }

  #delivery(raw: ConsumeMessage): Delivery {
    const { text: headers, typed } = headersOf(raw.properties.headers);
    return {
      message: { topic: raw.fields.routingKey, id: text(raw.properties.messageId), key: "", headers, body: raw.content, raw },
      revoked: this.#lost.signal,
      ack: () => this.channel.ack(raw),
      forward: (to, extra) => this.copier.publish(this.names[to], raw.content, copyOptions(raw, { ...typed, ...extra })),
    };
  }
}

function copyOptions({ properties }: ConsumeMessage, headers: Record<string, unknown>): Options.Publish {
  // CC would route the copy to more queues. The count belongs to the source queue.
  delete headers["CC"];
  delete headers["x-delivery-count"];
  const options: Options.Publish = { ...properties, headers, persistent: true, mandatory: true };
  delete options.expiration; // so that the copy stays
  delete options.userId; // it must match the publishing user
  return options;
}

/** Publishes on a separate connection, because a resource alarm blocks every connection that publishes. */
class Copier {
  #connection: Promise<ChannelModel> | undefined;

  constructor(private readonly open: () => Promise<ChannelModel>) {}

  async publish(queue: string, body: Buffer, options: Options.Publish): Promise<void> {
    // Each copy has a separate channel, so a return can only be its own.
    const channel = (await (await this.#connect()).createConfirmChannel()).on("error", ignore);
    try {
      await new Promise<void>((resolve, reject) => {
        // RabbitMQ also confirms an unroutable message, after it has returned it.
        channel.on("return", () => reject(new Error(`queue "${queue}" does not exist`)));
        channel.publish("", queue, body, options, (cause: unknown) => {
          if (cause === null) resolve();
          else reject(new Error("the broker did not confirm the copy", { cause }));
        });
      });
    } finally {
      await channel.close().catch(ignore);
    }
  }

  async close(): Promise<void> {
    await this.#connection?.then((connection) => connection.close()).catch(ignore);
  }

  #connect(): Promise<ChannelModel> {
    this.#connection ??= this.open().then(
      (connection) => connection.on("close", () => (this.#connection = undefined)),
      (error: unknown) => {
        this.#connection = undefined;
        throw error;
      },
    );
    return this.#connection;
  }
}
