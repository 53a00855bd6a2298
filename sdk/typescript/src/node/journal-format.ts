/**
 * The journal's file format: a header, followed by one frame for each write. Sizes are in bytes, and numbers are
 * little-endian. A checksum is the first 8 bytes of the SHA-256 of the fields after it.
 *
 *     header  "WARIFUJ" (7) | version (1) | checksum (8) | nonce (8) | durable length (4) | zero (4)
 *     frame   checksum (8) | nonce (8) | body length (4) | any number of puts and removes
 *     put     0x01 | ID (8) | data length (4) | data
 *     remove  0x02 | ID (8)
 *
 * A file is renamed into place only after its first "durable length" bytes are synced. A frame is appended only after
 * all earlier ones are synced. An unreadable frame is therefore corrupt if it lies within the durable length or a valid
 * frame follows it. Otherwise it is a torn write that was never acknowledged.
 *
 * The nonce is random and private to the file, so entry data cannot be crafted to look like a frame.
 */

import { Buffer } from "node:buffer";
import { createHash, randomBytes } from "node:crypto";

const magic = "WARIFUJ";
const version = 1;
export const headerBytes = 32;
const frameHeaderBytes = 20;
const checksumBytes = 8;
const kindPut = 1;
const kindRemove = 2;

/** A put, or a removal if `data` is undefined. */
export interface Change {
  readonly id: number;
  readonly data: Uint8Array | undefined;
}

/** The position of an entry's data in the file. */
export interface Extent {
  readonly at: number;
  readonly length: number;
}

export interface Scanned {
  readonly nonce: Buffer;
  /** The entries that are not removed. */
  readonly live: Map<number, Extent>;
}

/** An unreadable file. `newer` means that its format version is too new, and not that it is corrupt. */
export class FormatError extends Error {
  constructor(
    readonly newer: boolean,
    text: string,
  ) {
    super(text);
  }
}

export function newNonce(): Buffer {
  return randomBytes(8);
}

export function headerOf(nonce: Buffer, durableBytes: number): Buffer {
  const b = Buffer.alloc(headerBytes);
  b.write(magic, 0, "latin1");
  b.writeUInt8(version, 7);
  nonce.copy(b, 16);
  b.writeUInt32LE(durableBytes, 24);
  checksum(b.subarray(16)).copy(b, 8);
  return b;
}

/** Encodes a frame. A frame with no changes is still useful: its presence proves that all earlier frames were synced. */
export function frameOf(nonce: Buffer, changes: readonly Change[]): Buffer {
  const parts: Uint8Array[] = [];
  for (const { id, data } of changes) {
    const head = Buffer.alloc(data === undefined ? 9 : 13);
    head.writeUInt8(data === undefined ? kindRemove : kindPut);
    head.writeBigUInt64LE(BigInt(id), 1);
    if (data !== undefined) head.writeUInt32LE(data.length, 9);
    parts.push(head, data ?? new Uint8Array());
  }
  const b = Buffer.concat([Buffer.alloc(frameHeaderBytes), ...parts]);
  nonce.copy(b, checksumBytes);
  b.writeUInt32LE(b.length - frameHeaderBytes, 16);
  checksum(b.subarray(checksumBytes)).copy(b);
  return b;
}

/** Parses a file. It ignores a torn last write, and throws a FormatError for corruption. */
export function scan(b: Buffer): Scanned {
  const { nonce, durable } = parseHeader(b);
  const live = new Map<number, Extent>();
  let at = headerBytes;
  for (;;) {
    const end = frameAt(b, at, nonce);
    if (end === undefined) break;
    apply(b, at + frameHeaderBytes, end, live);
    at = end;
  }
  if (at < durable || (at < b.length && hasFrameAfter(b, at, nonce))) {
    throw new FormatError(false, `an acknowledged entry is corrupt at byte ${String(at)}`);
  }
  return { nonce, live };
}

function parseHeader(b: Buffer): { nonce: Buffer; durable: number } {
  if (b.length < headerBytes || b.toString("latin1", 0, magic.length) !== magic) {
    throw new FormatError(false, "the file is not a journal");
  }
  if (b.readUInt8(7) > version) throw new FormatError(true, "a newer version of this package wrote the file");
  if (!checksum(b.subarray(16, headerBytes)).equals(b.subarray(8, 16))) {
    throw new FormatError(false, "the header is corrupt");
  }
  return { nonce: b.subarray(16, 24), durable: b.readUInt32LE(24) };
}

/** Returns the end of the frame at this offset, or undefined if there is no valid frame. */
function frameAt(b: Buffer, at: number, nonce: Buffer): number | undefined {
  if (b.length - at < frameHeaderBytes || !b.subarray(at + checksumBytes, at + 16).equals(nonce)) return undefined;
  const end = at + frameHeaderBytes + b.readUInt32LE(at + 16);
  if (end > b.length || !checksum(b.subarray(at + checksumBytes, end)).equals(b.subarray(at, at + checksumBytes))) {
    return undefined;
  }
  return end;
}

/** Reports whether a valid frame follows `from`. It searches for the nonce, because length fields may be corrupt. */
function hasFrameAfter(b: Buffer, from: number, nonce: Buffer): boolean {
  for (let at = b.indexOf(nonce, from + checksumBytes + 1); at >= 0; at = b.indexOf(nonce, at + 1)) {
    if (frameAt(b, at - checksumBytes, nonce) !== undefined) return true;
  }
  return false;
}

function apply(b: Buffer, from: number, end: number, live: Map<number, Extent>): void {
  for (let at = from; at < end; ) {
    const kind = b.readUInt8(at);
    const id = Number(b.readBigUInt64LE(at + 1));
    at += 9;
    if (kind === kindRemove) {
      live.delete(id);
      continue;
    }
    const length = b.readUInt32LE(at);
    live.set(id, { at: at + 4, length });
    at += 4 + length;
  }
}

/** Returns the extent of each change in a frame written at offset `at`. A removal maps to undefined. */
export function extentsOf(changes: readonly Change[], at: number): Map<number, Extent | undefined> {
  const extents = new Map<number, Extent | undefined>();
  let next = at + frameHeaderBytes;
  for (const { id, data } of changes) {
    extents.set(id, data === undefined ? undefined : { at: next + 13, length: data.length });
    next += data === undefined ? 9 : 13 + data.length;
  }
  return extents;
}

function checksum(b: Uint8Array): Buffer {
  return createHash("sha256").update(b).digest().subarray(0, checksumBytes);
}
