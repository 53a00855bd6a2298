/**
 * The consumer adapter for Apache Kafka, through `@platformatic/kafka`. It reads committed records, and commits an
 * offset only when all earlier records of the partition are finished. `message.raw` is a `KafkaRecord`.
 *
 * @module
 */

import type { Admin, BaseOptions, GroupOptions } from "@platformatic/kafka";
import type { Broker, BrokerSettings, Names } from "../consumer/broker.js";
import { checkNames, ConfigError } from "../consumer/broker.js";
import { KafkaSession } from "./kafka-session.js";

export type { KafkaRecord } from "./kafka-partition.js";

/** Names the topic and the consumer group. All three topics must exist. */
export interface KafkaOptions {
  readonly topic: string;
  readonly group: string;
  /** Default: "TOPIC.GROUP.dead". */
  readonly deadLetter?: string;
  /** Default: "TOPIC.GROUP.parked". The group "GROUP.parked" reads it. */
  readonly parking?: string;
  /** Runs a partition's records one at a time. By default only records with the same key do. */
  readonly orderByPartition?: boolean;
  /** The timeouts of the group membership. */
  readonly membership?: Pick<GroupOptions, "sessionTimeout" | "rebalanceTimeout" | "heartbeatInterval">;
}

const topicResource = 2;
const centuryMs = 100 * 365 * 86_400_000;

/**
 * Creates the adapter for a topic. A group without offsets starts at the earliest record.
 *
 * @param connection - The client's connection options, such as `clientId` and `bootstrapBrokers`.
 */
export function kafka(connection: BaseOptions, options: KafkaOptions): Broker {
  const { topic, group, deadLetter = `${topic}.${group}.dead`, parking = `${topic}.${group}.parked` } = options;
  const names = checkNames({ source: topic, deadLetter, parking });
  if (!group) throw new ConfigError("group is required");
  // The client is an ES module, which a CommonJS program can only import dynamically.
  const load = () => import("@platformatic/kafka");
  return {
    inspect: async () => {
      const admin = new (await load()).Admin(connection);
      try {
        return await inspect(admin, names);
      } finally {
        await admin.close();
      }
    },
    connect: async ({ parked }, stop) => {
      const { Consumer, Producer } = await load();
      const groupId = parked ? `${group}.parked` : group;
      const consumer = new Consumer({ ...connection, ...options.membership, groupId, autocommit: false });
      const producer = new Producer({ ...connection, acks: -1 });
      const ordered = options.orderByPartition ?? false;
      return new KafkaSession({ consumer, producer, names, topic: parked ? parking : topic, ordered, stop });
    },
  };
}

async function inspect(admin: Admin, names: Names): Promise<BrokerSettings> {
  const topics = await admin.listTopics();
  const missing = Object.values(names).find((name) => !topics.includes(name));
  if (missing !== undefined) {
    throw new ConfigError(`topic "${missing}" does not exist or is not authorized; create it: kafka-topics.sh --create --topic ${missing}`);
  }
  const configurationKeys = ["retention.ms", "segment.ms", "cleanup.policy"];
  // Without the DescribeConfigs permission, the window is unknown.
  const described = await admin
    .describeConfigs({ resources: [{ resourceType: topicResource, resourceName: names.source, configurationKeys }] })
    .catch(() => []);
  const configs = described[0]?.configs ?? [];
  const [retention, segment, cleanup] = configurationKeys.map((key) => configs.find(({ name }) => name === key)?.value);
  if (retention === undefined || retention === null) return { warnings: [] };
  // The window assumes a replay from the oldest record, which follows lost offsets.
  const ms = Number(retention) + Number(segment ?? 0);
  if (Number(retention) >= 0 && ms < centuryMs && (cleanup ?? "delete").includes("delete")) {
    return { warnings: [], window: { ms, basis: "retention.ms + segment.ms" } };
  }
  const message = `topic ${names.source} keeps records without a time limit, so an offset reset can repeat events; set retention.ms, or give the consumer an event time`;
  return { warnings: [{ code: "UNBOUNDED_WINDOW", message }] };
}
