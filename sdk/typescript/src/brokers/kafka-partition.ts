/** Tracks one assignment of a partition. It counts records, not offsets, because compaction and transactions leave gaps. */

import type { RecordsBatch } from "@platformatic/kafka";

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

export interface Fetched {
  readonly records?: readonly RecordsBatch[];
  readonly abortedTransactions: readonly { readonly producerId: bigint; readonly firstOffset: bigint }[];
}

/** A partition with so many buffered records is not fetched. */
const bufferMax = 4096;
/** Bounds how far handlers run ahead of an unsettled record. */
const uncommittedMax = 4096;
const transactionalBit = 0x10;
const controlBit = 0x20;

export class Partition {
  readonly revoked = new AbortController();
  /** The offset after the settled prefix, if it is not committed yet. */
  commit: bigint | undefined;
  readonly #buffered: KafkaRecord[] = [];
  /** Delivered records, starting with the first unsettled one. */
  readonly #inFlight: { readonly offset: bigint; settled: boolean }[] = [];

  constructor(
    readonly topic: string,
    readonly index: number,
    /** The next offset to fetch. */
    public position: bigint,
  ) {}

  get full(): boolean {
    return this.#buffered.length >= bufferMax;
  }

  /**
   * Buffers the committed records of a response. The client's own filter misses all but a
   * producer's last aborted transaction, and any whose marker is in a later response.
   */
  add({ records: batches = [], abortedTransactions }: Fetched): void {
    const pending = [...abortedTransactions].sort((a, b) => Number(a.firstOffset - b.firstOffset));
    const aborting = new Set<bigint>();
    for (const batch of batches) {
      const last = batch.firstOffset + BigInt(batch.lastOffsetDelta);
      for (; pending[0] !== undefined && pending[0].firstOffset <= last; pending.shift()) aborting.add(pending[0].producerId);
      if ((batch.attributes & controlBit) !== 0) aborting.delete(batch.producerId);
      else if ((batch.attributes & transactionalBit) === 0 || !aborting.has(batch.producerId)) this.#buffer(batch);
      if (last >= this.position) this.position = last + 1n;
    }
  }

  #buffer({ records, firstOffset, firstTimestamp }: RecordsBatch): void {
    for (const { offsetDelta, timestampDelta, key, value, headers } of records) {
      const offset = firstOffset + BigInt(offsetDelta);
      const timestamp = firstTimestamp + timestampDelta;
      if (offset < this.position) continue; // a batch can start before the requested offset
      this.#buffered.push({ topic: this.topic, partition: this.index, offset, timestamp, key, value, headers });
    }
  }

  /** Returns the next record to deliver, and the function that settles it. */
  next(oneAtATime: boolean): { record: KafkaRecord; settle: () => void } | undefined {
    const record = this.#inFlight.length < (oneAtATime ? 1 : uncommittedMax) ? this.#buffered.shift() : undefined;
    if (record === undefined) return undefined;
    const slot = { offset: record.offset, settled: false };
    this.#inFlight.push(slot);
    const settle = (): void => {
      slot.settled = true;
      for (; this.#inFlight[0]?.settled === true; this.#inFlight.shift()) this.commit = this.#inFlight[0].offset + 1n;
    };
    return { record, settle };
  }
}
