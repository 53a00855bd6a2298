/** Our own codec against protobuf-es: what it writes, byte for byte, and what it reads, whatever a network makes of it. */

import type { DescField, DescMessage, DescMethod } from "@bufbuild/protobuf";
import { create, fromBinary, ScalarType, toBinary } from "@bufbuild/protobuf";
import { DurationSchema, durationFromMs, durationMs, timestampFromMs } from "@bufbuild/protobuf/wkt";
import { describe, expect, test } from "vitest";
import { BatchClaimRequestSchema, ClaimService, ReconcileItemSchema } from "../../src/gen/warifu/v1/claim_pb.js";
import { methods, readReconcileItem, writeReconcileItem } from "../../src/gen/warifu/v1/claim_wire.js";
import { ErrorInfoSchema } from "../../src/gen/warifu/v1/error_pb.js";
import { readErrorInfo } from "../../src/gen/warifu/v1/error_wire.js";
import { timestampOf, msOf, durationOf } from "../../src/encoding/time.js";
import { Reader, Writer } from "../../src/encoding/protobuf.js";
import fc from "../fast-check.js";
import { soak } from "../soak.js";

const numRuns = soak(20, 5000);

type Write = (w: Writer, m: object) => void;
type Read = (r: Reader, end: number) => object;

interface Codec {
  readonly schema: DescMessage;
  readonly write?: Write;
  readonly read?: Read;
}

// Each of them is called with what its schema made.
const codecs: readonly Codec[] = [
  ...ClaimService.methods.filter((m) => m.name !== "Complete").flatMap((m: DescMethod) => {
    const own = methods[m.localName as keyof typeof methods];
    return [{ schema: m.input, write: own.write }, { schema: m.output, read: own.read }];
  }),
  { schema: ReconcileItemSchema, write: writeReconcileItem, read: readReconcileItem },
  { schema: ErrorInfoSchema, read: readErrorInfo },
];
const writers = codecs.flatMap(({ schema, write }) => (write === undefined ? [] : [[schema.name, schema, write] as const]));
const readers = codecs.flatMap(({ schema, read }) => (read === undefined ? [] : [[schema.name, schema, read] as const]));

/** Texts of one byte for each character, of more, short and long; names of objects too. */
const text = fc.oneof(
  fc.string({ maxLength: 40 }),
  fc.string({ unit: "grapheme", maxLength: 20 }),
  fc.constantFrom("", "a".repeat(127), "a".repeat(128), "é".repeat(64), "\ufeffa", "constructor"),
);
const int64 = fc.oneof(
  fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n }),
  fc.constantFrom(0n, 127n, 128n, 2n ** 31n, 2n ** 32n, 2n ** 53n, -1n),
);
const uint32 = fc.oneof(fc.integer({ min: 0, max: 0xffff_ffff }), fc.constantFrom(0, 1, 127, 128, 0x7fff_ffff, 0x8000_0000));
const int32 = fc.oneof(fc.integer(), fc.constantFrom(0, 1, -1, 7));

/** Any message of a kind, as it is made. */
function anyOf(schema: DescMessage): fc.Arbitrary<Record<string, unknown>> {
  const plain = schema.fields.filter((f) => f.oneof === undefined);
  const shape: Record<string, fc.Arbitrary<unknown>> = Object.fromEntries(plain.map((f) => [f.localName, valueOf(f)]));
  for (const o of schema.oneofs) {
    const cases = o.fields.map((f) => valueOf(f).map((value) => ({ case: f.localName, value })));
    shape[o.localName] = fc.oneof(fc.constant({ case: undefined }), ...cases);
  }
  return fc.record(shape, { requiredKeys: [] });
}

function valueOf(f: DescField): fc.Arbitrary<unknown> {
  if (f.fieldKind === "map") return fc.dictionary(text.filter((key) => key !== "__proto__"), text, { maxKeys: 2 });
  return f.fieldKind === "list" ? fc.array(singleOf(f), { maxLength: 2 }) : singleOf(f);
}

