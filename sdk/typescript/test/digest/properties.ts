import process from "node:process";
import { expect, test } from "vitest";
import * as digest from "../../src/digest/index.js";
import fc from "../fast-check.js";
import { soak } from "../soak.js";
import { document } from "./documents.js";

/** Reverses the order of object members at every level. */
function reverseMembers(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(reverseMembers);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).reverse().map(([name, member]) => [name, reverseMembers(member)]));
}

/** Reports whether a value contains an unsafe integer, which the digest rejects. */
function hasUnsafeInteger(value: unknown): boolean {
  if (typeof value === "number") return Math.abs(value) > Number.MAX_SAFE_INTEGER && Math.abs(value) < 1e21;
  return typeof value === "object" && value !== null && Object.values(value).some(hasUnsafeInteger);
}

test("the canonical form preserves the value, is idempotent and ignores member order", async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ stringUnit: "binary" }).filter((v) => !hasUnsafeInteger(v)), (value) => {
      const text = digest.canonical(JSON.stringify(value));
      // -0 is 0, in JSON.stringify too.
      expect(JSON.parse(text)).toEqual(JSON.parse(JSON.stringify(value)));
      expect(digest.canonical(text)).toBe(text);
      expect(digest.canonical(JSON.stringify(reverseMembers(value), null, 2))).toBe(text);
    }),
    { numRuns: soak(80, 3000) },
  );
});

test("random bytes either throw DigestError or canonicalize to the value that JSON.parse reads", async () => {
  const numRuns = soak(250, 10_000);
  let accepted = 0;
  await fc.assert(
    fc.property(document, (bytes) => {
      let text: string;
      try {
        text = digest.canonical(bytes);
      } catch (error) {
        expect(error).toBeInstanceOf(digest.DigestError);
        return;
      }
      accepted++;
      const parsed: unknown = JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes));
      expect(JSON.stringify(JSON.parse(text))).toBe(JSON.stringify(JSON.parse(digest.canonical(JSON.stringify(parsed)))));
    }),
    { numRuns },
  );
  // Enough documents must be accepted, or the comparison above proves little.
  expect(accepted).toBeGreaterThan(numRuns / 10);
});

test("a value has the same digest as its JSON text", async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ stringUnit: "binary" }).filter((v) => !hasUnsafeInteger(v)), async (value) => {
      expect(await digest.value("t", 1, value)).toEqual(await digest.json("t", 1, JSON.stringify(value)));
    }),
    { numRuns: soak(40, 1000) },
  );
});

test.each([
  { name: "arrays", open: "[", close: "]" },
  { name: "objects", open: `{"a":`, close: "}" },
])("$name may nest 128 deep, and deeper nesting is rejected without a stack overflow", ({ open, close }) => {
  const nested = (n: number): string => `${open.repeat(n - 1)}[]${close.repeat(n - 1)}`;
  expect(digest.canonical(nested(digest.depthMax))).toBe(nested(digest.depthMax));
  for (const n of [digest.depthMax + 1, 100_000]) {
    expect(() => digest.canonical(nested(n))).toThrow("nesting too deep");
  }
});

function cpuMs(text: string, times: number): number {
  const bytes = new TextEncoder().encode(text);
  const start = process.cpuUsage(); // CPU time, because other tests run at the same time
  for (let i = 0; i < times; i++) digest.canonical(bytes);
  const { user, system } = process.cpuUsage(start);
  return (user + system) / 1000;
}

// A quadratic algorithm needs 100 times as long for one document as for 100 that are a hundredth of its size.
test.each([
  { name: "digits", document: (kB: number) => `[${"1,".repeat(kB * 500)}1]` },
  { name: "one string of escapes", document: (kB: number) => `"${"\\u00e9".repeat(kB * 167)}"` },
  { name: "one string of pairs", document: (kB: number) => `"${"\u{1f600}".repeat(kB * 250)}"` },
  { name: "names", document: (kB: number) => `{${Array.from({ length: kB * 67 }, (_, i) => `"name-${String(i)}":1`).join(",")}}` },
  { name: "white space", document: (kB: number) => `${" ".repeat(kB * 1000)}1` },
  { name: "one number", document: (kB: number) => `1.${"0123456789".repeat(kB * 100)}` },
])("the time for $name is linear in the document's size", ({ document }) => {
  const garbageCollectionMs = 250;
  expect(cpuMs(document(300), 1)).toBeLessThan(10 * cpuMs(document(3), 100) + garbageCollectionMs);
});
