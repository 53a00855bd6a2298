/** Decodes Kafka's record batches. The library's decoder cannot read the Java producer's snappy framing in version 1. */

import type { RecordsBatch } from "@platformatic/kafka";
import type { Library } from "./kafka-client.js";

export type Batch = Omit<RecordsBatch, "length" | "magic" | "crc" | "producerEpoch" | "firstSequence">;

export const codecBits = 0x07;
/** The compression codecs, indexed by their number in a record batch. */
export const codecs = ["none", "gzip", "snappy", "lz4", "zstd"] as const;

/** The offset of each field in a batch's header. */
const at = {
  length: 8, epoch: 12, magic: 16, attributes: 21, lastOffsetDelta: 23, firstTime: 27, maxTime: 35, producer: 43, count: 57,
};
const headerBytes = 61;
const xerialMagic = Buffer.from("\x82SNAPPY\0", "latin1");
const xerialHeaderBytes = 16;

/** Ignores a partial batch at the end, which a broker may send. */
export function decodeBatches(library: Library, data: Buffer): Batch[] {
  const batches: Batch[] = [];
  for (let rest = data; rest.length >= at.epoch; ) {
    const size = at.epoch + rest.readInt32BE(at.length);
    if (size > rest.length) break;
    batches.push(decodeBatch(library, rest.subarray(0, size)));
    rest = rest.subarray(size);
  }
  return batches;
}

function decodeBatch(library: Library, data: Buffer): Batch {
  if (data[at.magic] !== 2) throw new Error("a record batch is corrupt, or has a format from before Kafka 0.11");
  const attributes = data.readInt16BE(at.attributes);
  const reader = library.Reader.from(decompress(library, attributes & codecBits, data.subarray(headerBytes)));
  return {
    attributes,
    firstOffset: data.readBigInt64BE(0),
    partitionLeaderEpoch: data.readInt32BE(at.epoch),
    lastOffsetDelta: data.readInt32BE(at.lastOffsetDelta),
    firstTimestamp: data.readBigInt64BE(at.firstTime),
    maxTimestamp: data.readBigInt64BE(at.maxTime),
    producerId: data.readBigInt64BE(at.producer),
    records: Array.from({ length: data.readInt32BE(at.count) }, () => library.readRecord(reader)),
  };
}

function decompress({ compressionsAlgorithms: algorithms }: Library, codec: number, data: Buffer): Buffer {
  const name = codecs[codec];
  if (name === undefined) throw new Error(`a record batch has the unknown compression codec ${codec}`);
  if (name !== "snappy" || !data.subarray(0, xerialMagic.length).equals(xerialMagic)) return algorithms[name].decompressSync(data);
  const blocks: Buffer[] = [];
  for (let rest = data.subarray(xerialHeaderBytes); rest.length > 0; ) {
    const end = 4 + rest.readUInt32BE(0);
    blocks.push(Buffer.from(algorithms.snappy.decompressSync(rest.subarray(4, end))));
    rest = rest.subarray(end);
  }
  return Buffer.concat(blocks);
}