function singleOf(f: DescField): fc.Arbitrary<unknown> {
  if (f.message !== undefined) return anyOf(f.message);
  if (f.enum !== undefined) return int32;
  switch (f.scalar) {
    case ScalarType.STRING:
      return text;
    case ScalarType.BYTES:
      return fc.oneof(fc.uint8Array({ maxLength: 70 }), fc.constant(new Uint8Array(130).fill(9)));
    case ScalarType.BOOL:
      return fc.boolean();
    case ScalarType.UINT32:
      return uint32;
    case ScalarType.INT64:
      return int64;
    case ScalarType.INT32:
      return int32;
    default:
      throw new Error(`${f.toString()}: of what type?`);
  }
}

/** As it is without what protobuf-es puts beside it. */
function bare(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(bare);
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return value;
  return Object.fromEntries(Object.entries(value).flatMap(([key, v]) => (key.startsWith("$") || v === undefined ? [] : [[key, bare(v)]])));
}

function theirs(schema: DescMessage, bytes: Uint8Array): unknown {
  return bare(fromBinary(schema, bytes));
}

/** What is in a Uint8Array of its own class and offset, in one of its own. */
function ours(read: Read, bytes: Uint8Array, expected: readonly string[] = []): unknown {
  return bare(read(new Reader(bytes, expected), bytes.length));
}

function outcomeOf(work: () => unknown): unknown {
  try {
    return work();
  } catch (error) {
    return error;
  }
}

/** All texts of a message, in order. */
function textsOf(value: unknown): string[] {
  if (typeof value === "string") return [value];
  return typeof value === "object" && value !== null && !(value instanceof Uint8Array) ? Object.values(value).flatMap(textsOf) : [];
}

/** Fields that nobody knows, of every kind. */
const unknownField = fc.oneof(
  fc.constant([0xf8, 0x3f, 0xff, 0x01]), // 1023: a number
  fc.constant([0xf9, 0x3f, 1, 2, 3, 4, 5, 6, 7, 8]),
  fc.constant([0xfa, 0x3f, 0x02, 0xff, 0xfe]),
  fc.constant([0xfb, 0x3f, 0x08, 0x01, 0x13, 0x14, 0xfc, 0x3f]), // a group with another in it
  fc.constant([0xfd, 0x3f, 1, 2, 3, 4]),
);

function joined(parts: readonly (Uint8Array | readonly number[])[]): Uint8Array {
  return new Uint8Array(Buffer.concat(parts.map((p) => Buffer.from(p))));
}

describe("what is written is what protobuf-es writes", () => {
  test.each(writers)("%s", (_, schema, write) => {
    fc.assert(
      fc.property(anyOf(schema), fc.integer({ min: 0, max: 300 }), (init, about) => {
        const message = create(schema, init);
        const w = new Writer(about);
        write(w, message);
        expect(Buffer.from(w.finish()).toString("hex")).toBe(Buffer.from(toBinary(schema, message)).toString("hex"));
      }),
      { numRuns },
    );
  });
});

describe("what is read is what protobuf-es reads", () => {
  test.each(readers)("%s: of two that follow one another, with what nobody knows, and texts that were expected", (_, schema, read) => {
    const one = anyOf(schema).map((init) => toBinary(schema, create(schema, init)));
    fc.assert(
      fc.property(one, one, unknownField, unknownField, fc.boolean(), (a, b, x, y, sorted) => {
        const bytes = joined([x, a, y, b, x]);
        const want = theirs(schema, bytes);
        const texts = textsOf(want);
        expect(ours(read, bytes)).toEqual(want);
        expect(ours(read, bytes, sorted ? texts.sort() : texts)).toEqual(want);
      }),
      { numRuns },
    );
  });

  test.each(readers)("%s: cut, it is refused or the same", (_, schema, read) => {
    const whole = anyOf(schema).map((init) => toBinary(schema, create(schema, init)));
    fc.assert(
      fc.property(whole, fc.nat(), (bytes, at) => {
        const cut = bytes.slice(0, at % (bytes.length + 1));
        const got = outcomeOf(() => ours(read, cut));
        if (!(got instanceof Error)) expect(got).toEqual(theirs(schema, cut));
        else expect(() => theirs(schema, cut)).toThrow();
      }),
      { numRuns },
    );
  });

  // Of a field of another kind than it should be, protobuf-es makes what it can; here it is one that nobody knows.
  test.each(readers)("%s: damaged, it is read or refused", (_, schema, read) => {
    const whole = anyOf(schema).map((init) => toBinary(schema, create(schema, init)));
    fc.assert(
      fc.property(whole, fc.nat(), fc.nat({ max: 255 }), (bytes, at, value) => {
        const damaged = bytes.map((b, i) => (i === at % bytes.length ? value : b));
        expect(outcomeOf(() => ours(read, damaged))).toBeInstanceOf(Object);
      }),
      { numRuns },
    );
  });
});

