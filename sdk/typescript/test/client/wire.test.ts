/** Compares the SDK's own Protobuf codec with protobuf-es, on random, truncated and corrupt messages. */

import type { DescField, DescMessage } from "@bufbuild/protobuf";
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

// Each codec is only called with messages of its own schema.
const codecs: readonly Codec[] = [
  ...ClaimService.methods.filter((m) => m.name !== "Complete").flatMap((m) => {
    const own = methods[m.localName as keyof typeof methods];
    return [{ schema: m.input, write: own.write }, { schema: m.output, read: own.read }];
  }),
  { schema: ReconcileItemSchema, write: writeReconcileItem, read: readReconcileItem },
  { schema: ErrorInfoSchema, read: readErrorInfo },
];
const writers = codecs.flatMap(({ schema, write }) => (write === undefined ? [] : [[schema.name, schema, write] as const]));
const readers = codecs.flatMap(({ schema, read }) => (read === undefined ? [] : [[schema.name, schema, read] as const]));

/** ASCII and multi-byte strings around the length boundaries, and a name from Object.prototype. */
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

/** Generates initializers for a message type. */
function messageArbitrary(schema: DescMessage): fc.Arbitrary<Record<string, unknown>> {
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
  if (f.message !== undefined) return messageArbitrary(f.message);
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
      throw new Error(`${f.toString()}: unsupported field type`);
  }
}

/** Strips the $-prefixed metadata of protobuf-es, and undefined fields. */
function plainValue(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(plainValue);
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return value;
  return Object.fromEntries(
    Object.entries(value).flatMap(([key, v]) => (key.startsWith("$") || v === undefined ? [] : [[key, plainValue(v)]])),
  );
}

function decodeWithProtobufEs(schema: DescMessage, bytes: Uint8Array): unknown {
  return plainValue(fromBinary(schema, bytes));
}

/** Decodes with the SDK's reader. `expected` lists strings that the reader may reuse instead of decoding. */
function decodeWithSdk(read: Read, bytes: Uint8Array, expected: readonly string[] = []): unknown {
  return plainValue(read(new Reader(bytes, expected), bytes.length));
}

function outcomeOf(work: () => unknown): unknown {
  try {
    return work();
  } catch (error) {
    return error;
  }
}

/** The decoder rejects bad data with a plain Error, and TextDecoder with a coded one. Any other error is a bug. */
function isCrash(outcome: unknown): boolean {
  if (!(outcome instanceof Error)) return false;
  const invalidText = "code" in outcome && outcome.code === "ERR_ENCODING_INVALID_ENCODED_DATA";
  return outcome.name !== "Error" && !invalidText;
}

/** Returns every string in a message, in order. */
function textsOf(value: unknown): string[] {
  if (typeof value === "string") return [value];
  return typeof value === "object" && value !== null && !(value instanceof Uint8Array) ? Object.values(value).flatMap(textsOf) : [];
}

/** An unknown field of each wire type. */
const unknownField = fc.oneof(
  fc.constant([0xf8, 0x3f, 0xff, 0x01]), // field 1023, a varint
  fc.constant([0xf9, 0x3f, 1, 2, 3, 4, 5, 6, 7, 8]),
  fc.constant([0xfa, 0x3f, 0x02, 0xff, 0xfe]),
  fc.constant([0xfb, 0x3f, 0x08, 0x01, 0x13, 0x14, 0xfc, 0x3f]), // a group with another in it
  fc.constant([0xfd, 0x3f, 1, 2, 3, 4]),
);

function joined(parts: readonly (Uint8Array | readonly number[])[]): Uint8Array {
  return new Uint8Array(Buffer.concat(parts.map((p) => Buffer.from(p))));
}

describe("the SDK encodes the same bytes as protobuf-es", () => {
  test.each(writers)("%s", async (_, schema, write) => {
    await fc.assert(
      fc.property(messageArbitrary(schema), fc.integer({ min: 0, max: 300 }), (init, sizeHint) => {
        const message = create(schema, init);
        const w = new Writer(sizeHint);
        write(w, message);
        expect(Buffer.from(w.finish()).toString("hex")).toBe(Buffer.from(toBinary(schema, message)).toString("hex"));
      }),
      { numRuns },
    );
  });
});

