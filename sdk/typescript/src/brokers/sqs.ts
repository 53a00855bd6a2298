/**
 * The consumer adapter for Amazon SQS standard and FIFO queues. `message.headers` holds the
 * message attributes, and `message.raw` is the SDK's `Message`.
 *
 * @module
 */

import { randomUUID } from "node:crypto";
import {
  ChangeMessageVisibilityCommand,
  DeleteMessageCommand,
  GetQueueAttributesCommand,
  type Message,
  ReceiveMessageCommand,
  SendMessageCommand,
  type SQSClient,
} from "@aws-sdk/client-sqs";
import { deadline } from "../clock.js";
import type { Broker, Delivery, Names } from "../consumer/broker.js";
import { checkNames, ConfigError } from "../consumer/broker.js";
import { utf8 } from "../text.js";
import { pack, textAttributes, unpack } from "./sqs-attributes.js";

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

const batchMax = 10;
const callTimeoutMs = 15_000;
/** Leaves time for a keep-alive. A queue's own timeout can be 0. */
const visibilityMinSeconds = 2;

interface Queue {
  readonly client: SQSClient;
  readonly url: string;
  readonly retentionSeconds: number;
  readonly visibilitySeconds: number;
}

/** Creates the adapter for a queue. */
export function sqs(client: SQSClient, options: SQSOptions): Broker {
  const { queueUrl, waitTimeSeconds = 20 } = options;
  const sibling = (suffix: string): string => queueUrl.replace(/(\.fifo)?$/, `${suffix}$1`);
  const { deadLetterUrl = sibling("-dead"), parkingUrl = sibling("-parked") } = options;
  const names = checkNames({ source: queueUrl, deadLetter: deadLetterUrl, parking: parkingUrl });
  if (!(waitTimeSeconds >= 1 && waitTimeSeconds <= 20)) throw new ConfigError("waitTimeSeconds must be 1-20");
  const existing = (url: string): Promise<Queue> =>
    describe(client, url).catch((cause: unknown) => {
      if (!(cause instanceof Error && cause.name === "QueueDoesNotExist")) throw cause;
      throw new ConfigError(`queue ${url} does not exist; create it with aws sqs create-queue, or set its URL in the options`, { cause });
    });
  return {
    inspect: async () => {
      const [source, dead] = await Promise.all([existing(names.source), existing(names.deadLetter), existing(names.parking)]);
      const ms = (2 * source.retentionSeconds + dead.retentionSeconds + source.visibilitySeconds) * 1000;
      const basis = "the queue's retention before and after one redrive + the dead-letter queue's retention + the visibility timeout";
      return { warnings: [], window: { ms, basis } };
    },
    connect: async ({ parked }, stop) => {
      const queue = await describe(client, parked ? names.parking : names.source);
      return {
        fetch: async (limit, deliver) => {
          for (const raw of await receive(queue, limit, Math.ceil(waitTimeSeconds), stop)) deliver(delivery(queue, names, raw));
        },
        close: () => Promise.resolve(),
      };
    },
  };
}

type Send<T> = (options: { abortSignal: AbortSignal }) => Promise<T>;

async function bounded<T>(send: Send<T>, waitMs = 0, stop?: AbortSignal): Promise<T> {
  const limit = deadline(waitMs + callTimeoutMs, stop);
  try {
    return await send({ abortSignal: limit.signal });
  } finally {
    limit.clear();
  }
}

async function describe(client: SQSClient, url: string): Promise<Queue> {
  const command = new GetQueueAttributesCommand({ QueueUrl: url, AttributeNames: ["All"] });
  const { Attributes = {} } = await bounded((options) => client.send(command, options));
  const visibilitySeconds = Math.max(Number(Attributes.VisibilityTimeout ?? 0), visibilityMinSeconds);
  return { client, url, retentionSeconds: Number(Attributes.MessageRetentionPeriod), visibilitySeconds };
}

async function receive(queue: Queue, limit: number, waitSeconds: number, stop: AbortSignal): Promise<Message[]> {
  const command = new ReceiveMessageCommand({
    QueueUrl: queue.url,
    MaxNumberOfMessages: Math.min(limit, batchMax),
    WaitTimeSeconds: waitSeconds,
    VisibilityTimeout: queue.visibilitySeconds,
    MessageAttributeNames: ["All"],
    MessageSystemAttributeNames: ["All"],
  });
  return (await bounded((options) => queue.client.send(command, options), waitSeconds * 1000, stop)).Messages ?? [];
}

function delivery({ client, url, visibilitySeconds }: Queue, names: Names, raw: Message): Delivery {
  const attributes = unpack(raw.MessageAttributes ?? {});
  const headers = Object.fromEntries(
    Object.entries(attributes).map(([name, a]) => [name, a.StringValue ?? new TextDecoder().decode(a.BinaryValue)]),
  );
  const group = raw.Attributes?.MessageGroupId;
  const handle = { QueueUrl: url, ReceiptHandle: raw.ReceiptHandle };
  const hide = async (VisibilityTimeout: number): Promise<void> => {
    await bounded((options) => client.send(new ChangeMessageVisibilityCommand({ ...handle, VisibilityTimeout }), options));
  };
  return {
    message: { topic: url, id: "", key: group ?? "", headers, body: utf8(raw.Body ?? ""), raw },
    orderKey: url.endsWith(".fifo") ? (group ?? "") : "", // a standard queue's groups are unordered
    keepAlive: { timeoutMs: visibilitySeconds * 1000, extend: () => hide(visibilitySeconds) },
    release: () => hide(0),
    ack: async () => {
      await bounded((options) => client.send(new DeleteMessageCommand(handle), options));
    },
    forward: async (to, extra) => {
      const command = new SendMessageCommand({
        QueueUrl: names[to],
        MessageBody: raw.Body,
        MessageAttributes: pack({ ...attributes, ...textAttributes(extra) }),
        // With the original deduplication ID, SQS would drop a message that is parked again.
        ...(names[to].endsWith(".fifo") && { MessageDeduplicationId: randomUUID(), MessageGroupId: group ?? raw.MessageId }),
      });
      await bounded((options) => client.send(command, options));
    },
  };
}
