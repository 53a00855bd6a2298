/**
 * Implements Kafka consumer group membership. The implementation in @platformatic/kafka is not used, for two reasons.
 * It hides which partitions other members own, so it cannot safely assign partitions in a group with Go SDK workers. It
 * also repeats a rejected commit after rejoining, when the partition may have a new owner.
 */

import type { Base, BaseOptions, Broker, GroupOptions } from "@platformatic/kafka";
import { sleep } from "../runtime/clock.js";
import { ConfigError } from "../consumer/broker.js";
import { within } from "../consumer/wait.js";
import { assign, decodeAssignment, decodeSubscription, encodeAssignment, encodeSubscription } from "./kafka-assignor.js";
import { findCode, type Library, Requester } from "./kafka-client.js";

export interface MemberOptions {
  readonly library: Library;
  readonly connection: BaseOptions;
  readonly group: string;
  readonly topic: string;
  readonly membership: Required<Pick<GroupOptions, "sessionTimeout" | "rebalanceTimeout" | "heartbeatInterval">>;
}

export interface Commit {
  readonly index: number;
  readonly offset: bigint;
  /** The latest leader epoch of the records before the offset, or -1. */
  readonly epoch: number;
  readonly metadata: string | null;
}

/** The response to a join. Version 1 of the library may give null for an empty field. */
interface Joined {
  readonly memberId: string | null;
  readonly generationId: number;
  readonly protocolName: string | null | undefined;
  readonly members: readonly { readonly memberId: string; readonly metadata: Buffer | null }[];
}

/**
 * The default assignment strategies of franz-go (the Go SDK's client) and @platformatic/kafka. Kafka selects one that
 * every member offers.
 */
const protocols = ["cooperative-sticky", "roundrobin"];
const coordinatorRetries = 40;
const retryDelayMs = 250;
/** A join can take as long as any member's rebalance timeout, which is five minutes in the Java client. */
const joinTimeoutMs = 300_000;
const leaveTimeoutMs = 5000;
const metadataMaxAgeMs = 5000;

export function needsRejoin(error: unknown): boolean {
  return findCode(error, "REBALANCE_IN_PROGRESS", "ILLEGAL_GENERATION", "UNKNOWN_MEMBER_ID", "MEMBER_ID_REQUIRED") !== undefined;
}

export class GroupMember {
  /** A separate client for group requests. On a shared connection, they would wait behind a pending fetch. */
  readonly #client: Base;
  readonly #requester: Requester;
  #coordinator: Broker | undefined;
  #id = "";
  #generation = -1;
  /** Each topic's number of partitions when this member, as the group leader, last assigned them. */
  #counts = new Map<string, number>();
  #countedAt = 0;

  constructor(
    private readonly options: MemberOptions,
    private readonly ended: AbortSignal,
  ) {
    const { library, connection, membership } = options;
    this.#client = new library.Base({ ...connection, requestTimeout: joinTimeoutMs + membership.rebalanceTimeout });
    this.#requester = new Requester(library, this.#client, connection);
  }

