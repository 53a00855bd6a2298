/**
 * The bytes of a journal's file: a header, and a frame for each write. Numbers are
 * little-endian; a check is the first 8 bytes of the SHA-256 of the rest.
 *
 *     header  "WARIFUJ" 7 | version 1 | check 8 | nonce 8 | durable bytes 4 | 0 4
 *     frame   check 8 | nonce 8 | body bytes 4 | body
 *     body    1 | ID 8 | data bytes 4 | data   or   2 | ID 8, again and again
 *
 * A file comes under its name when its first "durable bytes" are on disk, and a frame is
 * written when all before it is. So what cannot be read has been damaged when it is among
 * the first, or when a whole frame stands behind it; otherwise a crash tore it, and it was
 * never acknowledged. The nonce is random and never leaves the file: no entry that somebody
 * made in the shape of a frame is taken for one.
 */

import { Buffer } from "node:buffer";
import { createHash, randomBytes } from "node:crypto";

const magic = "WARIFUJ";
const version = 1;
export const headerBytes = 32;
const frameHeaderBytes = 20; // of a frame's header
const checksumBytes = 8;
const kindPut = 1;
const kindRemove = 2;

/** One change of what is kept; without data it removes. */
export interface Change {
  readonly id: number;
  readonly data: Uint8Array | undefined;
}

/** Where the data of an entry stands. */
export interface Extent {
  readonly at: number;
  readonly length: number;
}

/** What a file holds. */
export interface Scanned {
  readonly nonce: Buffer;
  /** The entries that are not removed. */
  readonly live: Map<number, Extent>;
}

/** What is wrong with a file, and where. */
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

/** A frame of these changes. One without any says that all before it is durable. */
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

/** Reads a file. What a crash tore at its end is left out; what is damaged throws a FormatError. */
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

/** The end of the frame that stands here, if one does. */
function frameAt(b: Buffer, at: number, nonce: Buffer): number | undefined {
  if (b.length - at < frameHeaderBytes || !b.subarray(at + checksumBytes, at + 16).equals(nonce)) return undefined;
  const end = at + frameHeaderBytes + b.readUInt32LE(at + 16);
  if (end > b.length || !checksum(b.subarray(at + checksumBytes, end)).equals(b.subarray(at, at + checksumBytes))) return undefined;
  return end;
}

/** A whole frame stands behind this place. Lengths are not trusted on the way. */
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

/** Where the data of a frame's changes stands, once it is written at a place of the file. */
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
