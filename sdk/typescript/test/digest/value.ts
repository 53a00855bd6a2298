import { runInNewContext } from "node:vm";
import { describe, expect, test } from "vitest";
import * as digest from "../../src/digest/index.js";
import { fromValue } from "../../src/digest/value.js";
import { hexOf } from "./cases.js";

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

const circle: unknown[] = [];
circle.push(circle);

describe("a value is its document", () => {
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
    { name: "toJSON is told its name", value: [{ m: new Money() }], text: `[{"m":{"cents":7,"key":"m"}}]` },
    { name: "toJSON of the whole", value: new Money(), text: `{"cents":7,"key":""}` },
    { name: "no prototype", value: Object.assign(Object.create(null), { a: 1 }), text: `{"a":1}` },
    { name: "of another realm", value: runInNewContext("({ a: [1] })"), text: `{"a":[1]}` },
    { name: "__proto__ as a name", value: JSON.parse(`{"__proto__":{"a":1}}`), text: `{"__proto__":{"a":1}}` },
  ])("$name", async ({ value, text }) => {
    expect(await hexOfValue(value)).toBe(await hexOfText(text));
    expect(digest.canonical(text)).toBe(text);
  });
});

describe("what JSON.stringify would change or leave out is refused", () => {
  test.each<{ name: string; value: unknown; kind: digest.DigestErrorKind; pointer: string }>([
    { name: "undefined", value: undefined, kind: "UNENCODABLE", pointer: "" },
    { name: "an undefined member", value: { a: { b: undefined } }, kind: "UNENCODABLE", pointer: "/a/b" },
    { name: "a hole", value: [1, , 2], kind: "UNENCODABLE", pointer: "/1" },
    { name: "a function", value: [() => 1], kind: "UNENCODABLE", pointer: "/0" },
    { name: "a symbol", value: { s: Symbol("s") }, kind: "UNENCODABLE", pointer: "/s" },
    { name: "NaN", value: { "a/b": [Number.NaN] }, kind: "UNENCODABLE", pointer: "/a~1b/0" },
    { name: "infinity", value: Number.NEGATIVE_INFINITY, kind: "UNENCODABLE", pointer: "" },
    { name: "an invalid date", value: [new Date(Number.NaN)], kind: "UNENCODABLE", pointer: "/0" },
    { name: "bytes", value: new Uint8Array(2), kind: "UNENCODABLE", pointer: "" },
    { name: "bytes within", value: { b: Buffer.from("x") }, kind: "UNENCODABLE", pointer: "/b" },
    { name: "a buffer", value: new ArrayBuffer(2), kind: "UNENCODABLE", pointer: "" },
    { name: "a Map", value: { m: new Map([["a", 1]]) }, kind: "UNENCODABLE", pointer: "/m" },
    { name: "a Set", value: new Set([1]), kind: "UNENCODABLE", pointer: "" },
    { name: "an instance", value: new Secret(), kind: "UNENCODABLE", pointer: "" },
    { name: "toJSON that says nothing", value: [{ toJSON: () => undefined }], kind: "UNENCODABLE", pointer: "/0" },
    { name: "a circle", value: circle, kind: "DEPTH", pointer: "/0".repeat(digest.depthMax) },
    { name: "2^53", value: { id: 2 ** 53 }, kind: "INTEGER", pointer: "/id" },
    { name: "a large double", value: [1e20], kind: "INTEGER", pointer: "/0" },
    { name: "a large bigint", value: [2n ** 53n], kind: "INTEGER", pointer: "/0" },
    { name: "a small bigint", value: -(2n ** 53n), kind: "INTEGER", pointer: "" },
    { name: "half a pair", value: { a: ["x\ud800"] }, kind: "SURROGATE", pointer: "/a/0" },
    { name: "half a pair in a name", value: { a: { "\udc00": 1 } }, kind: "SURROGATE", pointer: "/a" },
  ])("$name", async ({ value, kind, pointer }) => {
    const refused = await digest.value("test", 1, value).catch((error: unknown) => error);
    expect(refused).toBeInstanceOf(digest.DigestError);
    expect(refused).toMatchObject({ kind, pointer, offset: undefined });
  });

  test("what toJSON throws is the cause", async () => {
    const cause = new Error("no rate");
    const value = { toJSON: () => { throw cause; } };
    await expect(digest.value("test", 1, [value])).rejects.toMatchObject({
      kind: "UNENCODABLE",
      cause,
      message: `digest: cannot be encoded as JSON at "/0": no rate`,
    });
  });

  test("what is excluded may be any number, and nothing else", async () => {
    const scheme = digest.createScheme({ schema: "test", version: 1, exclude: ["/trace"] });
    const d = await scheme.value({ a: 1, trace: 2n ** 64n });
    expect(hexOf(d.value)).toBe(await hexOfText(`{"a":1}`));
    await expect(scheme.value({ a: 1, trace: undefined })).rejects.toThrow(digest.DigestError);
  });
});

