/**
 * Sends a Fetch request and parses the response. The library's parser is not used: it would decode the record batches, and
 * version 1 skips the field that reports a truncated log.
 */

import type { Broker, ClusterMetadata, Reader } from "@platformatic/kafka";
import { ConfigError } from "../consumer/broker.js";
import type { Library, Log, Requester } from "./kafka-client.js";
import { type Batch, decodeBatches } from "./kafka-records.js";

export interface Position {
  readonly index: number;
  readonly position: bigint;
  /** The leader epoch of the last record read, or -1. */
  readonly epoch: number;
}

export interface Fetched {
  readonly index: number;
  readonly errorCode: number;
  readonly records: readonly Batch[];
  readonly abortedTransactions: readonly { readonly producerId: bigint; readonly firstOffset: bigint }[];
  /** Set if the log differs from the one that was read: the last epoch that both have, and where it ends. */
  readonly diverging?: { readonly epoch: number; readonly end: bigint };
}

const fetchKey = 1;
/** Version 12 reports truncation, and version 13 names the topic by its ID. Later ones add nothing that is needed. */
const [byName, byId] = [12, 13];
const fetchMaxBytes = 10 << 20;
const partitionMaxBytes = 1 << 20;
const readCommitted = 1;
const divergingEpochTag = 0;

export interface Cluster {
  readonly requester: Requester;
  readonly metadata: ClusterMetadata;
  readonly log: Log;
}

/** Fetches from each partition's leader. It waits for all of them even after an error, so that no fetches overlap. */
export async function fetchAll<P extends Position>(
  { requester, metadata, log }: Cluster,
  wanted: readonly P[],
  maxWaitMs: number,
  receive: (at: P, fetched: Fetched) => Promise<void>,
): Promise<void> {
  const topic = log.topic.name ?? "";
  const leaderOf = ({ index }: P): number => metadata.topics.get(topic)?.partitions[index]?.leader ?? -1;
  const ask = async (node: number): Promise<void> => {
    const [leader, led] = [metadata.brokers.get(node), wanted.filter((at) => leaderOf(at) === node)];
    if (leader === undefined) throw new Error(`a partition of ${topic} has no leader`);
    for (const fetched of await fetchFrom(requester, leader, log, led, maxWaitMs)) {
      const at = led.find(({ index }) => index === fetched.index);
      if (at !== undefined) await receive(at, fetched);
    }
  };
  for (const result of await Promise.allSettled([...new Set(wanted.map(leaderOf))].map(ask))) {
    if (result.status === "rejected") throw result.reason;
  }
}

async function fetchFrom(
  requester: Requester,
  leader: Broker,
  { topic }: Log,
  wanted: readonly Position[],
  maxWaitMs: number,
): Promise<Fetched[]> {
  const { library } = requester;
  const version = (await requester.versions("Fetch")).find((v) => v === byId || v === byName);
  if (version === undefined) throw new ConfigError("the broker lacks Fetch version 12 or 13; use Kafka 2.7 or later");
  const partitions = wanted.map(({ index, position, epoch }) => {
    return { partition: index, fetchOffset: position, currentLeaderEpoch: -1, lastFetchedEpoch: epoch, partitionMaxBytes };
  });
  const { createRequest } = version === byId ? library.fetchV13 : library.fetchV12;
  const topics = [{ topicId: version === byId ? topic.topicId : (topic.name ?? ""), partitions }];
  // Session 0 with epoch -1 creates no fetch session on the broker.
  const request = () => createRequest(maxWaitMs, 1, fetchMaxBytes, readCommitted, 0, -1, topics, [], "");
  const api = library.createAPI<[], Fetched[]>(fetchKey, version, request, (_id, _key, _v, r) => parse(library, version, r));
  return api.async(await requester.connection(leader));
}

function parse(library: Library, version: number, reader: Reader): Fetched[] {
  const errorCode = reader.skip(4).readInt16();
  if (errorCode !== 0) throw fetchError(library, errorCode);
  const topic = (r: Reader): Fetched[] => {
    if (version === byId) r.readUUID();
    else r.readString();
    return r.readArray(() => parsePartition(library, r), true, false);
  };
  return reader.skip(4).readArray(topic).flat();
}

function parsePartition(library: Library, r: Reader): Fetched {
  const [index, errorCode] = [r.readInt32(), r.readInt16()];
  r.skip(3 * 8); // the high watermark, the last stable offset and the log's start
  const abortedTransactions = r.readArray(() => ({ producerId: r.readInt64(), firstOffset: r.readInt64() }));
  r.skip(4); // the preferred read replica
  let fetched: Fetched = { index, errorCode, abortedTransactions, records: decodeBatches(library, r.readBytes()) };
  for (let tags = r.readUnsignedVarInt(); tags > 0; tags--) {
    const [tag, size] = [r.readUnsignedVarInt(), r.readUnsignedVarInt()];
    if (tag === divergingEpochTag) {
      fetched = { ...fetched, diverging: { epoch: r.peekInt32(), end: r.peekInt64(r.position + 4) } };
    }
    r.skip(size);
  }
  return fetched;
}

export function fetchError(library: Library, errorCode: number): Error {
  return new library.ResponseError(fetchKey, byId, { "": [errorCode, null] }, undefined);
}