  /** Joins the group and returns the assigned partitions. The caller must first stop work on its previous ones. */
  async join(): Promise<number[]> {
    const { library, group, topic, membership } = this.options;
    const { sessionTimeout, rebalanceTimeout } = membership;
    const offered = protocols.map((name) => ({ name, metadata: encodeSubscription(library, topic) }));
    return this.#request(async (to) => {
      const joined: Joined = await this.#requester.send(
        to, "JoinGroup", group, sessionTimeout, rebalanceTimeout, this.#id, null, "consumer", offered, "",
      );
      this.#id = joined.memberId ?? "";
      this.#generation = joined.generationId;
      const plan = await this.#plan(joined);
      const synced = await this.#requester.send(to, "SyncGroup", group, this.#generation, this.#id, null, "consumer", joined.protocolName, plan);
      return decodeAssignment(library, synced.assignment).get(topic) ?? [];
    }, joinTimeoutMs + rebalanceTimeout);
  }

  /** Sends a heartbeat. Returns false if this member is the leader and must rebalance because partitions were added. */
  async heartbeat(): Promise<boolean> {
    const { group, connection } = this.options;
    return this.#request(async (to) => {
      await this.#requester.send(to, "Heartbeat", group, this.#generation, this.#id, null);
      if (performance.now() - this.#countedAt < (connection.metadataMaxAge ?? metadataMaxAgeMs)) return true;
      const counts = await this.#countPartitions([...this.#counts.keys()]);
      return [...this.#counts].every(([topic, count]) => (counts.get(topic) ?? 0) <= count);
    });
  }

  /** Returns the group's committed offsets, without joining it. Partitions that have none are omitted. */
  async committed(): Promise<Commit[]> {
    const query = { groupId: this.options.group, memberEpoch: -1, topics: null };
    const { groups } = await this.#request((to) => this.#requester.send(to, "OffsetFetch", [query], false));
    const partitions = groups[0]?.topics.find(({ name }) => name === this.options.topic)?.partitions ?? [];
    return partitions.map(({ partitionIndex: index, committedOffset: offset, committedLeaderEpoch: epoch, metadata }) => {
      return { index, offset, epoch, metadata: metadata ?? null };
    });
  }

  async commit(offsets: readonly Commit[], name = this.options.topic): Promise<void> {
    const { group } = this.options;
    const [id, generation] = [this.#id, this.#generation]; // fixed for all retries, so Kafka rejects one after a rebalance
    const partitions = offsets.map(({ index, offset, epoch, metadata }) => {
      return { partitionIndex: index, committedOffset: offset, committedLeaderEpoch: epoch, committedMetadata: metadata };
    });
    await this.#request((to) => this.#requester.send(to, "OffsetCommit", group, generation, id, null, [{ name, partitions }]));
  }

  /** Leaves the group through another client, because a pending join may block this member's own connection. */
  async close(other: Requester): Promise<void> {
    const to = this.#coordinator;
    if (to !== undefined && this.#id !== "") {
      // If this fails, the group times the member out.
      await within(leaveTimeoutMs, () => other.send(to, "LeaveGroup", this.options.group, [{ memberId: this.#id }])).catch(() => undefined);
    }
    await this.#client.close();
  }

  /** Assigns partitions to members. Kafka sends the member list only to the leader; elsewhere the result is empty. */
  async #plan(joined: Joined): Promise<{ memberId: string; assignment: Buffer }[]> {
    const { library } = this.options;
    const members = joined.members.flatMap((m) => (m.metadata ? [decodeSubscription(library, m.memberId, m.metadata)] : []));
    this.#counts = await this.#countPartitions([...new Set(members.flatMap(({ topics }) => topics))]);
    const assignments = assign(members, this.#counts, joined.protocolName === protocols[0]);
    return [...assignments].map(([memberId, assignment]) => ({ memberId, assignment: encodeAssignment(library, assignment) }));
  }

  async #countPartitions(topics: readonly string[]): Promise<Map<string, number>> {
    this.#countedAt = performance.now();
    const metadata = topics.length > 0 ? await this.#requester.topics(topics) : [];
    return new Map([...metadata].map(([topic, { partitions }]) => [topic, partitions.length]));
  }

  /** Sends a request to the group coordinator, and retries if it has moved, is loading or is unreachable. */
  async #request<T>(send: (to: Broker) => Promise<T>, timeoutMs = this.options.connection.requestTimeout ?? 30_000): Promise<T> {
    const attempt = async (): Promise<T> => {
      this.#coordinator ??= (await this.#requester.send("any", "FindCoordinator", 0, [this.options.group])).coordinators[0];
      if (this.#coordinator === undefined) throw new Error(`group ${this.options.group} has no coordinator`);
      return send(this.#coordinator);
    };
    for (let retries = 0; ; retries++) {
      try {
        return await within(timeoutMs, attempt, this.ended);
      } catch (error) {
        if (findCode(error, "GROUP_AUTHORIZATION_FAILED")) {
          throw new ConfigError(`access to group "${this.options.group}" is denied; grant READ on it with kafka-acls.sh`, { cause: error });
        }
        this.#id = findCode(error, "UNKNOWN_MEMBER_ID") ? "" : (findCode(error, "MEMBER_ID_REQUIRED")?.memberId ?? this.#id);
        const moved = findCode(error, "NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS") !== undefined;
        if (retries === coordinatorRetries || !(moved || error instanceof this.options.library.NetworkError)) throw error;
        this.#coordinator = undefined;
        await sleep(retryDelayMs, this.ended);
      }
    }
  }
}
