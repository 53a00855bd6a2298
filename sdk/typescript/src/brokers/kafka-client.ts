/** Typed access to the protocol requests and errors of `@platformatic/kafka`. */

import type * as Kafka from "@platformatic/kafka";

/** The `@platformatic/kafka` module, which is loaded on first use. */
export type Library = typeof Kafka;

interface Requests {
  Fetch: typeof Kafka.fetchV17.api.async;
  FindCoordinator: typeof Kafka.findCoordinatorV6.api.async;
  Heartbeat: typeof Kafka.heartbeatV4.api.async;
  JoinGroup: typeof Kafka.joinGroupV9.api.async;
  LeaveGroup: typeof Kafka.leaveGroupV5.api.async;
  Metadata: typeof Kafka.metadataV12.api.async;
  OffsetCommit: typeof Kafka.offsetCommitV9.api.async;
  OffsetFetch: typeof Kafka.offsetFetchV9.api.async;
  SyncGroup: typeof Kafka.syncGroupV5.api.async;
}
type Arguments<Name extends keyof Requests> = Parameters<Requests[Name]> extends [unknown, ...infer Rest] ? Rest : never;
type Response<Name extends keyof Requests> = Awaited<ReturnType<Requests[Name]>>;
export type TopicMetadata = Response<"Metadata">["topics"][number];

/** Sends single requests over a client's connections, in the newest protocol version that client and broker support. */
export class Requester {
  constructor(
    private readonly library: Library,
    private readonly client: Pick<Kafka.Base, "connections" | typeof Kafka.kGetApi | typeof Kafka.kGetBootstrapConnection>,
  ) {}

  async send<Name extends keyof Requests>(to: Kafka.Broker | "any", name: Name, ...args: Arguments<Name>): Promise<Response<Name>> {
    const { client, library } = this;
    const getApi: typeof Kafka.kGetApi = library.kGetApi;
    const getAny: typeof Kafka.kGetBootstrapConnection = library.kGetBootstrapConnection;
    const api = await promised<Kafka.API<unknown[], Response<Name>>>((done) => client[getApi](name, done));
    const connection = await (to === "any" ? promised<Kafka.Connection>((done) => client[getAny](done)) : client.connections.get(to));
    return api.async(connection, ...args);
  }

  /** Unlike the client's `metadata` method, this returns per-topic and per-partition errors as data. */
  async topics(names: readonly string[]): Promise<Map<string, TopicMetadata>> {
    const { topics } = await this.send("any", "Metadata", [...names], false, true).catch((error: unknown) => {
      // A ResponseError carries the whole response; other errors have none.
      const { response } = error as { response?: Partial<Response<"Metadata">> };
      if (response?.topics === undefined) throw error;
      return { topics: response.topics };
    });
    return new Map(topics.map((topic) => [topic.name ?? "", topic]));
  }
}

function promised<T>(call: (done: Kafka.Callback<T>) => void): Promise<T> {
  // The client passes a value whenever it passes no error.
  return new Promise((resolve, reject) => call((error, value) => (error ? reject(error) : resolve(value as T))));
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
