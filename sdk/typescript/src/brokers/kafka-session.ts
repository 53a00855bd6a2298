/**
 * A session consumes one topic as a member of a Kafka consumer group. A session on the dead-letter topic is a replay:
 * it ends once it has read the records that existed when it began.
 *
 * A session sends its own fetch requests. The Kafka library's message stream cannot pause one partition, and its
 * `fetch` throws an uncatchable error on the control record of an empty aborted transaction.
 */

import type { Consumer } from "@platformatic/kafka";
import { sleep } from "../runtime/clock.js";
import { type Delivery, type Destination, EndOfReplayError, type Names, type Session } from "../consumer/broker.js";
import { Wakeup, within } from "../consumer/wait.js";
import { explain, findCode, type Log, Requester } from "./kafka-client.js";
import { type CopyProducer, positionOf, sendCopy } from "./kafka-copy.js";
import { type Cluster, fetchAll, type Fetched, fetchError, type Position } from "./kafka-fetch.js";
import { type Commit, GroupMember, type MemberOptions, needsRejoin } from "./kafka-group.js";
import { checkTopic } from "./kafka-inspect.js";
import { corrected, isReplaced, metadataOf } from "./kafka-log-change.js";
import { type Delivered, Partition, stampOf, unsettledLimit } from "./kafka-partition.js";

interface SessionOptions extends MemberOptions {
  readonly names: Names;
  /** The IDs of the consumer groups that read the parking topic and the dead-letter topic. */
  readonly groups: Readonly<Record<Destination, string>>;
  readonly ordered: boolean;
  readonly maxInFlight: number;
  readonly stop: AbortSignal;
}

const commitIntervalMs = 250;
const lastCommitTimeoutMs = 5000;
const backupIntervalMs = 600_000;
const idleMs = 50;
const fetchMaxWaitMs = 500;
/** How many consecutive failed fetches are retried. It is enough to outlast a leader election. */
const fetchRetries = 20;
const earliest = -2n;
const latest = -1n;

const byIndex = (commits: readonly Commit[]) => new Map(commits.map((commit) => [commit.index, commit]));

export class KafkaSession implements Session {
  readonly #client: Consumer;
  readonly #requester: Requester;
  readonly #producer: CopyProducer;
  readonly #member: GroupMember;
  readonly #changed = new Wakeup();
  readonly #ended = new AbortController();
  #partitions: Partition[] = [];
  #fetchFailures = 0;
  /** The topic as it was when the session began. Set by `#start`. */
  #log!: Log;
  #background: Promise<unknown> | undefined;
  /** Set only in a replay: each partition's end offset, and whether the group has committed up to it. */
  #replay: { readonly end: bigint; passed: boolean }[] | undefined;

  static async open(options: SessionOptions): Promise<Session> {
    const session = new KafkaSession(options);
    try {
      await session.#start();
      return session;
    } catch (error) {
      await session.close();
      throw explain(error);
    }
  }

  private constructor(private readonly options: SessionOptions) {
    const { library, connection, group } = options;
    this.#client = new library.Consumer({ ...connection, groupId: group });
    this.#requester = new Requester(library, this.#client, connection);
    this.#producer = new library.Producer({ ...connection, acks: -1 });
    this.#member = new GroupMember(options, this.#ended.signal);
  }

