/**
 * Reads AMQP headers without losing precision. amqplib always decodes numbers to doubles, so different 64-bit IDs above
 * 2^53 can become equal, and a parked or dead-lettered copy of the message would store the rounded value. This module
 * therefore decodes the header table again from the raw frame.
 */

import { isUtf8 } from "node:buffer";

type Table = Record<string, unknown>;

export interface Headers {
  readonly text: Record<string, string>;
  /** The headers in amqplib's notation for explicit types, so that republishing keeps their values and types. */
  readonly typed: Table;
}

const headerFrame = 2;
/** The bytes that a frame spends on its type, channel, size and end marker. */
export const frameOverhead = 8;
const propertyFlagsOffset = 19;
/** The flags of content-type and content-encoding, which precede the headers. */
const leadingProperties = [0x8000, 0x4000];
const depthMax = 64;

/** Maps each header table that this module decoded to its `Headers.typed` form. */
const typedTables = new WeakMap<object, Table>();

/** Maps each header table that this module decoded to its raw bytes. */
const encodedTables = new WeakMap<object, Buffer>();

export function isTable(value: unknown): value is Table {
  return typeof value === "object" && value !== null;
}

/**
 * Makes one amqplib connection deliver integers beyond 2^53 as decimal strings, by patching its private frame reader.
 * Returns false if amqplib's internals have changed.
 */
export function readExactly(connection: unknown): boolean {
  if (!isTable(connection)) return false;
  const { recvFrame, unparsed } = connection;
  const pending = (): unknown => (isTable(unparsed) ? unparsed["bytes"] : connection["rest"]); // older versions use rest
  if (typeof recvFrame !== "function" || !Buffer.isBuffer(pending())) return false;
  // A frame may take several socket reads. amqplib calls `recvFrame` again after each read, so this wrapper eventually
  // sees the whole frame, just before amqplib decodes it.
  connection["recvFrame"] = (): unknown => {
    const bytes = pending();
    const frame: unknown = recvFrame.call(connection);
    if (isHeaderFrame(bytes) && isTable(frame) && isTable(frame["fields"])) replaceHeaders(frame["fields"], bytes);
    return frame;
  };
  return true;
}

function isHeaderFrame(bytes: unknown): bytes is Buffer {
  if (!Buffer.isBuffer(bytes) || bytes[0] !== headerFrame) return false;
  return bytes.length > frameOverhead && bytes.length >= frameOverhead + bytes.readUInt32BE(3);
}

function replaceHeaders(properties: Table, frame: Buffer): void {
  if (properties["headers"] === undefined) return;
  try {
    const table = frame.subarray(tableOffset(frame));
    const { plain, typed } = new Reader(table, 0).table();
    encodedTables.set(plain, table);
    typedTables.set(plain, typed);
    properties["headers"] = plain;
  } catch {
    // An error here would close the connection. `headersOf` falls back to amqplib's values.
  }
}

/** Locates the header table in a content header frame. */
export function tableOffset(frame: Buffer): number {
  const flags = frame.readUInt16BE(propertyFlagsOffset);
  let at = propertyFlagsOffset + 2;
  for (const flag of leadingProperties) if ((flags & flag) !== 0) at += 1 + frame.readUInt8(at);
  return at;
}

/** Returns the selected entries of a table as they were received, if `readExactly` has seen it. */
export function encodedEntries(table: Table, select: (name: string) => boolean): Buffer | undefined {
  const bytes = encodedTables.get(table);
  return bytes && new Reader(bytes, 0).entries(select);
}

/** Converts a delivery's headers. `text` omits values that amqplib may have rounded, so that they are never used as event IDs. */
export function headersOf(table: Table = {}): Headers {
  const typed = typedTables.get(table);
  const exact = Object.entries(table).filter(([, value]) => typed !== undefined || isExact(value, 0));
  return { text: Object.fromEntries(exact.map(([name, value]) => [name, text(value)])), typed: typed ?? table };
}

function isExact(value: unknown, depth: number): boolean {
  if (typeof value === "number") return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
  if (!isTable(value) || Buffer.isBuffer(value)) return true;
  return depth < depthMax && Object.values(value).every((inner) => isExact(inner, depth + 1));
}

