/**
 * Canonicalizes binary Protobuf without its schema, because an encoder may write a map's entries in another order on
 * each call. Digests are stored, so this format must not change, and Go's idemhttp must produce the same bytes;
 * sdk/vectors/README.md defines it. Every string here holds one byte per character.
 */

import { type Bytes, latin1, latin1Text } from "./bytes.js";

const depthMax = 32;
/** Bounds the memory that a message of tiny fields can take. */
const fieldsMax = 100_000;
const numberMax = 2 ** 31 - 1;
const varintBytesMax = 10;
const wireTypes = { varint: 0, fixed64: 1, delimited: 2, fixed32: 5 };

interface Field {
  readonly number: number;
  /** The field's bytes before its payload. */
  readonly head: string;
  /** Undefined unless the field is length-delimited. */
  readonly payload: string | undefined;
}

/** Sorts the entries of every map. Bytes that are not a message stay as they are. */
export function canonicalProtobuf(body: Uint8Array): Bytes {
  return latin1(sortMaps(latin1Text(body), depthMax));
}

function sortMaps(message: string, depth: number): string {
  const fields = depth > 0 ? fieldsOf(message, fieldsMax) : undefined;
  if (fields === undefined) return message;
  const runs: Field[][] = [];
  for (const { number, head, payload } of fields) {
    const field = { number, head, payload: payload && sortMaps(payload, depth - 1) };
    const run = runs.at(-1);
    if (run?.[0]?.number === number) run.push(field);
    else runs.push([field]);
  }
  return runs.flatMap((run) => (run.length > 1 && isMap(run) ? run.map(bytesOf).sort() : run.map(bytesOf))).join("");
}

function bytesOf({ head, payload = "" }: Field): string {
  return head + payload;
}

/** Whether each entry has only a key (field 1) and a value (field 2), and no key occurs twice. A zero may be omitted. */
function isMap(entries: readonly Field[]): boolean {
  const keys = new Set<string>();
  for (const { payload } of entries) {
    const parts = payload === undefined ? undefined : fieldsOf(payload, 2);
    if (parts === undefined || !["", "1", "2", "1,2"].includes(parts.map(({ number }) => number).join())) return false;
    keys.add(parts[0]?.number === 1 ? bytesOf(parts[0]) : "");
  }
  return keys.size === entries.length;
}

/** Returns undefined unless the bytes are a message of at most `limit` fields, without groups. */
function fieldsOf(message: string, limit: number): Field[] | undefined {
  let at = 0;
  /** An invalid varint moves `at` beyond the end. Values above 2^53 are rounded, but are too large for a tag or length. */
  const varint = (): number => {
    for (let i = 0, value = 0; i < varintBytesMax; i++) {
      const byte = message.charCodeAt(at++);
      value += (byte & 0x7f) * 0x80 ** i;
      if (byte < (i < varintBytesMax - 1 ? 0x80 : 2)) return value;
    }
    at = Infinity;
    return 0;
  };
  const fields: Field[] = [];
  while (at < message.length) {
    const [start, tag] = [at, varint()];
    const [number, type] = [Math.floor(tag / 8), tag % 8];
    let length: number | undefined;
    if (type === wireTypes.varint) varint();
    else if (type === wireTypes.delimited) length = varint();
    else if (type === wireTypes.fixed64) at += 8;
    else if (type === wireTypes.fixed32) at += 4;
    else return undefined;
    const end = at + (length ?? 0);
    if (end > message.length || number < 1 || number > numberMax || fields.length === limit) return undefined;
    fields.push({ number, head: message.slice(start, at), payload: length === undefined ? undefined : message.slice(at, end) });
    at = end;
  }
  return fields;
}
