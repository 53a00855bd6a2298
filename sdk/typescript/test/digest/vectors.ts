/** Runs the cases of sdk/vectors, which every SDK shares. A scheme selects the members of a JSON document that are hashed. */

import { describe, expect, test } from "vitest";
import * as digest from "../../src/digest/index.js";
import {
  allDigits, bytesOf, digestFile, documentOf, doubleOf, hexOf, keysFile, messagesFile, numbersFile, selectionOf,
} from "./cases.js";

const schema = { schema: "test", version: 1 } as const;

/** Returns the DigestError that `run` throws, and fails if it throws none. */
function digestErrorOf(run: () => unknown): digest.DigestError {
  try {
    run();
  } catch (error) {
    if (error instanceof digest.DigestError) return error;
    throw error;
  }
  throw new Error("expected a DigestError, but the input was accepted");
}

describe("digest.json", () => {
  const kinds = new Set<string>();

  test.each(digestFile.cases)("$name", async (c) => {
    const scheme = digest.createScheme({ ...schema, ...selectionOf(c) });
    const document = documentOf(c);
    expect(c.error === undefined, "a case must have exactly one of canonical and error").toBe(c.canonical !== undefined);
    if (c.error !== undefined) {
      kinds.add(c.error);
      const e = digestErrorOf(() => scheme.canonical(document));
      expect([e.kind, e.pointer]).toEqual([c.error, c.pointer ?? ""]);
      await expect(scheme.json(document)).rejects.toThrow(e.message);
      return;
    }
    const text = scheme.canonical(document);
    expect(text).toBe(c.canonical);
    expect(digest.canonical(text), "the canonical form of the canonical form").toBe(text);
    const d = await scheme.json(document);
    expect([d.scheme, hexOf(d.value)]).toEqual(["jcs-sha256/test.v1", c.sha256]);
  });

  test("UTF-8 bytes give the same result as the string", () => {
    for (const c of digestFile.cases) {
      if (c.input === undefined) continue;
      const bytes = new TextEncoder().encode(c.input);
      const scheme = digest.createScheme({ ...schema, ...selectionOf(c) });
      if (c.error === undefined) expect(scheme.canonical(bytes), c.name).toBe(c.canonical);
      else expect(digestErrorOf(() => scheme.canonical(bytes)).kind, c.name).toBe(c.error);
    }
  });

  test("the vectors cover every error kind", () => {
    expect([...kinds].sort()).toEqual([
      "DEPTH", "DUPLICATE_KEY", "INTEGER", "INTO_ARRAY", "MISSING", "RANGE", "SURROGATE", "SYNTAX", "UTF8",
    ]);
  });

  test.each(digestFile.schemes)("scheme: $name", (c) => {
    const create = (): string => digest.createScheme({ ...selectionOf(c), schema: c.schema, version: c.version }).name;
    if (c.refused === true) expect(create).toThrow(/^digest: new scheme: /);
    else expect(create()).toBe(c.scheme);
  });

  test.each(digestFile.raw)("raw: $name", async (c) => {
    const d = await digest.raw(bytesOf(c.input_base64));
    expect([d.scheme, hexOf(d.value)]).toEqual([c.scheme, c.sha256]);
  });
});

// A double whose canonical form is an integer beyond 2^53-1 has an expected text, but canonical rejects it.
test.each(numbersFile.cases)("numbers.json: $ieee754", (c) => {
  const f = doubleOf(c.ieee754);
  if (c.error === "NOT_FINITE") {
    expect(Number.isFinite(f)).toBe(false);
    expect(c.text).toBeUndefined();
    return;
  }
  expect(String(f)).toBe(c.text);
  for (const written of [f.toExponential(), allDigits(f)]) {
    if (c.error === undefined) expect(digest.canonical(written)).toBe(c.text);
    else expect(digestErrorOf(() => digest.canonical(written)).kind).toBe(c.error);
  }
});

test("keys.json: each list of parts gives the expected, distinct key", () => {
  for (const c of keysFile.cases) expect(digest.key(...c.parts)).toBe(c.key);
  expect(new Set(keysFile.cases.map((c) => c.key)).size).toBe(keysFile.cases.length);
});

describe("messages.json: errors have the same text in every SDK", () => {
  test.each(messagesFile.documents)("$name", (c) => {
    const scheme = digest.createScheme({ ...schema, ...selectionOf(c) });
    expect(digestErrorOf(() => scheme.canonical(documentOf(c))).message).toBe(c.message);
  });

  test.each(messagesFile.schemes)("scheme: $name", (c) => {
    const create = (): unknown => digest.createScheme({ ...selectionOf(c), schema: c.schema, version: c.version });
    expect(create).toThrow(new TypeError(c.message));
  });
});
