/**
 * The consumer adapter for Amazon SQS standard and FIFO queues. `message.headers` holds the
 * message attributes, and `message.raw` is the SDK's `Message`.
 *
 * SQS allows ten attributes. If a parked or dead-lettered copy would have more, all of them go into the attribute
 * `warifu-attributes` as JSON.
 *
 * @module
 */

import type { SQSClient } from "@aws-sdk/client-sqs";
import type { Broker, CopyWarning } from "../consumer/broker.js";
import { checkNames, ConfigError, nameFor } from "../consumer/broker.js";
import { Access, failStart } from "./permissions.js";
import { delivery, describe, probeReceipts, probeSend, type Queue, receive } from "./sqs-queue.js";
import { openReplay } from "./sqs-replay.js";

/** Names the queues by URL. All three must exist. */
export interface SQSOptions {
  readonly queueUrl: string;
  /** Default: the queue's name with "-dead" added, before any ".fifo". */
  readonly deadLetterUrl?: string;
  /** Default: the queue's name with "-parked" added, before any ".fifo". */
  readonly parkingUrl?: string;
  /** The long-polling time, 1-20. Default: 20. */
  readonly waitTimeSeconds?: number;
}

const retentionMaxSeconds = 14 * 24 * 3600;

/** Creates the adapter for a queue. */
export function sqs(client: SQSClient, options: SQSOptions): Broker {
  const { queueUrl, waitTimeSeconds = 20 } = options;
  const sibling = (suffix: string): string => queueUrl.replace(/(\.fifo)?$/, `${suffix}$1`);
  const { deadLetterUrl = sibling("-dead"), parkingUrl = sibling("-parked") } = options;
  const names = checkNames({ source: queueUrl, deadLetter: deadLetterUrl, parking: parkingUrl });
  if (!(waitTimeSeconds >= 1 && waitTimeSeconds <= 20)) throw new ConfigError("waitTimeSeconds must be 1-20");
  const existing = (url: string): Promise<Queue> =>
    describe(client, url).catch((cause: unknown) => {
      if (!(cause instanceof Error && cause.name === "QueueDoesNotExist")) failStart(cause);
      throw new ConfigError(`queue ${url} does not exist; create it with aws sqs create-queue, or set its URL in the options`, { cause });
    });
  const access = new Access();
  const waitSeconds = Math.ceil(waitTimeSeconds);
  return {
    inspect: async () => {
      const [source, dead, parking] = await Promise.all([existing(queueUrl), existing(deadLetterUrl), existing(parkingUrl)]);
      await Promise.all([probeReceipts(source), probeReceipts(parking), probeSend(dead), probeSend(parking)]).catch(failStart);
      const ms = (2 * source.retentionSeconds + dead.retentionSeconds + source.visibilitySeconds) * 1000;
      const basis = "the queue's retention before and after one redrive + the dead-letter queue's retention + the visibility timeout";
      const order = { order: queueUrl.endsWith(".fifo") ? "per-key" : "none", source: queueUrl.replace(/.*\//, "") } as const;
      const copyWarnings = expiryWarnings(dead);
      return { ...order, warnings: [], copyWarnings, window: { ms, basis }, topic: names.source, replay: true };
    },
    connect: async (subscription, stop) => {
      if (subscription.deadLetters === true) return openReplay(client, names, waitSeconds, stop);
      const queue = await describe(client, nameFor(names, subscription));
      return {
        fetch: async (limit, deliver) => {
          const messages = await access.read(queue.url, receive(queue, limit, waitSeconds, stop));
          for (const raw of messages) deliver(delivery(queue, names, raw));
        },
        close: () => Promise.resolve(),
      };
    },
  };
}

function expiryWarnings({ url, retentionSeconds }: Queue): CopyWarning[] {
  const message = `queue ${url} deletes dead letters after ${retentionSeconds} s; set its MessageRetentionPeriod to the maximum, ${retentionMaxSeconds}`;
  return retentionSeconds < retentionMaxSeconds ? [{ code: "DEAD_LETTERS_EXPIRE", message }] : [];
}
