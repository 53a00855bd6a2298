/** Tests how the PostgreSQL inbox validates events, compares digests and reads its rows. */

import { describe, expect, test } from "vitest";
import { WarifuError } from "../../src/api/error.js";
import type { Completion, Digest, WarifuEvent } from "../../src/api/event.js";
import { digestsMatch, encodeDigests, encodeMap, keyHash } from "../../src/pg/columns.js";
import { checkCompletion, checkEvent, isTooOld } from "../../src/pg/validate.js";
import { replay } from "../../src/pg/record.js";
import { utf8 } from "../../src/encoding/text.js";

const long = (n: number): string => "x".repeat(n);

/** Builds digests from alternating scheme names and values. */
function digests(...pairs: readonly string[]): readonly Digest[] {
  return pairs.flatMap((scheme, i) => (i % 2 === 0 ? [{ scheme, value: utf8(pairs[i + 1] ?? "") }] : []));
}

/** Returns the field of the INVALID error that `check` throws, or undefined if it passes. */
function invalidField(check: () => void): string | undefined {
  try {
    check();
  } catch (error) {
    if (error instanceof WarifuError && error.kind === "INVALID" && error.notApplied) return error.field;
    throw error;
  }
  return undefined;
}

describe("digestsMatch follows the server's rule", () => {
  test.each<[string, readonly Digest[], readonly Digest[], boolean]>([
    ["neither side has digests", [], [], true],
    ["same", digests("a", "1"), digests("a", "1"), true],
    ["different", digests("a", "1"), digests("a", "2"), false],
    ["only the record has digests", digests("a", "1"), [], false],
    ["only the delivery has digests", [], digests("a", "1"), false],
    ["none in common", digests("a", "1"), digests("b", "1"), false],
    ["one in common", digests("a", "1", "b", "2"), digests("b", "2", "c", "3"), true],
    ["one agrees, one differs", digests("a", "1", "b", "2"), digests("a", "1", "b", "3"), false],
    ["scheme names are case-sensitive", digests("A", "1"), digests("a", "1"), false],
    ["a scheme named __proto__", digests("__proto__", "1"), digests("__proto__", "1"), true],
    ["a scheme named constructor is not found on the prototype", digests("a", "1"), digests("a", "1", "constructor", "2"), true],
    ["special characters", digests('<&>"', "\0\x7f"), digests('<&>"', "\0\x7f"), true],
  ])("%s", (_, stored, delivered, want) => {
    expect(digestsMatch(encodeDigests(stored), delivered)).toBe(want);
  });

  test.each(["", "[]", "{", '{"a":1}', "null", '"a"'])("throws on the malformed stored digests %j", (text) => {
    expect(() => digestsMatch(text, [])).toThrow();
  });
});

const nine = digests(..."123456789".split("").flatMap((s) => [s, "1"]));

// The first column is the invalid field, or undefined for a valid event. The first two rows are at the limits.
test.each<[string | undefined, WarifuEvent]>([
  [undefined, { consumer: long(128), id: long(512), digests: nine.slice(0, 8) }],
  [undefined, { consumer: "a", id: "ü".repeat(256), digests: digests("\u{1f600}".repeat(64), long(64)) }],
  ["consumer", { consumer: "", id: "a" }],
  ["consumer", { consumer: long(129), id: "a" }],
  ["consumer", { consumer: "a b", id: "a" }],
  ["consumer", { consumer: "a\n", id: "a" }],
  ["event_id", { consumer: "a", id: "" }],
  ["event_id", { consumer: "a", id: long(513) }],
  ["event_id", { consumer: "a", id: "ü".repeat(257) }],
  ["event_id", { consumer: "a", id: "\ud800" }],
  ["event_id", { consumer: "a", id: "a\0" }],
  ["event_time", { consumer: "a", id: "a", time: new Date(NaN) }],
  ["digests", { consumer: "a", id: "a", digests: nine }],
  ["digests", { consumer: "a", id: "a", digests: digests("a", "1", "a", "1") }],
  ["digests.scheme", { consumer: "a", id: "a", digests: digests("", "1") }],
  ["digests.scheme", { consumer: "a", id: "a", digests: digests(long(65), "1") }],
  ["digests.scheme", { consumer: "a", id: "a", digests: digests("\udc00", "1") }],
  ["digests.value", { consumer: "a", id: "a", digests: digests("a", "") }],
  ["digests.value", { consumer: "a", id: "a", digests: digests("a", long(65)) }],
])("checkEvent reports the invalid field: %s", (field, event) => {
  expect(invalidField(() => checkEvent(event))).toBe(field);
});

const metadata = (n: number): Record<string, string> => Object.fromEntries(Array.from({ length: n }, (_, i) => [String(i), ""]));

