/** Kafka's consumer protocol: the subscriptions that members send, and the assignments that their leader returns. */

import type { Reader } from "@platformatic/kafka";
import type { Library } from "./kafka-client.js";

/** Partition indexes by topic. */
export type Assignment = Map<string, number[]>;

export interface Member {
  readonly id: string;
  readonly topics: readonly string[];
  /** The partitions that a cooperative member keeps consuming during the rebalance. */
  readonly owned: Assignment;
}

/**
 * Assigns each topic's partitions to its subscribers round-robin. In a cooperative group, a partition that another
 * member still owns stays unassigned. That member gives it up and starts a second rebalance, in which the same
 * round-robin order hands it to its new owner.
 */
export function assign(
  members: readonly Member[],
  counts: ReadonlyMap<string, number>,
  cooperative: boolean,
): Map<string, Assignment> {
  const assignments = new Map(members.map(({ id }) => [id, new Map<string, number[]>()]));
  for (const [topic, count] of counts) {
    const subscribers = members.filter(({ topics }) => topics.includes(topic)).sort((a, b) => (a.id < b.id ? -1 : 1));
    for (const [first, { id }] of subscribers.entries()) {
      const taken = new Set(members.flatMap((other) => (cooperative && other.id !== id ? (other.owned.get(topic) ?? []) : [])));
      const partitions = [];
      for (let index = first; index < count; index += subscribers.length) if (!taken.has(index)) partitions.push(index);
      if (partitions.length > 0) assignments.get(id)?.set(topic, partitions);
    }
  }
  return assignments;
}

/** Encodes a version 1 subscription, without user data or owned partitions. */
export function encodeSubscription({ Writer }: Library, topic: string): Buffer {
  return Writer.create().appendInt16(1).appendInt32(1).appendString(topic, false).appendInt32(-1).appendInt32(0).buffer;
}

export function decodeSubscription(library: Library, id: string, data: Buffer): Member {
  const reader = library.Reader.from(data).skip(2);
  const topics = reader.readArray((r) => r.readString(false), false, false);
  reader.readBytes(false); // user data
  return { id, topics, owned: readPartitions(reader) };
}

/** Encodes a version 0 assignment, without user data. */
export function encodeAssignment({ Writer }: Library, assignment: Assignment): Buffer {
  const writer = Writer.create().appendInt16(0).appendInt32(assignment.size);
  for (const [topic, partitions] of assignment) {
    writer.appendString(topic, false).appendArray(partitions, (w, index) => w.appendInt32(index), false, false);
  }
  return writer.appendInt32(-1).buffer;
}

export function decodeAssignment(library: Library, data: Buffer): Assignment {
  return readPartitions(library.Reader.from(data).skip(2));
}

/** Reads a partition list. Some clients omit it, even if their protocol version includes it. */
function readPartitions(reader: Reader): Assignment {
  const topic = (r: Reader) => [r.readString(false), r.readArray(() => r.readInt32(), false, false)] as const;
  return new Map(reader.remaining > 0 ? reader.readArray(topic, false, false) : []);
}
