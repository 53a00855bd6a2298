/** Typed access to the protocol requests and errors of `@platformatic/kafka`. */

import type * as Kafka from "@platformatic/kafka";
import type * as Codecs from "@platformatic/kafka/apis";
import { ConfigError } from "../consumer/broker.js";

/** The `@platformatic/kafka` module with its request codecs, which is loaded on first use. */
export type Library = Omit<typeof Kafka, keyof typeof Codecs> & typeof Codecs;

interface Requests {
  FindCoordinator: typeof Codecs.findCoordinatorV6.api.async;
  Heartbeat: typeof Codecs.heartbeatV4.api.async;
  JoinGroup: typeof Codecs.joinGroupV9.api.async;
  LeaveGroup: typeof Codecs.leaveGroupV5.api.async;
  Metadata: typeof Codecs.metadataV12.api.async;
  OffsetCommit: typeof Codecs.offsetCommitV9.api.async;
  OffsetFetch: typeof Codecs.offsetFetchV9.api.async;
  SyncGroup: typeof Codecs.syncGroupV5.api.async;
}
type Arguments<Name extends keyof Requests> = Parameters<Requests[Name]> extends [unknown, ...infer Rest] ? Rest : never;
type Response<Name extends keyof Requests> = Awaited<ReturnType<Requests[Name]>>;
export type TopicMetadata = Response<"Metadata">["topics"][number];

/** The library's exports that the adapter uses. Most are its protocol layer, which changes more than its clients. */
const needed = [
  "Base", "Reader", "Writer", "ResponseError", "createAPI", "parseBroker", "readRecord", "compressionsAlgorithms",
  "fetchV12", "fetchV13",
] as const;

/** Loads the library. It is an ES module, which a CommonJS program can only import dynamically. */
export async function loadLibrary(): Promise<Library> {
  const library: Library = { ...(await import("@platformatic/kafka")), ...(await loadCodecs()) };
  const missing = needed.find((name) => !(name in library)) ?? ("connections" in library.Base.prototype ? undefined : "connections");
  if (missing === undefined) return library;
  throw new ConfigError(`this version of @platformatic/kafka has no "${missing}"; install a version from 1.34 to 2.20`);
}

/**
 * Older versions export the request codecs only from the main module. In a version that has this subpath, the main
 * module's codecs print a deprecation warning, and cannot be loaded from a bundle.
 */
async function loadCodecs(): Promise<typeof Codecs | undefined> {
  try {
    return await import("@platformatic/kafka/apis");
  } catch {
    return undefined;
  }
}

/** One life of a topic. Its ID changes when it is deleted and created again. */
export interface Log {
  readonly cluster: string;
  readonly topic: TopicMetadata;
}

/** Sends single requests over a client's connections, in the newest protocol version that client and broker support. */
export class Requester {
  readonly #seeds: Kafka.Broker[];
  #brokers: Response<"Metadata">["brokers"] = [];
  #versions: Awaited<ReturnType<Kafka.Base["listApis"]>> | undefined;

  constructor(
    readonly library: Library,
    private readonly client: Pick<Kafka.Base, "connections" | "listApis">,
    options: Kafka.BaseOptions,
  ) {
    this.#seeds = options.bootstrapBrokers.map((broker) => library.parseBroker(broker));
  }

  async send<Name extends keyof Requests>(to: Kafka.Broker | "any", name: Name, ...args: Arguments<Name>): Promise<Response<Name>> {
    // The library exports each version of a request under a name such as "metadataV12".
    const apis = this.library as unknown as Partial<Record<string, { api: Kafka.API<unknown[], Response<Name>> }>>;
    const prefix = `${name.charAt(0).toLowerCase()}${name.slice(1)}V`;
    const api = (await this.versions(name)).map((version) => apis[prefix + String(version)]?.api).find(Boolean);
    if (api === undefined) throw new ConfigError(`the broker and @platformatic/kafka have no version of ${name} in common`);
    return api.async(await this.connection(to), ...args);
  }

  /** Returns the versions of a request that the broker supports, newest first. */
  async versions(request: string): Promise<number[]> {
    this.#versions ??= await this.client.listApis();
    const { minVersion = 0, maxVersion = -1 } = this.#versions.find(({ name }) => name === request) ?? {};
    return Array.from({ length: maxVersion - minVersion + 1 }, (_, i) => maxVersion - i);
  }

  connection(to: Kafka.Broker | "any"): Promise<Kafka.Connection> {
    const { connections } = this.client;
    return to === "any" ? connections.getFirstAvailable([...this.#seeds, ...this.#brokers]) : connections.get(to);
  }

  /** Unlike the client's `metadata` method, this returns per-topic and per-partition errors as data. */
  async topics(names: readonly string[]): Promise<Map<string, TopicMetadata>> {
    return new Map((await this.#metadata(names)).topics.map((topic) => [topic.name ?? "", topic]));
  }

  async log(name: string): Promise<Log> {
    const { clusterId, topics: [topic] } = await this.#metadata([name]);
    if (topic?.errorCode !== 0) throw new Error(`topic ${name} is missing or unreadable (error ${String(topic?.errorCode)})`);
    return { cluster: clusterId ?? "", topic };
  }

  async #metadata(names: readonly string[]): Promise<Response<"Metadata">> {
    const metadata = await this.send("any", "Metadata", [...names], false, true).catch((error: unknown) => {
      // A ResponseError carries the whole response; other errors have none.
      const { response } = error as { response?: Response<"Metadata"> };
      if (response?.topics === undefined) throw error;
      return response;
    });
    this.#brokers = metadata.brokers;
    return metadata;
  }
}

type ProtocolError = Error & { readonly apiId?: string; readonly memberId?: string };

/** Finds one of these Kafka error codes, such as "MESSAGE_TOO_LARGE", among an error's causes. */
export function findCode(error: unknown, ...codes: string[]): ProtocolError | undefined {
  return causes(error).find(({ apiId = "" }) => codes.includes(apiId));
}

/** Adds the root cause to an error's message, because the client's message states only that a request failed. */
export function explain(error: unknown): unknown {
  const [outer, ...inner] = causes(error);
  const root = inner.at(-1);
  return outer instanceof AggregateError && root ? new Error(`${outer.message}: ${root.apiId ?? root.message}`, { cause: error }) : error;
}

function causes(error: unknown): ProtocolError[] {
  if (!(error instanceof Error)) return [];
  const nested: unknown[] = error instanceof AggregateError ? error.errors : [];
  return [error, ...[...nested, error.cause].flatMap(causes)];
}
