/**
 * One group membership. It fetches partitions itself, because the client's message stream
 * cannot pause one partition, and keeps records from before a rebalance.
 */

import type { Consumer, Producer } from "@platformatic/kafka";
import { sleep } from "../clock.js";
import type { Delivery, Names, Session } from "../consumer/broker.js";
import { Wakeup } from "../consumer/wait.js";
import { type KafkaRecord, Partition } from "./kafka-partition.js";

interface SessionOptions {
  readonly consumer: Consumer;
  readonly producer: Producer;
  readonly names: Names;
  readonly topic: string;
  readonly ordered: boolean;
  readonly stop: AbortSignal;
}

const commitIntervalMs = 250;
const idleMs = 50;
const fetchMaxWaitMs = 500;
const partitionMaxBytes = 1 << 20;
const readCommitted = 1;
const earliest = -2n;
const latest = -1n;
/** "topic/partition/offset" of the record that a copy was made from. The Go adapter needs it to replay output. */
const originHeader = "warifu-origin";

export class KafkaSession implements Session {
  #partitions: Partition[] = [];
  /** Changes with every rebalance. */
  #generation = 0;
  #assigned = false;
  #partitionCount: number | undefined;
  readonly #changed = new Wakeup();
  readonly #ended = new AbortController();
  readonly #background: Promise<unknown>;