export function text(value: unknown): string {
  if (value === undefined || value === null) return "";
  if (typeof value === "string" || typeof value === "number" || typeof value === "bigint" || Buffer.isBuffer(value)) return value.toString();
  return JSON.stringify(value, (_, inner: unknown) => (typeof inner === "bigint" ? inner.toString() : inner));
}

/** A decoded value. `plain` is as amqplib decodes it, but with large integers as strings. `typed` is as in `Headers`. */
interface Field<T = unknown> {
  readonly plain: T;
  readonly typed: T;
}

const explicit = (type: string, value: unknown): Table => ({ "!": type, value });
const same = (value: unknown): Field => ({ plain: value, typed: value });
const narrow = (n: bigint | number): number | string => (typeof n === "number" || Number.isSafeInteger(Number(n)) ? Number(n) : String(n));
const numeric = (type: string, n: bigint | number): Field => ({ plain: narrow(n), typed: explicit(type, n) });

/** The field types by tag, as in RabbitMQ's errata to AMQP 0-9-1. */
const fieldTypes: Readonly<Record<string, (r: Reader) => Field>> = {
  b: (r) => numeric("int8", r.take(1).readInt8()),
  B: (r) => numeric("uint8", r.take(1).readUInt8()),
  s: (r) => numeric("int16", r.take(2).readInt16BE()),
  u: (r) => numeric("uint16", r.take(2).readUInt16BE()),
  I: (r) => numeric("int32", r.take(4).readInt32BE()),
  i: (r) => numeric("uint32", r.take(4).readUInt32BE()),
  l: (r) => numeric("int64", r.take(8).readBigInt64BE()),
  L: (r) => numeric("int64", r.take(8).readBigInt64BE()),
  f: (r) => numeric("float", r.take(4).readFloatBE()),
  d: (r) => numeric("double", r.take(8).readDoubleBE()),
  D: (r) => same(explicit("decimal", { places: r.take(1).readUInt8(), digits: r.take(4).readUInt32BE() })),
  t: (r) => same(r.take(1).readUInt8() !== 0),
  V: () => same(null),
  x: (r) => same(r.longBytes()),
  A: (r) => r.array(),
  T: (r) => {
    const n = r.take(8).readBigUInt64BE();
    return { plain: explicit("timestamp", narrow(n)), typed: explicit("timestamp", n) };
  },
  S: (r) => {
    const bytes = r.longBytes();
    const plain = bytes.toString();
    return { plain, typed: isUtf8(bytes) ? plain : bytes };
  },
  F: (r) => {
    const { plain, typed } = r.table();
    return { plain: Object.hasOwn(plain, "!") ? explicit("table", plain) : plain, typed: explicit("table", typed) };
  },
};

class Reader {
  #at = 0;

  constructor(
    private readonly bytes: Buffer,
    private readonly depth: number,
  ) {}

  take(length: number): Buffer {
    this.#at += length;
    return this.bytes.subarray(this.#at - length, this.#at);
  }

  shortString(): string {
    return this.take(this.take(1).readUInt8()).toString();
  }

  longBytes(): Buffer {
    return this.take(this.take(4).readUInt32BE());
  }

  table(): Field<Table> {
    const entries = this.#items((r) => [r.shortString(), r.#field()] as const);
    const form = (key: keyof Field): Table => Object.fromEntries(entries.map(([name, field]) => [name, field[key]]));
    return { plain: form("plain"), typed: form("typed") };
  }

  entries(select: (name: string) => boolean): Buffer {
    return Buffer.concat(
      this.#items((r) => {
        const start = r.#at;
        const name = r.shortString();
        r.#field();
        return r.bytes.subarray(start, select(name) ? r.#at : start);
      }),
    );
  }

  array(): Field {
    const fields = this.#items((r) => r.#field());
    return { plain: fields.map(({ plain }) => plain), typed: fields.map(({ typed }) => typed) };
  }

  #items<T>(read: (r: Reader) => T): T[] {
    if (this.depth >= depthMax) throw new Error("the headers are nested too deeply");
    const inner = new Reader(this.longBytes(), this.depth + 1);
    const items: T[] = [];
    while (inner.#at < inner.bytes.length) items.push(read(inner));
    return items;
  }

  #field(): Field {
    const read = fieldTypes[this.take(1).toString()];
    if (read === undefined) throw new Error("unknown field type");
    return read(this);
  }
}
