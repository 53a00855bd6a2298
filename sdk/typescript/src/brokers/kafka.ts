/**
 * The consumer adapter for Apache Kafka, through `@platformatic/kafka`. It reads committed records, and commits an
 * offset only when all earlier records of the partition are finished. `message.raw` is a `KafkaRecord`.
 *
 * @module
 */

import type { BaseOptions, GroupOptions } from "@platformatic/kafka";
import type { Broker, Message } from "../consumer/broker.js";
import { checkNames, ConfigError, nameFor } from "../consumer/broker.js";
import { loadLibrary } from "./kafka-client.js";
import { inspect } from "./kafka-inspect.js";
import { KafkaSession } from "./kafka-session.js";

export type { KafkaRecord } from "./kafka-partition.js";

/** Names the topics and the consumer group. The source, dead-letter and parking topics must all exist. */
export interface KafkaOptions {
  readonly topic: string;
  readonly group: string;
  /** The dead-letter topic. Default: "TOPIC.GROUP.dead". A replay reads it as the consumer group "GROUP.dead". */
  readonly deadLetter?: string;
  /** The topic for parked messages. Default: "TOPIC.GROUP.parked". It is read as the consumer group "GROUP.parked". */
  readonly parking?: string;
  /**
   * Processes each partition's records one at a time. By default, only records with the same key wait for each other.
   *
   * A batch then has at most one record of each partition, and waits for `batchWaitMs`. With `withInboxBatch`, leave this unset
   * and make `orderKey` return the partition, which keeps the same order.
   */
  readonly orderByPartition?: boolean;
  /** The timeouts of the group membership. */
  readonly membership?: Pick<GroupOptions, "sessionTimeout" | "rebalanceTimeout" | "heartbeatInterval">;
}

/**
 * Creates the adapter for a topic. A group without offsets starts at the earliest record.
 *
 * @param connection - The client's connection options, such as `clientId` and `bootstrapBrokers`.
 */
export function kafka(connection: BaseOptions, options: KafkaOptions): Broker {
  const { topic, group, deadLetter = `${topic}.${group}.dead`, parking = `${topic}.${group}.parked` } = options;
  const names = checkNames({ source: topic, deadLetter, parking });
  if (!group) throw new ConfigError("group is required");
  const { sessionTimeout = 60_000, rebalanceTimeout = 102_000, heartbeatInterval = 3000 } = options.membership ?? {};
  if (!(heartbeatInterval >= 0 && heartbeatInterval <= sessionTimeout && sessionTimeout <= rebalanceTimeout)) {
    throw new ConfigError("membership needs 0 <= heartbeatInterval <= sessionTimeout <= rebalanceTimeout");
  }
  const membership = { sessionTimeout, rebalanceTimeout, heartbeatInterval };
  const groups = { source: group, parking: `${group}.parked`, deadLetter: `${group}.dead` };
  const shared = { connection, names, groups, membership, ordered: options.orderByPartition ?? false };
  return {
    inspect: async () => {
      const settings = await inspect(await loadLibrary(), connection, names);
      return { ...settings, order: "per-key", source: `${topic}/${group}`, limitsWaiting: true };
    },
    connect: async (subscription, stop) => {
      const selected = { topic: nameFor(names, subscription), group: nameFor(groups, subscription) };
      const { maxInFlight } = subscription;
      return KafkaSession.open({ ...shared, ...selected, library: await loadLibrary(), maxInFlight, stop });
    },
  };
}

/** Reports whether a message is a Kafka record with a null value, not an empty one. Use it as the consumer's `skip`. */
export function isTombstone({ raw }: Message): boolean {
  return typeof raw === "object" && raw !== null && "value" in raw && raw.value === null;
}