  constructor(private readonly options: SessionOptions) {
    const { consumer, topic } = options;
    consumer.on("consumer:group:rebalance", () => this.#revoke(false));
    consumer.on("consumer:group:join", () => this.#revoke(true));
    consumer.on("consumer:heartbeat:error", ({ error }) => this.#fail(error));
    consumer.on("error", (error) => this.#fail(error));
    consumer.topics.track(topic);
    const repeat = async (step: () => Promise<unknown>): Promise<void> => {
      while (!this.#ended.signal.aborted) await step();
    };
    const commit = async (): Promise<unknown> => (await sleep(commitIntervalMs, this.#ended.signal)) && this.#commit();
    this.#background = Promise.all(
      [consumer.joinGroup({}).then(() => repeat(() => this.#poll())), repeat(commit)].map((loop) => {
        return loop.catch((error: unknown) => this.#fail(error));
      }),
    );
  }

  /** Visits the partitions in turn, so that one backlog does not starve the others. */
  async fetch(limit: number, deliver: (delivery: Delivery) => void): Promise<void> {
    this.#ended.signal.throwIfAborted();
    let delivered = 0;
    for (let idle = 0; delivered < limit && idle < this.#partitions.length; ) {
      const partition = this.#partitions.shift();
      if (partition === undefined) break;
      this.#partitions.push(partition);
      const next = partition.next(this.options.ordered);
      idle = next === undefined ? idle + 1 : 0;
      if (next === undefined) continue;
      deliver(this.#delivery(partition, next.record, next.settle));
      delivered++;
    }
    if (delivered === 0) await this.#changed.wait(this.options.stop);
  }

  /** Commits what has settled and leaves the group. */
  async close(): Promise<void> {
    const { consumer, producer } = this.options;
    try {
      await this.#commit();
    } finally {
      this.#fail(new Error("the session is closed"));
      // If this fails, the group times the member out.
      await new Promise((resolve) => consumer.leaveGroup(false, resolve));
      consumer.memberId = null; // or `close` would try to leave again, and keep its sockets if that fails
      await Promise.all([consumer.close(), producer.close()]);
      await this.#background;
    }
  }

  #fail(error: unknown): void {
    this.#ended.abort(error);
    this.#revoke(false);
  }

  /** The client's rebalances are eager: every partition is revoked before any is assigned. */
  #revoke(assigned: boolean): void {
    for (const partition of this.#partitions) partition.revoked.abort();
    this.#partitions = [];
    this.#generation++;
    this.#assigned = assigned;
    this.#changed.notify();
  }

  async #assign(): Promise<void> {
    const { consumer, topic } = this.options;
    const generation = this.#generation;
    const partitions = consumer.assignments?.find((assignment) => assignment.topic === topic)?.partitions ?? [];
    this.#assigned = false;
    if (partitions.length === 0) return;
    const committed = await consumer.listCommittedOffsets({ topics: [{ topic, partitions }] });
    const first = await consumer.listOffsets({ topics: [topic], timestamp: earliest });
    const end = await consumer.listOffsets({ topics: [topic], timestamp: latest, isolationLevel: 0 });
    if (generation !== this.#generation) return;
    this.#partitions = partitions.map((index) => {
      const [at = -1n, low = 0n, high = 0n] = [committed, first, end].map((offsets) => offsets.get(topic)?.[index]);
      return new Partition(topic, index, at >= low && at <= high ? at : low);
    });
  }

  async #poll(): Promise<void> {
    if (this.#assigned) await this.#assign();
    const { consumer, topic } = this.options;
    const wanted = this.#partitions.filter((partition) => !partition.full);
    if (wanted.length === 0) {
      await sleep(idleMs, this.#ended.signal);
      return;
    }
    const metadata = (await consumer.metadata({ topics: [topic] })).topics.get(topic);
    if (metadata === undefined) throw new Error(`topic ${topic} has no metadata`);
    // The client does not rebalance for new partitions. Reconnecting does.
    this.#partitionCount ??= metadata.partitionsCount;
    if (metadata.partitionsCount > this.#partitionCount) throw new Error(`topic ${topic} has new partitions`);
    const leaderOf = ({ index }: Partition): number => metadata.partitions[index]?.leader ?? -1;
    const leaders = [...new Set(wanted.map(leaderOf))];
    await Promise.all(leaders.map((node) => this.#fetchFrom(node, metadata.id, wanted.filter((p) => leaderOf(p) === node))));
  }

  async #fetchFrom(node: number, topicId: string, wanted: readonly Partition[]): Promise<void> {
    const partitions = wanted.map(({ index, position }) => {
      return { partition: index, fetchOffset: position, currentLeaderEpoch: -1, lastFetchedEpoch: -1, partitionMaxBytes };
    });
    const request = { node, topics: [{ topicId, partitions }], isolationLevel: readCommitted, maxWaitTime: fetchMaxWaitMs };
    const { responses } = await this.options.consumer.fetch(request);
    for (const fetched of responses.flatMap((response) => response.partitions)) {
      wanted.find(({ index }) => index === fetched.partitionIndex)?.add(fetched);
    }
    this.#changed.notify();
  }

  async #commit(): Promise<void> {
    const offsets = this.#partitions.flatMap((partition) => {
      const { topic, index, commit: offset } = partition;
      partition.commit = undefined;
      return offset === undefined ? [] : [{ topic, partition: index, offset, leaderEpoch: -1 }];
    });
    if (offsets.length > 0) await this.options.consumer.commit({ offsets });
  }

  #delivery(partition: Partition, raw: KafkaRecord, settle: () => void): Delivery {
    const { producer, names } = this.options;
    const headers = Object.fromEntries(raw.headers.map(([name, value]) => [name?.toString() ?? "", value?.toString() ?? ""]));
    return {
      message: { topic: raw.topic, id: "", key: raw.key?.toString() ?? "", headers, body: raw.value ?? new Uint8Array(), raw },
      orderKey: raw.key?.toString("latin1") ?? "",
      revoked: partition.revoked.signal,
      ack: () => {
        settle();
        this.#changed.notify();
      },
      forward: async (to, added) => {
        const origin = raw.topic === names.parking ? headers[originHeader] : undefined;
        const extra = { ...added, [originHeader]: origin ?? `${raw.topic}/${raw.partition}/${raw.offset}` };
        const copied = new Map<Buffer, Buffer>();
        for (const [name, value] of Object.entries(extra)) copied.set(Buffer.from(name), Buffer.from(value));
        for (const [name, value] of raw.headers) {
          if (name !== null && !Object.hasOwn(extra, name.toString())) copied.set(name, value ?? Buffer.alloc(0));
        }
        const content = { ...(raw.key && { key: raw.key }), ...(raw.value && { value: raw.value }) };
        await producer.send({ messages: [{ topic: names[to], headers: copied, ...content }] });
      },
    };
  }
}
