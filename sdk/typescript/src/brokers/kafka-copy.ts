/** Parks or dead-letters a Kafka record by publishing a copy of it to another topic. */

import type { Producer } from "@platformatic/kafka";
import { type Destination, isCopyHeader, type Names, TooLargeError } from "../consumer/broker.js";
import { explain, findCode } from "./kafka-client.js";
import type { KafkaRecord } from "./kafka-partition.js";
import { codecs } from "./kafka-records.js";

/**
 * The header with the original record's topic, partition and offset. Only Go workers use it. Their handlers can return
 * Kafka records to produce, and the header lets them tell a copy of the handled message, for which those records are
 * produced, from a duplicate at another offset, for which they are not.
 */
const originHeader = "warifu-origin";
const tooLargeCodes = ["MESSAGE_TOO_LARGE", "RECORD_LIST_TOO_LARGE"];
/** Azure Event Hubs rejects compression with these. */
const uncompressedOnlyCodes = ["UNSUPPORTED_FOR_MESSAGE_FORMAT", "UNSUPPORTED_COMPRESSION_TYPE"];

export function positionOf({ topic, partition, offset }: KafkaRecord): string {
  return `${topic}/${partition}/${offset}`;
}

export type CopyProducer = Producer<Buffer | null, Buffer | null, Buffer, Buffer | null>;

export interface Copy {
  readonly record: KafkaRecord;
  /** The compression of the record's batch. */
  readonly codec: number;
  readonly to: Destination;
  readonly added: Readonly<Record<string, string>>;
}

export async function sendCopy(producer: CopyProducer, names: Names, copy: Copy): Promise<void> {
  const { record, codec, to } = copy;
  const headers = headersOf(copy, record.topic === names.source);
  const message = { topic: names[to], key: record.key, value: record.value, headers };
  let cause: unknown;
  // If the copy is too large, retry with compression. The original may have fitted only because it was compressed.
  for (const compression of new Set(["none", "gzip", codecs[codec] ?? "none"] as const)) {
    try {
      await producer.send({ messages: [message], compression });
      return;
    } catch (error) {
      producer.clearMetadata(); // the topic may have been recreated
      if (!findCode(error, ...tooLargeCodes, ...(compression === "none" ? [] : uncompressedOnlyCodes))) throw explain(error);
      cause ??= error;
    }
  }
  throw new TooLargeError(`the copy exceeds max.message.bytes of topic ${message.topic}`, { cause });
}

function headersOf({ record, added }: Copy, fromSource: boolean): Map<Buffer, Buffer | null> {
  const extra = fromSource && Object.keys(added).length > 0 ? { ...added, [originHeader]: positionOf(record) } : added;
  const replaced = (name: string) => Object.hasOwn(extra, name) || isCopyHeader(name) || (fromSource && name === originHeader);
  const headers = new Map<Buffer, Buffer | null>();
  for (const [name, value] of record.headers) if (name !== null && !replaced(name.toString())) headers.set(name, value);
  for (const [name, value] of Object.entries(extra)) headers.set(Buffer.from(name), Buffer.from(value));
  return headers;
}