test.each([0, 1, 64, 65, 122, 123, 128, 16_377, 16_378, 16_384, 2_097_144, 2_097_145])("a message with %d bytes has its length, after others", (n) => {
  const items = [
    { consumer: "c", digests: [{ scheme: "s", value: new Uint8Array(n).fill(7) }], onUnavailable: 0, recoverFence: 0n, historyWorker: "", historyTraceId: "" },
    { consumer: "é".repeat(n % 1000), digests: [], onUnavailable: 1, recoverFence: 0n, historyWorker: "", historyTraceId: "" },
  ];
  const w = new Writer(0);
  const unset = { attemptId: "", historyOperation: "", historyReference: "", observed: false, hasAlternative: false };
  methods.batchClaim.write(w, { items: items.map((i) => ({ ...i, ...unset, eventId: "e" })) });
  const want = toBinary(BatchClaimRequestSchema, create(BatchClaimRequestSchema, { items: items.map((i) => ({ ...i, eventId: "e" })) }));
  expect(Buffer.compare(w.finish(), want)).toBe(0);
});

test.each([
  ["a length behind the end", [0x0a, 0x05, 0x61]],
  ["a part that is longer than the whole", [0x0a, 0x04, 0x0a, 0x09, 0x08, 0x01, 0x08, 0x01]],
  ["a number without an end", [0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]],
  ["a number that is cut", [0x08, 0xff]],
  ["a field 0", [0x00, 0x01]],
  ["the end of no group", [0x0c]],
  ["a group without an end", [0xfb, 0x3f, 0x08, 0x01]],
  ["a group that ends as another", [0xfb, 0x3f, 0x08, 0x01, 0x14]],
  ["a group in more groups than anybody makes", [...Array<number>(100).fill(0x0b), ...Array<number>(100).fill(0x0c)]],
  ["a group in so many that they fill the stack", Array<number>(1 << 20).fill(0x0b)],
  ["8 bytes that are 2", [0xf9, 0x3f, 1, 2]],
])("%s is refused", (_, bytes) => {
  expect(() => ours(methods.batchClaim.read, new Uint8Array(bytes))).toThrow(Error);
});

test.each([1, 99])("%d groups in one another are skipped, as protobuf-es does", (n) => {
  const group = (tag: number): number[] => Array.from({ length: n }, () => [tag, 0x3f]).flat();
  const bytes = new Uint8Array([...group(0xfb), ...group(0xfc), 0x12, 0x01, 0x61]);
  expect(ours(readErrorInfo, bytes)).toEqual(theirs(ErrorInfoSchema, bytes));
});

test("a text that is no UTF-8 is refused, and one of any name is an entry like others", () => {
  expect(() => ours(readErrorInfo, new Uint8Array([0x12, 0x01, 0xff]))).toThrow(TypeError);
  const map: Record<string, string> = {};
  const w = new Writer();
  w.text(10, "__proto__");
  w.text(18, "x");
  const entry = w.finish();
  new Reader(entry).entry(entry.length, map);
  expect(Object.entries(map)).toEqual([["__proto__", "x"]]);
});

test("durations and instants are what protobuf-es makes of them", () => {
  const time = fc.oneof(fc.integer({ min: -1e15, max: 1e15 }), fc.constantFrom(0, 999, 1000, 1500, -1, -1500, 86_400_000));
  const nanos = fc.integer({ min: -999_999_999, max: 999_999_999 });
  fc.assert(
    fc.property(time, nanos, (ms, n) => {
      expect(durationOf(ms)).toEqual(bare(durationFromMs(ms)));
      expect(timestampOf(ms)).toEqual(bare(timestampFromMs(ms)));
      const span = { seconds: BigInt(Math.trunc(ms / 1000)), nanos: n };
      expect(msOf(span)).toBe(durationMs(create(DurationSchema, span)));
    }),
    { numRuns: 10 * numRuns },
  );
  expect(durationOf(1.6)).toEqual({ seconds: 0n, nanos: 2_000_000 }); // no part of a millisecond
});
