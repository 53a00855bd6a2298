/** The first attempt and a replay get the same value, which has the declared type. */

import { expect, expectTypeOf, test, vi } from "vitest";
import { type AsJSON, type Codec, type Grant, type NeedsCodec, retryable, step } from "../../src/index.js";
import { createMemoryServer } from "../../src/testing.js";

/** Returns what the call gives or throws in two attempts. */
async function twice(call: (grant: Grant) => Promise<unknown>): Promise<unknown[]> {
  const [server, outcomes] = [createMemoryServer(), [] as unknown[]];
  for (const error of [retryable("failed"), undefined]) {
    await using client = server.client();
    await client.do({ consumer: "checkout", id: "order" }, async (grant) => {
      outcomes.push(await call(grant).catch((thrown: unknown) => thrown));
      if (error) throw error;
    }).catch(() => undefined);
  }
  return outcomes;
}

test.each([
  [undefined, null],
  [{ at: new Date(0), none: undefined, list: [undefined] }, { at: "1970-01-01T00:00:00.000Z", list: [null] }],
])("both attempts get the JSON form of %o", async (value, json) => {
  expect(await twice((grant) => step(grant, "a", () => value))).toStrictEqual([json, json]);
});

test.each([1n, { cents: NaN }, { items: new Map([[1, 2]]) }, new Set([1]), new Response(), new Uint8Array(1)])("%o leaves its step without a result", async (value) => {
  const run = vi.fn(() => value);
  const missing = { name: "RetryableError", cause: { kind: "NO_RESULT" } };
  expect(await twice((grant) => step(grant, "a", run))).toMatchObject([missing, missing]);
  expect(run).toHaveBeenCalledOnce();
});

test("only the first attempt gets a value that is too large", async () => {
  const large = "x".repeat(2 << 20);
  const outcomes = await twice(async (grant) => (await step(grant, "a", () => large)).length);
  expect(outcomes).toMatchObject([large.length, { cause: { kind: "NO_RESULT" } }]);
});

test("a misspelt option is refused before the step runs", async () => {
  const run = vi.fn();
  const refused = { name: "RetryableError", cause: { kind: "INVALID", field: "held" } };
  expect(await twice((grant) => step(grant, "a", run, { held: true } as object))).toMatchObject([refused, refused]);
  expect(run).not.toHaveBeenCalled();
});

test("a codec keeps the type", async () => {
  const codec: Codec<bigint> = { encode: String, decode: (stored) => BigInt(String(stored)) };
  expect(await twice(async (grant) => (await step(grant, "a", () => BigInt(5), { codec })) + 1n)).toEqual([6n, 6n]);
});

test("the types show what JSON changes", () => {
  expectTypeOf<AsJSON<{ at: Date; tags: string[]; note?: string; pay(): void }>>()
    .toEqualTypeOf<{ at: string; tags: string[]; note?: string | undefined }>();
  expectTypeOf<AsJSON<string | undefined>>().toEqualTypeOf<string | null>();
  expectTypeOf<AsJSON<[bigint, Map<string, number>]>>().toEqualTypeOf<[NeedsCodec, NeedsCodec]>();
});