// The limits are 255 characters of content type, and 16 entries and 4096 bytes of metadata. "ü" takes two bytes.
test.each<[string | undefined, Completion]>([
  [undefined, {}],
  [undefined, { outcome: "REJECTED", contentType: "ü".repeat(255), metadata: metadata(16) }],
  [undefined, { metadata: { ü: "x".repeat(4094) } }],
  ["content_type", { contentType: long(256) }],
  ["content_type", { contentType: "\ud800" }],
  ["metadata", { metadata: metadata(17) }],
  ["metadata", { metadata: { ü: "x".repeat(4095) } }],
  ["metadata", { metadata: { a: "\ud800" } }],
  ["result", { body: "\ud800" }],
  // Plain JavaScript can return these.
  ["result", JSON.parse('{"body":{"order":7}}') as Completion],
  ["result", JSON.parse('{"body":7}') as Completion],
  ["result", JSON.parse('{"body":[1]}') as Completion],
  ["completion", JSON.parse('{"body":"a","receipt":7}') as Completion],
  ["completion", JSON.parse("[]") as Completion],
  ["completion", JSON.parse("false") as Completion],
  ["completion", new Response() as never],
  ["metadata", { metadata: new Map([["a", "b"]]) as never }],
  ["metadata", JSON.parse('{"metadata":{"a":7}}') as Completion],
  ["completion", new Map([["receipt", 7]]) as never],
  [undefined, { body: "a", omitted: "NONE", completedAt: undefined } as Completion], // another event's stored result
  [undefined, JSON.parse('{"body":null}') as Completion],
  [undefined, { body: Buffer.from("a") }],
])("checkCompletion reports the invalid field: %s", (field, completion) => {
  expect(invalidField(() => checkCompletion(completion))).toBe(field);
});

test("the limits on an event's time are exact to the millisecond, with five minutes for skew", () => {
  const now = Date.UTC(2026, 4, 1, 12);
  const [minute, hour] = [60_000, 3_600_000];
  // The retention is one hour, so an event is too old from 60 - 5 = 55 minutes.
  const isTooOldAt = (ms: number): boolean => isTooOld(new Date(now + ms), now, hour);
  expect(isTooOld(undefined, now, hour)).toBe(false);
  expect([isTooOldAt(0), isTooOldAt(5 * minute), isTooOldAt(-55 * minute + 1)]).toEqual([false, false, false]);
  expect([isTooOldAt(-55 * minute), isTooOldAt(-2 * hour)]).toEqual([true, true]);
  expect(invalidField(() => isTooOldAt(5 * minute + 1))).toBe("event_time");
});

test("key hashes and encoded maps match the Go SDK's bytes", () => {
  expect(keyHash("t", { consumer: "stock", id: "E42" })).toBe("f9c375e297c8290c842c73368191096f7dc730ca2fd7eed6734d3659c11f24e5");
  expect(encodeMap([["\uffff", "1"], ["\u{1f600}", "2"], ["10", "<&>"], ["9", "\u2028\t\u0001"]])).toBe(
    '{"10":"\\u003c\\u0026\\u003e","9":"\\u2028\\t\\u0001","\uffff":"1","\u{1f600}":"2"}',
  );
});

describe("replay of a stored row", () => {
  // The outcome is 0 for an unfinished record, 1 for success and 2 for a rejection.
  const row = { digests: "{}", outcome: "1", omitted: "0", content_type: "", metadata: "", body: null, recorded_ms: "0" };
  const event: WarifuEvent = { consumer: "c", id: "e" };

  test.each<[string, Record<string, unknown>]>([
    ["digests", { digests: "x" }],
    ["digests", { digests: null }],
    ["metadata", { metadata: "x" }],
    ["outcome", { outcome: "3" }],
    ["outcome", { outcome: undefined }],
    ["omission", { omitted: "7" }],
    ["body", { body: "\\x00" }],
    ["not a valid time", { recorded_ms: "x" }],
  ])("throws on a corrupt row: %s", (message, change) => {
    expect(replay(row, event).decision).toBe("DUPLICATE");
    expect(() => replay({ ...row, ...change }, event)).toThrow(message);
  });

  test("a row without an outcome is IN_DOUBT, and a MISMATCH does not reveal the stored result", () => {
    expect(replay({ ...row, outcome: "0" }, event)).toEqual({ decision: "IN_DOUBT", accepted: false, local: false, expiresAt: undefined, retryAfterMs: 0 });
    const other = replay({ ...row, digests: '{"a":"00"}', body: utf8("secret") }, { ...event, digests: digests("a", "1") });
    expect(other).toEqual({ decision: "MISMATCH", accepted: false, local: false, expiresAt: undefined });
  });
});