describe("texts with half a surrogate pair have no digest", () => {
  test("raw", async () => {
    await expect(digest.raw("a\ud800")).rejects.toMatchObject({ kind: "SURROGATE", pointer: "" });
    expect(await digest.raw("é")).toEqual(await digest.raw(new TextEncoder().encode("é")));
  });

  test("a document", () => {
    expect(() => digest.canonical(`{"é":"x\ud800"}`)).toThrow(`digest: unpaired surrogate at "/é", byte 8`);
  });

  test("a key", () => {
    expect(() => digest.key("a", "\udc00")).toThrow(`digest: unpaired surrogate at "/1"`);
  });

  test("a pointer", () => {
    const create = (): unknown => digest.createScheme({ schema: "s", version: 1, include: ["/\ud800"] });
    expect(create).toThrow("must start with / and be UTF-8");
  });
});

describe("errors hold no content", () => {
  const documents = [`{"pin":"canary\\ud800"}`, `{"pin":1234567890123456789.0}`, `{"pin":"canary",}`, `{"pin":canary}`];
  test.each(documents)("%s", async (document) => {
    await expect(digest.json("order", 1, document)).rejects.toThrow(/^(?!.*(canary|123))/s);
  });
});

describe("a set", () => {
  const older = digest.createScheme({ schema: "test", version: 1 });
  const newer = digest.createScheme({ schema: "test", version: 2, exclude: ["/sent"] });
  const both = digest.createSet(older, newer);

  test("has the digest of each scheme, in their order", async () => {
    const first = await both.json(`{"a":1,"sent":1}`);
    const again = await both.value({ a: 1, sent: 2 });
    expect(first.map((d) => d.scheme)).toEqual([older.name, newer.name]);
    expect(first[0]).not.toEqual(again[0]);
    expect(first[1]).toEqual(again[1]);
  });

  test("has none when one refuses, and says which", async () => {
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

  test("is of 1-8 schemes, no name twice, and of this module's", () => {
    expect(() => digest.createSet()).toThrow("1-8 schemes");
    const nine = Array.from({ length: 9 }, (_, i) => digest.createScheme({ schema: "s", version: i + 1 }));
    expect(() => digest.createSet(...nine)).toThrow("1-8 schemes");
    expect(() => digest.createSet(...nine.slice(1))).not.toThrow();
    expect(() => digest.createSet(older, older)).toThrow("scheme jcs-sha256/test.v1 appears twice");
    expect(() => digest.createSet({ ...older })).toThrow("must come from createScheme");
  });
});

// What JavaScript's callers give, and where a framework types what it parsed as any.
describe("what is no content has no digest, and what is no part makes no key", () => {
  const text = "digest: raw: content must be a Uint8Array or a string";
  test.each<{ name: string; content: unknown }>([
    { name: "a parsed body", content: { order: 7 } },
    { name: "undefined", content: undefined },
    { name: "null", content: null },
    { name: "a number, which would be so many zeros", content: 3 },
    { name: "an array of numbers", content: [1, 2] },
    { name: "larger elements", content: Uint16Array.of(257) },
    { name: "a view", content: new DataView(new ArrayBuffer(1)) },
    { name: "a buffer", content: new ArrayBuffer(1) },
  ])("raw of $name", async ({ content }) => {
    await expect(digest.raw(content as Uint8Array)).rejects.toThrow(new TypeError(text)); // whatever the types say
  });

  test("raw of bytes, of whichever realm and class", async () => {
    const want = await digest.raw("a");
    for (const bytes of [Buffer.from("a"), runInNewContext("Uint8Array.of(97)") as Uint8Array]) expect(await digest.raw(bytes)).toEqual(want);
  });

  test.each([undefined, null, 7, {}])("a key of %s", (part) => {
    expect(() => digest.key("order", part as string)).toThrow(new TypeError("digest: key: part 1 must be a string")); // whatever the types say
  });
});

test.each([1.5, Number.NaN, 2 ** 31, Number.POSITIVE_INFINITY])("version %s is refused", (version) => {
  expect(() => digest.createScheme({ schema: "s", version })).toThrow("version must be at least 1");
});

test("a value is read only, never changed", () => {
  const value = Object.freeze({ b: Object.freeze([1]), a: 2 });
  expect(fromValue(value)).toEqual(new Map<string, unknown>([["b", [{ number: "1" }]], ["a", { number: "2" }]]));
});
