/** Buffers a partition's records and tracks its commit offset, for as long as the partition is assigned. */

import type { Fetched, Position } from "./kafka-fetch.js";
import { type Batch, codecBits } from "./kafka-records.js";

/** A fetched record. */
export interface KafkaRecord {
  readonly topic: string;
  readonly partition: number;
  readonly offset: bigint;
  readonly timestamp: bigint;
  readonly key: Buffer | null;
  readonly value: Buffer | null;
  readonly headers: readonly (readonly [Buffer | null, Buffer | null])[];
}

export interface Delivered {
  readonly record: KafkaRecord;
  /** The compression of the record's batch. */
  readonly codec: number;
  /** The record's timestamp. Unlike `record.timestamp`, it is the broker's if the topic has LogAppendTime. */
  readonly stamp: bigint;
  readonly settle: () => void;
}

/** Fetching pauses for a partition whose buffer reaches this size. */
const bufferBytesMax = 2 << 20;
const unsettledMax = 4096;
const unsettledBytesMax = 64 << 20;
/** Approximates the memory of an empty record. */
const recordOverhead = 256;
const appendTimeBit = 0x08;
const transactionalBit = 0x10;
const controlBit = 0x20;

export class Partition {
  readonly revoked = new AbortController();
  /** The offset that Kafka has stored. */
  committed: bigint;
  readonly #buffered: (Omit<Delivered, "settle"> & { readonly bytes: number })[] = [];
  #bufferedBytes = 0;
  /** The offsets of the records that are delivered but not yet finished (settled), in ascending order. */
  readonly #unsettled = new Set<bigint>();
  unsettledBytes = 0;

  constructor(
    readonly topic: string,
    readonly index: number,
    /** The next offset to fetch. */
    public position: bigint,
    /** A dead-letter replay stops before this offset. */
    private readonly end = 1n << 63n,
    /** The leader epoch of the last fetched record, or -1. */
    public epoch = -1,
  ) {
    this.committed = position;
  }

  get unsettled(): number {
    return this.#unsettled.size;
  }

  get full(): boolean {
    return this.#bufferedBytes >= bufferBytesMax || this.position >= this.end;
  }

  get exhausted(): boolean {
    return this.position >= this.end && this.#buffered.length === 0;
  }

  /**
   * The offset to commit: that of the first unfinished record, or the fetch position if there is none. The fetch
   * position is past any trailing transaction markers, which would otherwise keep the consumer's lag above 0.
   */
  get commit(): bigint {
    const [first] = this.#unsettled;
    return first ?? this.#buffered[0]?.record.offset ?? this.position;
  }

  /** Buffers the records of a fetch response, except those of aborted transactions. */
  add({ records: batches, abortedTransactions }: Pick<Fetched, "records" | "abortedTransactions">): void {
    const pending = [...abortedTransactions].sort((a, b) => Number(a.firstOffset - b.firstOffset));
    const aborting = new Set<bigint>(); // producers inside an aborted transaction, until its control batch ends it
    for (const batch of batches) {
      const last = batch.firstOffset + BigInt(batch.lastOffsetDelta);
      for (; pending[0] !== undefined && pending[0].firstOffset <= last; pending.shift()) aborting.add(pending[0].producerId);
      if ((batch.attributes & controlBit) !== 0) aborting.delete(batch.producerId);
      else if ((batch.attributes & transactionalBit) === 0 || !aborting.has(batch.producerId)) this.#buffer(batch);
      if (last < this.position) continue;
      [this.position, this.epoch] = [last < this.end ? last + 1n : this.end, batch.partitionLeaderEpoch];
    }
  }

  /** Forgets the records from this position on, because the log has lost them. */
  rewind({ position, epoch }: Position): void {
    const first = this.commit;
    [this.position, this.epoch] = [first < position ? first : position, epoch];
    this.#buffered.length = 0;
    this.#unsettled.clear();
    this.unsettledBytes = 0;
  }

  #buffer({ records, attributes, firstOffset, firstTimestamp, maxTimestamp }: Batch): void {
    for (const { offsetDelta, timestampDelta, key, value, headers, length } of records) {
      const offset = firstOffset + BigInt(offsetDelta);
      const timestamp = firstTimestamp + timestampDelta;
      if (offset < this.position || offset >= this.end) continue; // a batch can start before the requested offset
      const record = { topic: this.topic, partition: this.index, offset, timestamp, key, value, headers };
      const stamp = (attributes & appendTimeBit) === 0 ? timestamp : maxTimestamp;
      this.#buffered.push({ record, stamp, codec: attributes & codecBits, bytes: length + recordOverhead });
      this.#bufferedBytes += length + recordOverhead;
    }
  }

  /** Returns the next record to deliver, and the function that settles it. `limit` applies to the unsettled records. */
  next(limit = Infinity): Delivered | undefined {
    const next = this.#unsettled.size >= limit ? undefined : this.#buffered.shift();
    if (next === undefined) return undefined;
    const { record, codec, stamp } = next;
    const { offset } = record;
    this.#bufferedBytes -= next.bytes;
    this.#unsettled.add(offset);
    const { bytes } = next;
    this.unsettledBytes += bytes;
    const settle = (): void => {
      if (this.#unsettled.delete(offset)) this.unsettledBytes -= bytes;
    };
    return { record: detach(record), codec, stamp, settle };
  }
}

/**
 * Returns how many unsettled records each partition may have. Once all together have too many, it is as many as the loop runs at
 * once. A blocked key then stops its own partition, and no other.
 */
export function unsettledLimit(partitions: readonly Partition[], maxInFlight: number): number {
  const records = partitions.reduce((sum, { unsettled }) => sum + unsettled, 0);
  const bytes = partitions.reduce((sum, { unsettledBytes }) => sum + unsettledBytes, 0);
  return records >= unsettledMax + maxInFlight || bytes >= unsettledBytesMax ? maxInFlight : Infinity;
}

/** Copies a record's buffers. They are slices of the fetch response, so one slow handler would pin the whole response. */
function detach(record: KafkaRecord): KafkaRecord {
  const copy = (data: Buffer | null): Buffer | null => data && Buffer.from(data);
  const headers = record.headers.map(([name, value]) => [copy(name), copy(value)] as const);
  return { ...record, key: copy(record.key), value: copy(record.value), headers };
}

/** Includes the key and the headers, because a producer can give many records one timestamp. */
export function stampOf({ key, headers }: KafkaRecord, timestamp: bigint): string {
  return [timestamp.toString(), ...[key, ...headers.flat()].map((data) => data?.toString("hex") ?? "")].join("/");
}