  /** Visits the partitions in turn, so that one backlog does not starve the others. */
  async fetch(limit: number, deliver: (delivery: Delivery) => void): Promise<void> {
    this.#ended.signal.throwIfAborted();
    const unsettledMax = this.options.ordered ? 1 : unsettledLimit(this.#partitions, this.options.maxInFlight);
    let delivered = 0;
    for (let idle = 0; delivered < limit && idle < this.#partitions.length; ) {
      const partition = this.#partitions.shift();
      if (partition === undefined) break;
      this.#partitions.push(partition);
      const next = partition.next(unsettledMax);
      idle = next === undefined ? idle + 1 : 0;
      if (next === undefined) continue;
      deliver(this.#delivery(partition, next));
      delivered++;
    }
    if (delivered > 0) return;
    if (this.#replay?.every(({ passed }, index) => passed || this.#partitions.some((p) => p.index === index && p.exhausted))) {
      throw new EndOfReplayError();
    }
    await this.#changed.wait(this.options.stop);
  }

  async close(): Promise<void> {
    try {
      if (this.#replay) this.#ended.signal.throwIfAborted(); // a failed replay session cannot commit
      await within(lastCommitTimeoutMs, () => this.#commit(this.#partitions));
    } catch (error) {
      if (this.#replay || !needsRejoin(error)) throw explain(error);
    } finally {
      this.#fail(new Error("the session is closed"));
      await this.#member.close(this.#requester);
      await Promise.all([this.#client.close(), this.#producer.close()]);
      await this.#background;
    }
  }

  async #start(): Promise<void> {
    const { topic, names } = this.options;
    if (topic === names.deadLetter) {
      checkTopic(await this.#requester.topics([topic]), topic, "READ");
      this.#replay = (await this.#offsets(latest)).map((end) => ({ end, passed: end === 0n }));
    }
    this.#log = await this.#requester.log(topic);
    const repeat = async (step: () => Promise<void>): Promise<void> => {
      while (!this.#ended.signal.aborted) await step().catch((error: unknown) => this.#fail(error));
    };
    const steps = [() => this.#runGeneration(), () => this.#poll()];
    if (topic === names.parking) steps.push(() => this.#backUpReplay());
    this.#background = Promise.all(steps.map(repeat));
  }

  #fail(cause: unknown): void {
    this.#ended.abort(explain(cause));
    this.#revoke();
  }

  #revoke(): Partition[] {
    const revoked = this.#partitions.splice(0);
    for (const partition of revoked) partition.revoked.abort();
    this.#changed.notify();
    return revoked;
  }

  /** Joins the group and consumes until the next rebalance. Then gives up all partitions and commits their offsets. */
  async #runGeneration(): Promise<void> {
    const unlessRebalancing = (error: unknown): void => {
      if (!needsRejoin(error)) throw error;
    };
    await this.#keepAssignment().catch(unlessRebalancing);
    await this.#commit(this.#revoke()).catch(unlessRebalancing);
  }

  async #keepAssignment(): Promise<void> {
    const { topic, membership } = this.options;
    const starts = await this.#starts(await this.#member.join());
    const endOf = (index: number): bigint | undefined => this.#replay && (this.#replay[index]?.end ?? 0n);
    this.#ended.signal.throwIfAborted();
    this.#partitions = starts.map(({ index, position, epoch }) => new Partition(topic, index, position, endOf(index), epoch));
    this.#changed.notify();
    for (let beatAt = 0; await sleep(Math.min(commitIntervalMs, membership.heartbeatInterval), this.#ended.signal); ) {
      await this.#commit(this.#partitions);
      if (performance.now() < beatAt) continue;
      beatAt = performance.now() + membership.heartbeatInterval - commitIntervalMs;
      if (!(await this.#member.heartbeat())) return;
      await this.#watchReplay();
    }
  }

  /** Polls the group's committed offsets to learn when other workers in this replay have finished their partitions. */
  async #watchReplay(): Promise<void> {
    if (this.#replay === undefined || this.#partitions.length === this.#replay.length) return;
    const starts = await this.#starts([...this.#replay.keys()]);
    for (const [index, partition] of this.#replay.entries()) partition.passed = (starts[index]?.position ?? 0n) >= partition.end;
    this.#changed.notify();
  }

  /**
   * Backs up how far replays have read the dead-letter topic, by committing those offsets in the parking group too. The
   * dead-letter group has members only during a replay. After a week without members, Kafka drops a group's offsets,
   * even recently committed ones, and the next replay would repeat old events. The parking group stays active, so its
   * copy survives.
   */
  async #backUpReplay(): Promise<void> {
    let joining = this.#partitions.length === 0;
    try {
      const offsets = joining ? [] : [...(await this.#replayed()).values()];
      if (offsets.length > 0) await this.#member.commit(offsets, this.options.names.deadLetter);
    } catch (error) {
      joining = needsRejoin(error); // other errors are ignored: access to the dead-letter group is optional
    }
    await sleep(joining ? 1000 : backupIntervalMs, this.#ended.signal);
  }

  /** Returns the dead-letter group's committed offsets, or else their backup in the parking group. */
  async #replayed(): Promise<Map<number, Commit>> {
    const { groups, names } = this.options;
    const read = async (group: string): Promise<Commit[]> => {
      const reader = new GroupMember({ ...this.options, group, topic: names.deadLetter }, this.#ended.signal);
      return reader.committed().finally(() => reader.close(this.#requester));
    };
    return byIndex([...(await read(groups.parking)), ...(await read(groups.deadLetter))]);
  }

  /** Returns each partition's committed position or, if that is missing or no longer applies, its earliest offset. */
  async #starts(partitions: number[]): Promise<Position[]> {
    if (partitions.length === 0) return [];
    const committed = this.#replay ? await this.#replayed() : byIndex(await this.#member.committed());
    this.#client.clearMetadata(); // the partitions may be new
    const first = await this.#offsets(earliest);
    const inLog = (at: Position): Position => {
      const low = first[at.index] ?? 0n;
      return at.position > low ? at : { index: at.index, position: low, epoch: -1 };
    };
    const starts = partitions.map((index) => {
      const commit = committed.get(index);
      const { offset = 0n, epoch = -1 } = commit && !isReplaced(commit, this.#log) ? commit : {};
      return inLog({ index, position: offset, epoch });
    });
    if (this.#replay === undefined) return starts;
    // A replay does not fetch a partition that seems to be finished, so it must look for a loss now.
    const located = new Map<number, Position>();
    await fetchAll(await this.#cluster(), starts, 0, async (at, fetched) => {
      located.set(at.index, (await this.#check(at, fetched)) ?? at);
    });
    return starts.map((at) => inLog(located.get(at.index) ?? at));
  }

  async #offsets(timestamp: bigint): Promise<bigint[]> {
    const { topic } = this.options;
    return (await this.#client.listOffsets({ topics: [topic], timestamp, isolationLevel: 0 })).get(topic) ?? [];
  }

  async #poll(): Promise<void> {
    const wanted = this.#partitions.filter((partition) => !partition.full);
    if (wanted.length === 0) {
      await sleep(idleMs, this.#ended.signal);
      return;
    }
    try {
      await fetchAll(await this.#cluster(), wanted, fetchMaxWaitMs, (partition, fetched) => this.#receive(partition, fetched));
      this.#fetchFailures = 0;
    } catch (error) {
      const moved = findCode(error, "NOT_LEADER_OR_FOLLOWER", "LEADER_NOT_AVAILABLE") !== undefined;
      if (++this.#fetchFailures > fetchRetries || !(moved || error instanceof this.options.library.NetworkError)) throw error;
      this.#client.clearMetadata();
      await sleep(fetchMaxWaitMs, this.#ended.signal);
    }
  }

  async #cluster(): Promise<Cluster> {
    const metadata = await this.#client.metadata({ topics: [this.options.topic] });
    return { requester: this.#requester, metadata, log: this.#log };
  }

  /** Returns another position if the log has changed. Throws the response's other errors. */
  async #check(at: Position, fetched: Fetched): Promise<Position | undefined> {
    const { topic } = fetched.diverging ? await this.#requester.log(this.options.topic) : this.#log;
    const valid = corrected(at, fetched, topic.partitions.find((p) => p.partitionIndex === at.index)?.leaderEpoch ?? -1);
    if (valid === undefined && fetched.errorCode !== 0) throw fetchError(this.options.library, fetched.errorCode);
    return valid;
  }

  /** After a loss, commits the corrected offset and ends the session. If the commit fails, the next one finds the loss again. */
  async #receive(partition: Partition, fetched: Fetched): Promise<void> {
    const valid = await this.#check(partition, fetched);
    if (valid === undefined) {
      partition.add(fetched);
      this.#changed.notify();
    } else if (valid.position === partition.position) {
      if (fetched.errorCode !== 0) throw new Error(`${partition.topic}/${partition.index} no longer has its first records`);
      partition.epoch = valid.epoch;
    } else if (!partition.revoked.signal.aborted) {
      const { topic, index, position } = partition;
      partition.rewind(valid);
      partition.committed = -1n;
      await this.#commit([partition]).catch(() => undefined);
      throw new Error(`${topic}/${index} has lost records around offset ${position}; reading resumes at offset ${partition.position}`);
    }
  }

  async #commit(partitions: readonly Partition[]): Promise<void> {
    const advanced = partitions.filter(({ commit, committed }) => commit > committed);
    const offsets = advanced.map((partition) => {
      const { index, commit: offset, epoch } = partition;
      return { partition, index, offset, epoch, metadata: metadataOf(this.#log) };
    });
    if (offsets.length > 0) await this.#member.commit(offsets);
    for (const { partition, offset } of offsets) partition.committed = offset;
  }

  #delivery(partition: Partition, { record: raw, codec, stamp, settle }: Delivered): Delivery {
    const { names } = this.options;
    const headers = Object.fromEntries(raw.headers.map(([name, value]) => [name?.toString() ?? "", value?.toString() ?? ""]));
    const [body, tombstone] = [raw.value ?? new Uint8Array(), raw.value === null];
    return {
      message: { topic: raw.topic, id: "", key: raw.key?.toString() ?? "", headers, body, tombstone, raw },
      orderKey: raw.key?.toString("latin1") ?? "",
      position: positionOf(raw),
      entry: { stamp: () => stampOf(raw, stamp), moved: () => ({ ...raw, offset: raw.offset + 1n }) },
      revoked: partition.revoked.signal,
      ack: () => {
        settle();
        this.#changed.notify();
      },
      forward: (to, added) => sendCopy(this.#producer, names, { record: raw, codec, to, added }),
    };
  }
}
