/**
 * Normalizes binary Protobuf without its schema, because encoders write a map's entries in a different order on each
 * call. Go's idemhttp must produce the same bytes; sdk/vectors/README.md defines the format.
 */

import { type Bytes, copyOf, joinKey, latin1, latin1Text } from "./bytes.js";

const depthMax = 32;
/** Bounds the memory that one message of tiny fields can take. */
const fieldsMax = 100_000;

/** One field of a message. Its arrays are views of the message. */
interface Field {
  readonly number: number;
  readonly whole: Uint8Array;
  /** Undefined unless the field is length-delimited. */
  readonly payload: Uint8Array | undefined;
}

export function canonicalProto(query: Uint8Array, body: Uint8Array): Bytes {
  const message = copyOf(body);
  sortMaps(message, depthMax);
  return joinKey(query, message);
}

/** Sorts, in place, each run of fields that has the form of a map. */
function sortMaps(message: Uint8Array, depth: number): void {
  if (depth === 0) return;
  const runs: Field[][] = [];
  for (const field of fieldsOf(message, fieldsMax) ?? []) {
    if (field.payload !== undefined) sortMaps(field.payload, depth - 1);
    const run = runs.at(-1);
    if (run?.[0]?.number === field.number) run.push(field);
    else runs.push([field]);
  }
  let at = 0;
  for (const run of runs) {
    if (run.length > 1 && isMap(run)) message.set(latin1(run.map(({ whole }) => latin1Text(whole)).sort().join("")), at);
    at += run.reduce((size, { whole }) => size + whole.length, 0);
  }
}

/** Whether each entry holds only a key (field 1) and a value (field 2), and no key occurs twice. Either may be omitted. */
function isMap(entries: readonly Field[]): boolean {
  const keys = new Set<string>();
  for (const { payload } of entries) {
    const parts = payload && fieldsOf(payload, 2);
    if (parts === undefined || !["", "1", "2", "1,2"].includes(parts.map(({ number }) => number).join())) return false;
    keys.add(parts[0]?.number === 1 ? latin1Text(parts[0].whole) : "");
  }
  return keys.size === entries.length;
}

/** Returns undefined unless the bytes are a message of at most `limit` fields, without groups. */
function fieldsOf(bytes: Uint8Array, limit: number): Field[] | undefined {
  const fields: Field[] = [];
  for (let at = 0; at < bytes.length; ) {
    const [tag, start] = varint(bytes, at);
    const [number, type] = [Math.floor(tag / 8), tag % 8];
    const [length, next] = type === 0 || type === 2 ? varint(bytes, start) : [0, start];
    const end = [next, start + 8, next + length, Infinity, Infinity, start + 4][type] ?? Infinity; // by wire type
    if (number < 1 || number >= 2 ** 31 || end > bytes.length || fields.length === limit) return undefined;
    fields.push({ number, whole: bytes.subarray(at, end), payload: type === 2 ? bytes.subarray(next, end) : undefined });
    at = end;
  }
  return fields;
}

/** Returns the value and the offset after it, which is infinite if the varint is malformed. */
function varint(bytes: Uint8Array, at: number): [value: number, end: number] {
  let value = 0;
  for (let i = 0; i < 10; i++) {
    const byte = bytes[at + i];
    if (byte === undefined || (i === 9 && byte > 1)) break;
    value += (byte & 0x7f) * 2 ** (7 * i);
    if (byte < 0x80) return [value, at + i + 1];
  }
  return [0, Infinity];
}
