/** Checks that a consumer's Kafka topics exist and are accessible, and reads their settings. */

import type { Admin, BaseOptions } from "@platformatic/kafka";
import { type BrokerSettings, ConfigError, type CopyWarning, type Names } from "../consumer/broker.js";
import { explain, findCode, type Library, Requester, type TopicMetadata } from "./kafka-client.js";

type Configs = Readonly<Partial<Record<string, string>>>;

const topicResource = 2;
const centuryMs = 100 * 365 * 86_400_000;
const operationBits = { READ: 1 << 3, WRITE: 1 << 4, DESCRIBE: 1 << 8 };
const errorCodes = { unknownTopic: 3, invalidTopic: 17, denied: 29 };

export async function inspect(library: Library, connection: BaseOptions, names: Names): Promise<BrokerSettings> {
  const admin = new library.Admin(connection);
  try {
    const topics = await new Requester(library, admin, connection).topics(Object.values(names));
    checkTopic(topics, names.source, "READ");
    checkTopic(topics, names.deadLetter, "WRITE");
    checkTopic(topics, names.parking, "READ");
    checkTopic(topics, names.parking, "WRITE");
    const source = windowOf(names.source, await describe(admin, names.source));
    const expiry = expiryWarnings(names.deadLetter, await describe(admin, names.deadLetter));
    return { ...source, copyWarnings: [...expiry, ...replicaWarnings(topics, names)], topic: names.source, replay: true };
  } catch (cause) {
    if (!findCode(cause, "SASL_AUTHENTICATION_FAILED", "UNSUPPORTED_SASL_MECHANISM", "ILLEGAL_SASL_STATE")) throw explain(cause);
    throw new ConfigError("Kafka rejected the credentials; check the SASL mechanism, user and password", { cause });
  } finally {
    await admin.close();
  }
}

export function checkTopic(topics: ReadonlyMap<string, TopicMetadata>, name: string, operation: "READ" | "WRITE"): void {
  const { errorCode, topicAuthorizedOperations: allowed = 0 } = topics.get(name) ?? {};
  // Reading the metadata proves the DESCRIBE permission. If the broker does not list it, it reports no permissions.
  const omitted = (allowed & operationBits.DESCRIBE) !== 0 && (allowed & operationBits[operation]) === 0;
  if (errorCode === errorCodes.denied || omitted) {
    throw new ConfigError(`access to topic "${name}" is denied; grant ${operation} and DESCRIBE on it with kafka-acls.sh`);
  }
  if (errorCode === errorCodes.invalidTopic) throw new ConfigError(`"${name}" is not a valid topic name`);
  if (errorCode === errorCodes.unknownTopic) {
    throw new ConfigError(`topic "${name}" does not exist; create it: kafka-topics.sh --create --topic ${name}`);
  }
}

/** Returns a topic's retention settings. They are empty if the client lacks the DESCRIBE_CONFIGS permission. */
async function describe(admin: Admin, resourceName: string): Promise<Configs> {
  const configurationKeys = ["retention.ms", "retention.bytes", "segment.ms", "cleanup.policy"];
  const resources = [{ resourceType: topicResource, resourceName, configurationKeys } as const];
  const [topic] = await admin.describeConfigs({ resources }).catch(() => []);
  return Object.fromEntries(topic?.configs.map(({ name, value }) => [name, value ?? undefined]) ?? []);
}

/** Derives the redelivery window from retention, because a group that loses its offsets rereads the whole topic. */
function windowOf(topic: string, configs: Configs): BrokerSettings {
  const { "retention.ms": retention, "segment.ms": segment = "0", "cleanup.policy": cleanup = "delete" } = configs;
  if (retention === undefined) return { warnings: [] };
  const ms = Number(retention) + Number(segment);
  if (Number(retention) >= 0 && ms < centuryMs && cleanup.includes("delete")) {
    return { warnings: [], window: { ms, basis: "retention.ms + segment.ms" } };
  }
  const message = `topic ${topic} keeps records without a time limit, so an offset reset can repeat events; set retention.ms, or give the consumer an event time`;
  return { warnings: [{ code: "UNBOUNDED_WINDOW", message }] };
}

function expiryWarnings(topic: string, configs: Configs): CopyWarning[] {
  const setting = Object.entries(configs).find(([name, value = "-1"]) => {
    if (name === "cleanup.policy") return value.includes("compact");
    return Number(value) >= 0 && (name === "retention.bytes" || (name === "retention.ms" && Number(value) < centuryMs));
  });
  if (setting === undefined) return [];
  const message = `topic ${topic} deletes dead letters (${setting.join("=")}); set retention.ms=-1, retention.bytes=-1 and cleanup.policy=delete`;
  return [{ code: "DEAD_LETTERS_EXPIRE", message }];
}

function replicaWarnings(topics: ReadonlyMap<string, TopicMetadata>, { source, deadLetter, parking }: Names): CopyWarning[] {
  const replicas = (name: string): number => Math.min(...(topics.get(name)?.partitions.map((p) => p.replicaNodes.length) ?? []));
  const want = replicas(source);
  return [deadLetter, parking]
    .filter((name) => replicas(name) < want && want < Infinity)
    .map((name) => ({
      code: "FEWER_REPLICAS",
      message: `topic ${name} has replication factor ${replicas(name)}, but ${source} has ${want}; add replicas with kafka-reassign-partitions.sh`,
    }));
}
