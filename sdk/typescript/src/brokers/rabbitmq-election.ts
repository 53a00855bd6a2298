/**
 * The active worker owns the exclusive queue QUEUE.active, which RabbitMQ deletes with its connection. A single active consumer
 * would not do: only a new queue can have one, and it passes to another worker whenever a session replaces its consumer.
 */

import type { Channel, ChannelModel } from "amqplib";
import { ConfigError, type Term } from "../consumer/broker.js";
import { within } from "../consumer/wait.js";
import { sleep } from "../runtime/clock.js";
import { disconnect, hasCode, isDenied } from "./rabbitmq-copier.js";

const resourceLocked = 405;
const standbyPollMs = 250;
const callTimeoutMs = 25_000;
const ignore = (): undefined => undefined;

/**
 * Resolves once this worker owns the lock, and the source has no consumer. It tries the lock again only while that is so,
 * because RabbitMQ logs each refusal.
 */
export async function elect(connection: ChannelModel, queue: string, stop: AbortSignal): Promise<Term> {
  const lost = new AbortController();
  connection.on("close", () => lost.abort());
  try {
    const watching = await openChannel(connection, stop);
    for (let locked = false; !locked; ) {
      locked = await tryLock(await openChannel(connection, stop), `${queue}.active`, stop);
      if (!locked) await sleep(standbyPollMs, stop);
      await awaitNoConsumer(watching, queue, stop);
    }
    return { lost: lost.signal, end: () => disconnect(connection) };
  } catch (error) {
    await disconnect(connection);
    throw error;
  }
}

async function openChannel(connection: ChannelModel, stop: AbortSignal): Promise<Channel> {
  return (await within(callTimeoutMs, () => connection.createChannel(), stop)).on("error", ignore);
}

/** A refusal closes the channel. */
async function tryLock(channel: Channel, name: string, stop: AbortSignal): Promise<boolean> {
  const options = { exclusive: true, durable: false, arguments: { "x-queue-type": "classic" } };
  try {
    await within(callTimeoutMs, () => channel.assertQueue(name, options), stop);
    return true;
  } catch (cause) {
    if (hasCode(cause, resourceLocked)) return false;
    throw isDenied(cause) ? new ConfigError(`singleActive needs the configure permission on queue "${name}"`, { cause }) : cause;
  }
}

/** Resolves once RabbitMQ has requeued the messages of every other connection. */
export async function awaitNoConsumer(channel: Channel, queue: string, stop: AbortSignal): Promise<void> {
  while ((await within(callTimeoutMs, () => channel.checkQueue(queue), stop)).consumerCount > 0) await sleep(standbyPollMs, stop);
}
