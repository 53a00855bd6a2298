import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { spawnSync } from "node:child_process";
import { describe, expect, test } from "vitest";
import {
  ClaimRecordSchema,
  OnLeaseLoss,
  Outcome,
  ResultOmitted,
  State,
  type ClaimRecord,
} from "../src/gen/warifu/v1/claim_pb";
import { lookupSnippets, goQuote, jsonQuote, shellQuote } from "../src/claims/lookup-snippets";
import { explain } from "../src/claims/predict-decision";
import { emptyFilter, fromSearch, parseFilter, toSearch, formatFilter, type Filter } from "../src/claims/filter";

const now = Date.UTC(2026, 2, 1, 12);
const ago = (s: number): ReturnType<typeof timestampFromMs> => timestampFromMs(now - s * 1000);

function record(init: Parameters<typeof create<typeof ClaimRecordSchema>>[1]): ClaimRecord {
  return create(ClaimRecordSchema, { consumer: "orders", eventId: "e", attempt: 1, fence: 7n, ...init });
}

describe("filters", () => {
  const all: Filter[] = [
    emptyFilter,
    { ...emptyFilter, consumer: "orders", states: [State.IN_DOUBT, State.RELEASED], age: "2h" },
    { ...emptyFilter, consumer: "orders", prefix: "a b: state:COMPLETED outcome:x" },
    { ...emptyFilter, outcomes: [Outcome.REJECTED, Outcome.SUCCEEDED], attempts: 3 },
  ];
  test.each(all)("%j round-trips through the search field and the URL", (filter) => {
    expect(parseFilter(formatFilter(filter))).toEqual({ ok: true, filter });
    expect(fromSearch({ ...toSearch(filter) })).toEqual(filter);
  });

  test.each([
    [{ state: "NONSENSE,IN_DOUBT" }, { ...emptyFilter, states: [State.IN_DOUBT] }],
    [{ prefix: "x" }, emptyFilter],
    [{ consumer: ["a"], age: "soon", state: 5 }, emptyFilter],
    [
      { attempts: "-1", outcome: "DONE,REJECTED" },
      { ...emptyFilter, outcomes: [Outcome.REJECTED] },
    ],
    [{ age: "90 minutes" }, { ...emptyFilter, age: "90minutes" }],
    [{ consumer: 17 }, { ...emptyFilter, consumer: "17" }],
  ])("the URL parameters %j parse to their valid parts", (search, want) => {
    expect(fromSearch(search)).toEqual(want);
  });

  test.each([
    ["order-4711", "order-4711"],
    ["id:order-4711", "order-4711"],
    ["state:COMPLETED id:a b", "a b"],
    ["id:consumer:x", "consumer:x"],
    ["urn:order:1 state:x", "urn:order:1 state:x"],
    [' {"a": 1} ', ' {"a": 1} '],
  ])("%j looks up the event %j", (typed, eventId) => {
    expect(parseFilter(typed)).toEqual({ ok: true, eventId });
  });

  test.each([
    "consumer:orders stat:COMPLETED",
    "consumer:orders state:DONE",
    "age:soon consumer:a",
    "outcome:DONE",
    "attempts:0",
    "attempts:x",
  ])("%j is rejected with an error message", (typed) => {
    const result = parseFilter(typed);
    expect(result.ok).toBe(false);
    expect(result.ok ? "" : result.error).toMatch(/:/);
  });
});