describe("the SDK decodes the same values as protobuf-es", () => {
  test.each(readers)(
    "%s: two concatenated messages with unknown fields, with and without expected strings",
    async (_, schema, read) => {
      const one = messageArbitrary(schema).map((init) => toBinary(schema, create(schema, init)));
      await fc.assert(
        fc.property(one, one, unknownField, unknownField, fc.boolean(), (a, b, x, y, sorted) => {
          const bytes = joined([x, a, y, b, x]);
          const want = decodeWithProtobufEs(schema, bytes);
          const texts = textsOf(want);
          expect(decodeWithSdk(read, bytes)).toEqual(want);
          expect(decodeWithSdk(read, bytes, sorted ? texts.sort() : texts)).toEqual(want);
        }),
        { numRuns },
      );
    },
  );

  test.each(readers)("%s: a truncated message fails in both, or decodes equally", async (_, schema, read) => {
    const whole = messageArbitrary(schema).map((init) => toBinary(schema, create(schema, init)));
    await fc.assert(
      fc.property(whole, fc.nat(), (bytes, at) => {
        const truncated = bytes.slice(0, at % (bytes.length + 1));
        const got = outcomeOf(() => decodeWithSdk(read, truncated));
        if (!(got instanceof Error)) expect(got).toEqual(decodeWithProtobufEs(schema, truncated));
        else expect(() => decodeWithProtobufEs(schema, truncated)).toThrow();
      }),
      { numRuns },
    );
  });

  // The values are not compared: protobuf-es coerces a field of the wrong wire type, and the SDK skips it as unknown.
  test.each(readers)("%s: a corrupt byte gives a message or a decoding error, and never a crash", async (_, schema, read) => {
    const whole = messageArbitrary(schema).map((init) => toBinary(schema, create(schema, init)));
    await fc.assert(
      fc.property(whole, fc.nat(), fc.nat({ max: 255 }), (bytes, at, value) => {
        const corrupt = bytes.map((b, i) => (i === at % bytes.length ? value : b));
        expect(outcomeOf(() => decodeWithSdk(read, corrupt))).not.toSatisfy(isCrash);
      }),
      { numRuns },
    );
  });
});

test.each([0, 1, 64, 65, 122, 123, 128, 16_377, 16_378, 16_384, 2_097_144, 2_097_145])(
  "a nested message with %d bytes gets the right length prefix",
  (n) => {
    const items = [
      {
        consumer: "c",
        digests: [{ scheme: "s", value: new Uint8Array(n).fill(7) }],
        onUnavailable: 0,
        recoverFence: 0n,
        historyWorker: "",
        historyTraceId: "",
      },
      { consumer: "é".repeat(n % 1000), digests: [], onUnavailable: 1, recoverFence: 0n, historyWorker: "", historyTraceId: "" },
    ];
    const w = new Writer(0);
    const unset = {
      attemptId: "", historyOperation: "", historyReference: "", observed: false, hasAlternative: false, recoveredSteps: [],
    };
    methods.batchClaim.write(w, { items: items.map((i) => ({ ...i, ...unset, eventId: "e" })) });
    const want = toBinary(
      BatchClaimRequestSchema, create(BatchClaimRequestSchema, { items: items.map((i) => ({ ...i, eventId: "e" })) }),
    );
    expect(Buffer.compare(w.finish(), want)).toBe(0);
  },
);

test.each([
  ["a length beyond the end", [0x0a, 0x05, 0x61]],
  ["a nested length beyond its message", [0x0a, 0x04, 0x0a, 0x09, 0x08, 0x01, 0x08, 0x01]],
  ["an overlong varint", [0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]],
  ["a truncated varint", [0x08, 0xff]],
  ["a field 0", [0x00, 0x01]],
  ["an end-group tag without a start", [0x0c]],
  ["a group without an end", [0xfb, 0x3f, 0x08, 0x01]],
  ["a group with a mismatched end tag", [0xfb, 0x3f, 0x08, 0x01, 0x14]],
  ["100 nested groups", [...Array<number>(100).fill(0x0b), ...Array<number>(100).fill(0x0c)]],
  ["enough nested groups to overflow the stack", Array<number>(1 << 20).fill(0x0b)],
  ["a truncated fixed64", [0xf9, 0x3f, 1, 2]],
])("%s is refused", (_, bytes) => {
  expect(() => decodeWithSdk(methods.batchClaim.read, new Uint8Array(bytes))).toThrow(Error);
});

test.each([1, 99])("%d nested groups are skipped, as in protobuf-es", (n) => {
  const group = (tag: number): number[] => Array.from({ length: n }, () => [tag, 0x3f]).flat();
  const bytes = new Uint8Array([...group(0xfb), ...group(0xfc), 0x12, 0x01, 0x61]);
  expect(decodeWithSdk(readErrorInfo, bytes)).toEqual(decodeWithProtobufEs(ErrorInfoSchema, bytes));
});

test("invalid UTF-8 is rejected, and __proto__ is an ordinary map key", () => {
  expect(() => decodeWithSdk(readErrorInfo, new Uint8Array([0x12, 0x01, 0xff]))).toThrow(TypeError);
  const map: Record<string, string> = {};
  const w = new Writer();
  w.text(10, "__proto__");
  w.text(18, "x");
  const entry = w.finish();
  new Reader(entry).entry(entry.length, map);
  expect(Object.entries(map)).toEqual([["__proto__", "x"]]);
});

test("durations and timestamps convert as in protobuf-es", async () => {
  const time = fc.oneof(fc.integer({ min: -1e15, max: 1e15 }), fc.constantFrom(0, 999, 1000, 1500, -1, -1500, 86_400_000));
  const nanos = fc.integer({ min: -999_999_999, max: 999_999_999 });
  await fc.assert(
    fc.property(time, nanos, (ms, n) => {
      expect(durationOf(ms)).toEqual(plainValue(durationFromMs(ms)));
      expect(timestampOf(ms)).toEqual(plainValue(timestampFromMs(ms)));
      const span = { seconds: BigInt(Math.trunc(ms / 1000)), nanos: n };
      expect(msOf(span)).toBe(durationMs(create(DurationSchema, span)));
    }),
    { numRuns: 10 * numRuns },
  );
  expect(durationOf(1.6)).toEqual({ seconds: 0n, nanos: 2_000_000 }); // rounded to whole milliseconds
});
