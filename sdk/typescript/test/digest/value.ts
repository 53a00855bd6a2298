import { runInNewContext } from "node:vm";
import { describe, expect, test } from "vitest";
import * as digest from "../../src/digest/index.js";
import { fromValue } from "../../src/digest/value.js";
import { hexOf } from "./cases.js";

// `digest.value` and `digest.json` take a schema name and a version, and then the content to hash.

async function hexOfValue(value: unknown): Promise<string> {
  return hexOf((await digest.value("test", 1, value)).value);
}

async function hexOfText(text: string): Promise<string> {
  return hexOf((await digest.json("test", 1, text)).value);
}

class Money {
  readonly #cents = 7;
  toJSON(key: string): unknown {
    return { cents: this.#cents, key };
  }
}

class Secret {
  readonly #pin = 7;
  pin(): number {
    return this.#pin;
  }
}

const cyclicArray: unknown[] = [];
cyclicArray.push(cyclicArray);

describe("a value has the same digest as its canonical JSON text", () => {
  test.each<{ name: string; value: unknown; text: string }>([
    { name: "an object", value: { z: 1, a: [true, null, "<b>"] }, text: `{"a":[true,null,"<b>"],"z":1}` },
    { name: "-0", value: [-0], text: "[0]" },
    { name: "doubles", value: [1.5, 1e21, 5e-324], text: "[1.5,1e+21,5e-324]" },
    { name: "the largest integers", value: [2 ** 53 - 1, -(2 ** 53 - 1)], text: "[9007199254740991,-9007199254740991]" },
    { name: "bigints", value: { n: 7n, m: -(2n ** 53n - 1n) }, text: `{"m":-9007199254740991,"n":7}` },
    { name: "null", value: null, text: "null" },
    { name: "U+FFFD itself", value: "\ufffd", text: `"\ufffd"` },
    { name: "a pair of surrogates", value: { "\u{1f600}": "\u{1f600}" }, text: `{"\u{1f600}":"\u{1f600}"}` },
    { name: "a date", value: { at: new Date(0) }, text: `{"at":"1970-01-01T00:00:00.000Z"}` },
    { name: "toJSON receives the member name", value: [{ m: new Money() }], text: `[{"m":{"cents":7,"key":"m"}}]` },
    { name: "toJSON on the root value", value: new Money(), text: `{"cents":7,"key":""}` },
    { name: "no prototype", value: Object.assign(Object.create(null), { a: 1 }), text: `{"a":1}` },
    { name: "an object from another realm", value: runInNewContext("({ a: [1] })"), text: `{"a":[1]}` },
    { name: "__proto__ as a name", value: JSON.parse(`{"__proto__":{"a":1}}`), text: `{"__proto__":{"a":1}}` },
  ])("$name", async ({ value, text }) => {
    expect(await hexOfValue(value)).toBe(await hexOfText(text));
    expect(digest.canonical(text)).toBe(text);
  });
});

describe("a value that JSON.stringify would change or omit is rejected, with its pointer", () => {
  test.each<{ name: string; value: unknown; kind: digest.DigestErrorKind; pointer: string }>([
    { name: "undefined", value: undefined, kind: "UNENCODABLE", pointer: "" },
    { name: "an undefined member", value: { a: { b: undefined } }, kind: "UNENCODABLE", pointer: "/a/b" },
    { name: "a sparse array", value: [1, , 2], kind: "UNENCODABLE", pointer: "/1" },
    { name: "a function", value: [() => 1], kind: "UNENCODABLE", pointer: "/0" },
    { name: "a symbol", value: { s: Symbol("s") }, kind: "UNENCODABLE", pointer: "/s" },
    { name: "NaN", value: { "a/b": [Number.NaN] }, kind: "UNENCODABLE", pointer: "/a~1b/0" },
    { name: "infinity", value: Number.NEGATIVE_INFINITY, kind: "UNENCODABLE", pointer: "" },
    { name: "an invalid date", value: [new Date(Number.NaN)], kind: "UNENCODABLE", pointer: "/0" },
    { name: "bytes", value: new Uint8Array(2), kind: "UNENCODABLE", pointer: "" },
    { name: "nested bytes", value: { b: Buffer.from("x") }, kind: "UNENCODABLE", pointer: "/b" },
    { name: "a buffer", value: new ArrayBuffer(2), kind: "UNENCODABLE", pointer: "" },
    { name: "a Map", value: { m: new Map([["a", 1]]) }, kind: "UNENCODABLE", pointer: "/m" },
    { name: "a Set", value: new Set([1]), kind: "UNENCODABLE", pointer: "" },
    { name: "an instance", value: new Secret(), kind: "UNENCODABLE", pointer: "" },
    { name: "toJSON that returns undefined", value: [{ toJSON: () => undefined }], kind: "UNENCODABLE", pointer: "/0" },
    { name: "a cycle", value: cyclicArray, kind: "DEPTH", pointer: "/0".repeat(digest.depthMax) },
    { name: "2^53", value: { id: 2 ** 53 }, kind: "INTEGER", pointer: "/id" },
    { name: "a large double", value: [1e20], kind: "INTEGER", pointer: "/0" },
    { name: "a large bigint", value: [2n ** 53n], kind: "INTEGER", pointer: "/0" },
    { name: "a large negative bigint", value: -(2n ** 53n), kind: "INTEGER", pointer: "" },
    { name: "an unpaired surrogate", value: { a: ["x\ud800"] }, kind: "SURROGATE", pointer: "/a/0" },
    { name: "an unpaired surrogate in a member name", value: { a: { "\udc00": 1 } }, kind: "SURROGATE", pointer: "/a" },
  ])("$name", async ({ value, kind, pointer }) => {
    const refused = await digest.value("test", 1, value).catch((error: unknown) => error);
    expect(refused).toBeInstanceOf(digest.DigestError);
    expect(refused).toMatchObject({ kind, pointer, offset: undefined });
  });

  test("an error thrown by toJSON becomes the cause", async () => {
    const cause = new Error("no rate");
    const value = { toJSON: () => { throw cause; } };
    await expect(digest.value("test", 1, [value])).rejects.toMatchObject({
      kind: "UNENCODABLE",
      cause,
      message: `digest: cannot be encoded as JSON at "/0": no rate`,
    });
  });

  test("an excluded member may be an unsafe integer, but not undefined", async () => {
    const scheme = digest.createScheme({ schema: "test", version: 1, exclude: ["/trace"] });
    const d = await scheme.value({ a: 1, trace: 2n ** 64n });
    expect(hexOf(d.value)).toBe(await hexOfText(`{"a":1}`));
    await expect(scheme.value({ a: 1, trace: undefined })).rejects.toThrow(digest.DigestError);
  });
});

describe("an unpaired surrogate is rejected", () => {
  test("in raw content", async () => {
    await expect(digest.raw("a\ud800")).rejects.toMatchObject({ kind: "SURROGATE", pointer: "" });
    expect(await digest.raw("é")).toEqual(await digest.raw(new TextEncoder().encode("é")));
  });

  test("in a JSON document", () => {
    expect(() => digest.canonical(`{"é":"x\ud800"}`)).toThrow(`digest: unpaired surrogate at "/é", byte 8`);
  });

  test("in a key part", () => {
    expect(() => digest.key("a", "\udc00")).toThrow(`digest: unpaired surrogate at "/1"`);
  });

  test("in a scheme's pointer", () => {
    const create = (): unknown => digest.createScheme({ schema: "s", version: 1, include: ["/\ud800"] });
    expect(create).toThrow("must start with / and be UTF-8");
  });
});

describe("error messages do not leak the document's values", () => {
  const documents = [`{"pin":"canary\\ud800"}`, `{"pin":1234567890123456789.0}`, `{"pin":"canary",}`, `{"pin":canary}`];
  test.each(documents)("%s", async (document) => {
    await expect(digest.json("order", 1, document)).rejects.toThrow(/^(?!.*(canary|123))/s);
  });
});

// A scheme defines which members are hashed. A set hashes with several schemes, so that a consumer can migrate between them.
describe("a set of schemes", () => {
  const older = digest.createScheme({ schema: "test", version: 1 });
  const newer = digest.createScheme({ schema: "test", version: 2, exclude: ["/sent"] });
  const both = digest.createSet(older, newer);

  test("returns one digest per scheme, in order", async () => {
    const first = await both.json(`{"a":1,"sent":1}`);
    const again = await both.value({ a: 1, sent: 2 });
    expect(first.map((d) => d.scheme)).toEqual([older.name, newer.name]);
    expect(first[0]).not.toEqual(again[0]);
    expect(first[1]).toEqual(again[1]);
  });

  test("fails if one scheme rejects the document, and names that scheme", async () => {
    const document = `{"a":1,"sent":1e400}`;
    expect((await newer.json(document)).scheme).toBe(newer.name);
    await expect(digest.createSet(newer, older).json(document)).rejects.toMatchObject({
      kind: "RANGE",
      pointer: "/sent",
      scheme: older.name,
      message: `scheme jcs-sha256/test.v1: digest: number out of range for a double at "/sent"`,
    });
    await expect(both.json("[")).rejects.toMatchObject({ kind: "SYNTAX", scheme: undefined });
  });

  test("requires 1-8 distinct schemes from createScheme", () => {
    expect(() => digest.createSet()).toThrow("1-8 schemes");
    const nine = Array.from({ length: 9 }, (_, i) => digest.createScheme({ schema: "s", version: i + 1 }));
    expect(() => digest.createSet(...nine)).toThrow("1-8 schemes");
    expect(() => digest.createSet(...nine.slice(1))).not.toThrow();
    expect(() => digest.createSet(older, older)).toThrow("scheme jcs-sha256/test.v1 appears twice");
    expect(() => digest.createSet({ ...older })).toThrow("must come from createScheme");
  });
});

// Plain JavaScript callers can pass these, as can frameworks that type a parsed body as any.
describe("arguments are type-checked at run time", () => {
  const text = "digest: raw: content must be a Uint8Array or a string";
  test.each<{ name: string; content: unknown }>([
    { name: "a parsed body", content: { order: 7 } },
    { name: "undefined", content: undefined },
    { name: "null", content: null },
    { name: "a number, which Uint8Array would read as a length", content: 3 },
    { name: "an array of numbers", content: [1, 2] },
    { name: "a Uint16Array", content: Uint16Array.of(257) },
    { name: "a view", content: new DataView(new ArrayBuffer(1)) },
    { name: "a buffer", content: new ArrayBuffer(1) },
  ])("raw rejects $name", async ({ content }) => {
    await expect(digest.raw(content as Uint8Array)).rejects.toThrow(new TypeError(text));
  });

  test("raw accepts a Buffer and a Uint8Array from another realm", async () => {
    const want = await digest.raw("a");
    for (const bytes of [Buffer.from("a"), runInNewContext("Uint8Array.of(97)") as Uint8Array]) expect(await digest.raw(bytes)).toEqual(want);
  });

  test.each([undefined, null, 7, {}])("key rejects the part %s", (part) => {
    expect(() => digest.key("order", part as string)).toThrow(new TypeError("digest: key: part 1 must be a string"));
  });
});

test.each([1.5, Number.NaN, 2 ** 31, Number.POSITIVE_INFINITY])("createScheme rejects version %s", (version) => {
  expect(() => digest.createScheme({ schema: "s", version })).toThrow("version must be at least 1");
});

test("fromValue converts a frozen value without modifying it", () => {
  const value = Object.freeze({ b: Object.freeze([1]), a: 2 });
  expect(fromValue(value)).toEqual(new Map<string, unknown>([["b", [{ number: "1" }]], ["a", { number: "2" }]]));
});
