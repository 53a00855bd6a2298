import { create } from "@bufbuild/protobuf";
import { DurationSchema, TimestampSchema } from "@bufbuild/protobuf/wkt";
import { describe, expect, test } from "vitest";
import { hexdump, formatBytes, decodeUtf8 } from "../src/format/numbers-and-bytes";
import { depthMax, parseJson, type Json } from "../src/format/json-parser";
import { formatAge, formatDuration, formatTimestamp, formatRelative, parseSeconds, formatMillis } from "../src/format/time";
import { splitInvisible, escapeInvisible } from "../src/format/invisible-characters";

const at = (ms: number): ReturnType<typeof create<typeof TimestampSchema>> =>
  create(TimestampSchema, { seconds: BigInt(Math.floor(ms / 1000)), nanos: (((ms % 1000) + 1000) % 1000) * 1e6 });

test.each([
  [0, "0 ms"],
  [999, "999 ms"],
  [1500, "1.5 s"],
  [60_000, "1 min"],
  [61_000, "1 min 1 s"],
  [3_600_000, "1 h"],
  [3_605_000, "1 h"],
  [90_061_000, "1 d 1 h"],
  [-5000, "-5 s"],
])("formatMillis(%d) is %s", (ms, want) => {
  expect(formatMillis(ms)).toBe(want);
});

test("an age has one unit and is never in the future", () => {
  const minute = 60_000;
  expect([-5000, 59_999, 61 * minute, 2900 * minute].map(formatAge)).toEqual(["just now", "59 s ago", "1 h ago", "2 d ago"]);
  expect([-61 * minute, 999, 1000].map(formatAge)).toEqual(["just now", "just now", "1 s ago"]);
});

test("timestamps, relative times and durations are formatted for display", () => {
  expect(formatTimestamp(at(1_772_366_400_007), "UTC")).toBe("2026-03-01 12:00:00.007 UTC");
  expect(formatTimestamp(undefined, "UTC")).toBe("–");
  expect(formatRelative(at(1000), 4000)).toBe("3 s ago");
  expect(formatRelative(at(4000), 1000)).toBe("in 3 s");
  expect(formatDuration(create(DurationSchema, { seconds: 7200n }))).toBe("2 h");
});

test.each([
  ["30s", 30],
  ["5m", 300],
  [" 2h ", 7200],
  ["7d", 604_800],
  ["", undefined],
  ["7", undefined],
  ["1.5h", undefined],
  ["-1h", undefined],
  ["1hour", 3600],
  ["90 minutes", 5400],
  ["2 Weeks", 1_209_600],
  ["1d12h", 129_600],
  ["1 h 30 min", 5400],
  ["30m1h", undefined],
  ["1h1h", undefined],
  ["1h30", undefined],
  ["1 5m", undefined],
  ["1M", undefined],
  ["1 month", undefined],
  ["500ms", undefined],
  ["1constructor", undefined],
])("parseSeconds(%j) is %s", (text, want) => {
  expect(parseSeconds(text)).toBe(want);
});

test.each([
  ["order-17", "order-17"],
  ["<img src=x onerror=alert(1)>", "<img src=x onerror=alert(1)>"],
  ["a\u202eb", "a⟨U+202E⟩b"],
  ["a\u200bb", "a⟨U+200B⟩b"],
  ["line\nbreak", "line⟨U+000A⟩break"],
  ["no\u00a0break", "no⟨U+00A0⟩break"],
  ["e\u0301", "e\u0301"],
  ["é", "é"],
  ["\ufeffx", "⟨U+FEFF⟩x"],
  ["\u{e0041}", "⟨U+E0041⟩"],
  ["a\u{e0100}\u180b", "a⟨U+E0100⟩⟨U+180B⟩"],
  ["half \ud800", "half ⟨U+D800⟩"],
  ["注文", "注文"],
])("escapeInvisible(%j) is %s", (text, want) => {
  expect(escapeInvisible(text)).toBe(want);
});

test("splitInvisible leaves allowed characters unescaped", () => {
  expect(splitInvisible("a\nb", "\n")).toEqual([{ text: "a\nb", hidden: false }]);
});

test("byte sizes use decimal units", () => {
  expect([0, 999, 1000, 1_234_567, 5_000_000_000].map(formatBytes)).toEqual(["0 B", "999 B", "1 kB", "1.23 MB", "5 GB"]);
});

test("hexdump formats and truncates bytes, and decodeUtf8 rejects invalid UTF-8", () => {
  expect(hexdump(new TextEncoder().encode("hello, world! 0123\n"))).toBe(
    "000000  68 65 6c 6c 6f 2c 20 77 6f 72 6c 64 21 20 30 31  hello, world! 01\n" +
      "000010  32 33 0a                                         23.",
  );
  expect(hexdump(new Uint8Array(20), 16)).toContain("… 4 bytes more");
  expect(decodeUtf8(new Uint8Array([0xff]))).toBeUndefined();
  expect(decodeUtf8(new Uint8Array([0xc3, 0xa9]))).toBe("é");
});

/** Converts the tree to plain values. Objects become lists of entries, and numbers stay strings. */
function plain(json: Json): unknown {
  switch (json.kind) {
    case "object":
      return json.entries.map(([name, value]) => [name, plain(value)]);
    case "array":
      return json.items.map(plain);
    default:
      return json.text;
  }
}

describe("parseJson", () => {
  test("preserves every digit and duplicate member names", () => {
    const tree = parseJson(' {"id": 12345678901234567890, "x": [1e400, -0, "\\u00e9\\n"], "x": null, "": {}} ');
    expect(tree && plain(tree)).toEqual([
      ["id", "12345678901234567890"],
      ["x", ["1e400", "-0", "é\n"]],
      ["x", "null"],
      ["", []],
    ]);
  });

  test.each([
    "",
    " ",
    "{",
    "[1,]",
    "[1 2]",
    '{"a"}',
    '{"a":1,}',
    "01",
    "1.",
    "tru",
    "nul l",
    '"a',
    '"\u0001"',
    "[1]]",
    "'a'",
    "{a:1}",
    '"\\x"',
    "NaN",
  ])("rejects %j", (text) => {
    expect(parseJson(text)).toBeUndefined();
  });

  test("rejects nesting beyond the depth limit", () => {
    expect(parseJson("[".repeat(depthMax) + "]".repeat(depthMax))).toBeDefined();
    expect(parseJson("[".repeat(depthMax + 2) + "]".repeat(depthMax + 2))).toBeUndefined();
    expect(parseJson("[".repeat(100_000))).toBeUndefined();
  });
});