describe("the explanation of a record", () => {
  // Columns: name, record, the next claim's decision, expected text, and whether the operator gets advice.
  // After a lease expires, REGRANT allows another attempt, and HOLD leaves the event in doubt until an operator resolves it.
  const rows: [string, ClaimRecord, string, RegExp, boolean][] = [
    [
      "completed",
      record({
        state: State.COMPLETED,
        expiresAt: timestampFromMs(now + 3_600_000),
        result: { outcome: Outcome.SUCCEEDED, completedAt: ago(60) },
        digestSchemes: ["jcs-sha256"],
      }),
      "DUPLICATE",
      /^Duplicates get the stored result.*MISMATCH.*jcs-sha256.*expires in 1 h/s,
      false,
    ],
    ["rejected", record({ state: State.COMPLETED, result: { outcome: Outcome.REJECTED } }), "DUPLICATE", /rejection/, false],
    [
      "without its result",
      record({ state: State.COMPLETED, result: { resultOmitted: ResultOmitted.TOO_LARGE } }),
      "DUPLICATE",
      /larger than/,
      false,
    ],
    ["expired", record({ state: State.COMPLETED, expiresAt: ago(1), result: {} }), "GRANTED", /no sweep/, false],
    [
      "in progress",
      record({ state: State.IN_PROGRESS, leaseUntil: ago(-30), onLeaseLoss: OnLeaseLoss.REGRANT }),
      "IN_PROGRESS",
      /30 s more.*REGRANT/s,
      false,
    ],
    [
      "in progress under HOLD",
      record({ state: State.IN_PROGRESS, leaseUntil: ago(-30), onLeaseLoss: OnLeaseLoss.HOLD }),
      "IN_PROGRESS",
      /HOLD/,
      false,
    ],
    [
      "lease expired",
      record({ state: State.IN_PROGRESS, leaseUntil: ago(30), onLeaseLoss: OnLeaseLoss.REGRANT }),
      "GRANTED",
      /expired 30 s ago/,
      false,
    ],
    [
      "lease expired under HOLD",
      record({ state: State.IN_PROGRESS, leaseUntil: ago(30), onLeaseLoss: OnLeaseLoss.HOLD }),
      "IN_DOUBT",
      /operator/,
      true,
    ],
    ["in doubt", record({ state: State.IN_DOUBT, onLeaseLoss: OnLeaseLoss.HOLD }), "IN_DOUBT", /may or may not/, true],
    [
      "out of attempts",
      record({ state: State.IN_DOUBT, onLeaseLoss: OnLeaseLoss.REGRANT, attempt: 5 }),
      "IN_DOUBT",
      /5 attempts/,
      true,
    ],
    ["released", record({ state: State.RELEASED, attempt: 2 }), "GRANTED", /released/, false],
    ["forgotten", record({ state: State.FORGOTTEN }), "GRANTED", /forgotten/, false],
    ["absent", record({ state: State.ABSENT }), "GRANTED", /No record.*TOO_OLD/, false],
  ];
  test.each(rows)("%s", (_, r, decision, text, advises) => {
    const e = explain(r, now);
    expect(e.decision).toBe(decision);
    expect(e.sentences.join(" ")).toMatch(text);
    expect(e.advice.length > 0).toBe(advises);
  });
});

const hostileTexts = [
  "order-17",
  "with space",
  "it's",
  'say "no"',
  "$(reboot) `x` $HOME \\ !",
  "a\nb",
  "\u001b[31mred",
  "a\u202eb",
  "-rf",
  "back\\new\u0007",
  "é 注文 😀",
  "</script><img src=x onerror=alert(1)>",
];

describe("copyable snippets", () => {
  test.each(hostileTexts)("shellQuote(%j) round-trips through bash", (text) => {
    const result = spawnSync("bash", ["-c", `printf %s ${shellQuote(text)}`], { encoding: "utf8", env: { LC_ALL: "C.UTF-8" } });
    expect(result.stdout).toBe(text);
    // The pasted text has no control or bidirectional characters.
    expect(shellQuote(text)).not.toMatch(/[\u0000-\u001f\u007f-\u009f\u202a-\u202e\u2066-\u2069]/);
  });

  test.each(hostileTexts)("jsonQuote(%j) round-trips and escapes control characters", (text) => {
    expect(JSON.parse(jsonQuote(text))).toBe(text);
    expect(jsonQuote(text)).not.toMatch(/[\u0000-\u001f\u007f-\u009f\u202a-\u202e]/);
  });

  test("goQuote replaces an unpaired surrogate", () => {
    expect(goQuote("a\ud800")).toBe('"a\ufffd"');
  });

  test("the curl, CLI and Go lookup snippets quote the event ID and contain no API key", () => {
    const all = lookupSnippets("https://w.example", "orders", "it's", "");
    expect(all.curl).toContain("https://w.example/warifu.v1.ClaimService/Lookup");
    expect(all.curl).toContain(`-d '{"consumer":"orders","eventId":"it'\\''s"}'`);
    expect(all.cli).toBe(`warifu claims get --url https://w.example -- orders 'it'\\''s'`);
    expect(all.go).toBe('record, err := client.Lookup(ctx, "orders", "it\'s")');
    expect(lookupSnippets("https://w.example", "orders", "x", "acme").curl).toContain("ListClaims");
    expect(lookupSnippets("https://w.example", "orders", "x", "acme").cli).toContain("--tenant acme");
    expect(Object.values(all).join()).not.toContain("wf_");
  });
});
