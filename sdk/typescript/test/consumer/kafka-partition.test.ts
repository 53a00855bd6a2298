import type { RecordsBatch } from "@platformatic/kafka";
import { expect, test } from "vitest";
import { isTombstone } from "../../src/brokers/kafka.js";
import { Partition } from "../../src/brokers/kafka-partition.js";

// Partition(topic, number, first offset, end offset) buffers records. Settling a record acknowledges it.
const transactional = 0x10;
const controlBatch = 0x30;

function batch(offset: number, attributes = 0): RecordsBatch {
  const record = { offsetDelta: 0, timestampDelta: 0n, key: null, value: null, headers: [], length: 0, attributes: 0 };
  const fields = { firstOffset: BigInt(offset), firstTimestamp: 0n, lastOffsetDelta: 0, producerId: 7n, attributes };
  return { ...fields, records: [record] } as Partial<RecordsBatch> as RecordsBatch;
}

function deliverAll(partition: Partition) {
  const all = [];
  for (let next = partition.next(); next; next = partition.next()) all.push(next);
  return all;
}

test("commits the settled prefix, across gaps", () => {
  const partition = new Partition("t", 0, 100n);
  partition.add({ records: [99, 100, 101, 102, 110].map((offset) => batch(offset)), abortedTransactions: [] });
  const delivered = deliverAll(partition);
  // The offsets settle in the order 100, 102, 101, 110. `commit` is the next offset to read.
  const commits = [0, 2, 1, 3].map((i) => {
    delivered[i]!.settle();
    return partition.commit;
  });
  expect(commits).toEqual([101n, 101n, 110n, 111n]);
});

test("skips every aborted transaction, also one without its marker", () => {
  const partition = new Partition("t", 0, 0n);
  // Offsets 0, 2 and 4 are transactions, and 1 and 3 are their markers. Those that start at 0 and 4 were aborted.
  const records = [0, 1, 2, 3, 4].map((offset) => batch(offset, offset % 2 === 0 ? transactional : controlBatch));
  partition.add({ records, abortedTransactions: [4n, 0n].map((firstOffset) => ({ producerId: 7n, firstOffset })) });
  expect(deliverAll(partition).map(({ record }) => record.offset)).toEqual([2n]);
  expect(partition.position).toBe(5n);
});

test("delivers one record at a time when the partition is ordered", () => {
  const partition = new Partition("t", 0, 0n);
  partition.add({ records: [batch(0), batch(1)], abortedTransactions: [] });
  const first = partition.next(1)!;
  expect(partition.next(1)).toBeUndefined();
  first.settle();
  expect(partition.next(1)?.record.offset).toBe(1n);
});

test("an unsettled record holds back the offset, but not the deliveries", () => {
  const partition = new Partition("t", 0, 0n);
  const records = Array.from({ length: 10_000 }, (_, i) => batch(i));
  partition.add({ records: [...records, batch(10_000, controlBatch)], abortedTransactions: [] });
  expect(partition.full).toBe(true);
  const [first, ...rest] = deliverAll(partition);
  for (const { settle } of rest) settle();
  expect([rest.length, partition.commit, partition.full]).toEqual([9999, 0n, false]);
  first!.settle();
  expect(partition.commit).toBe(10_001n);
});

test("a replay neither delivers nor commits later records", () => {
  const partition = new Partition("t", 0, 0n, 1n);
  partition.add({ records: [batch(0), batch(1)], abortedTransactions: [] });
  expect(partition.exhausted).toBe(false);
  partition.next()!.settle();
  expect([partition.exhausted, partition.commit]).toEqual([true, 1n]);
});

test("only a null value is a tombstone", () => {
  const message = { topic: "t", id: "", key: "", headers: {}, body: new Uint8Array() };
  const raws = [{ value: null }, { value: Buffer.alloc(0) }, {}, null];
  expect(raws.map((raw) => isTombstone({ ...message, raw }))).toEqual([true, false, false, false]);
});
