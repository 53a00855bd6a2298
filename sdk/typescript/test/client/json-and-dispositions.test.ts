/** Tests doJSON's values and typed rejections, and the mapping from results to broker actions (ack, nack, park). */

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import type { Claim, ErrorKind } from "../../src/index.js";
import { disposition, dispositionOf, reject, retryable, WarifuError } from "../../src/index.js";
import { doJSON, type Rejection } from "../../src/json.js";
import { loadVectors } from "../vectors.js";
import { event, Harness } from "./harness.js";

class SoldOut extends Error {
  constructor(readonly left: number) {
    super("sold out");
  }
}

const soldOut: Rejection<SoldOut> = {
  name: "sold-out",
  is: (error): error is SoldOut => error instanceof SoldOut,
  encode: ({ left }) => ({ left }),
  decode: (value) => {
    if (typeof value !== "object" || value === null || !("left" in value) || typeof value.left !== "number") throw new Error("no SoldOut");
    return new SoldOut(value.left);
  },
};

let harness: Harness;
beforeEach(() => {
  vi.useFakeTimers();
  harness = new Harness();
});
afterEach(async () => {
  await harness.client.close();
  vi.useRealTimers();
});

function ranTwice(): never {
  throw new Error("the handler ran twice");
}

describe("doJSON", () => {
  test("the value is given to the first caller and to duplicates", async () => {
    const value = { seat: "12A", who: "é🎉", half: "\ud800", none: null };
    expect(await doJSON(harness.client, event("e"), () => value)).toMatchObject({ is: "VALUE", value });
    expect(await doJSON(harness.client, event("e"), ranTwice)).toMatchObject({
      is: "VALUE", value, result: { decision: "DUPLICATE" },
    });
    expect(await doJSON(harness.client, event("e"), ranTwice, { decode: (v) => [v] })).toMatchObject({
      is: "VALUE", value: [value],
    });
    const why = "not what I know";
    expect(
      await doJSON(harness.client, event("e"), ranTwice, { decode: () => { throw new Error(why); } }),
    ).toMatchObject({ is: "NO_RESULT", why });
    await harness.client.claim(event("f"));
    expect(await doJSON(harness.client, event("f"), ranTwice)).toMatchObject({
      is: "REFUSED", result: { decision: "IN_PROGRESS" },
    });
  });

  const throwsInToJSON = { toJSON: () => { throw new Error("no words for it"); } };
  test.each([
    ["a bigint", 1n], ["undefined", undefined], ["NaN", { a: [NaN] }], ["Infinity", Infinity], ["toJSON throws", throwsInToJSON],
  ])("a value that cannot be encoded still completes the event, as NO_RESULT: %s", async (_, value) => {
    expect(await doJSON(harness.client, event("e"), () => value)).toMatchObject({ is: "NO_RESULT", result: { accepted: true } });
    expect(await doJSON(harness.client, event("e"), ranTwice)).toMatchObject({
      is: "NO_RESULT", why: "the original value could not be encoded", result: { stored: { metadata: { "warifu-unencodable": "true" } } },
    });
  });

  test.each([
    ["another type", { body: "1", contentType: "text/plain" }, 'the stored content type is "text/plain", not application/json'],
    ["no type", { body: "1" }, 'the stored content type is "", not application/json'],
    ["invalid JSON", { body: "{", contentType: "application/json" }, "JSON"],
    ["invalid UTF-8", { body: new Uint8Array([0x22, 0xff, 0x22]), contentType: "application/json" }, "encod"],
    ["too large", { body: new Uint8Array(300 << 10), contentType: "application/json" }, "the body was omitted: TOO_LARGE"],
  ])("an unreadable result from another program is NO_RESULT: %s", async (_, completion, why) => {
    await harness.client.record(event("e"), completion);
    const result = await doJSON(harness.client, event("e"), ranTwice);
    if (result.is !== "NO_RESULT") throw new Error(result.is);
    expect(result.why).toContain(why);
  });

  test("a JSON content type may have parameters and capitals", async () => {
    await harness.client.record(event("e"), { body: "[1]", contentType: "Application/JSON; charset=utf-8" });
    expect(await doJSON(harness.client, event("e"), ranTwice)).toMatchObject({ is: "VALUE", value: [1] });
  });

  test.each([
    ["thrown directly", () => new SoldOut(3)],
    ["as a cause", () => new Error("outer", { cause: new SoldOut(3) })],
    ["in an AggregateError", () => new AggregateError([new Error("other"), new SoldOut(3)])],
  ])("a typed rejection is given to every caller: %s", async (_, createError) => {
    const options = { rejections: [soldOut] };
    const first = await doJSON(harness.client, event("e"), () => { throw createError(); }, options);
    const again = await doJSON(harness.client, event("e"), ranTwice, options);
    for (const result of [first, again]) {
      expect(result).toMatchObject({ is: "REJECTED", rejection: { left: 3 }, result: { stored: { metadata: { "warifu-rejection": "sold-out" } } } });
    }
    expect(await doJSON(harness.client, event("e"), ranTwice)).toMatchObject({ is: "REJECTED", rejection: undefined });
  });

  test("a rejection that cannot be encoded is still stored, without its value", async () => {
    const unencodable = { ...soldOut, encode: () => { throw new Error("no words for it"); } };
    const options = { rejections: [unencodable] };
    expect(await doJSON(harness.client, event("e"), () => { throw new SoldOut(1); }, options)).toMatchObject({
      is: "REJECTED", rejection: undefined,
    });
    const again = await doJSON(harness.client, event("e"), ranTwice, options);
    expect(again).toMatchObject({ is: "REJECTED", rejection: undefined, result: { stored: { metadata: { "warifu-rejection": "sold-out" } } } });
  });

  test("explicit retryable and reject take precedence, and a nested do's error is not a rejection", async () => {
    const options = { rejections: [soldOut] };
    const outer = doJSON(harness.client, event("outer"), async () => {
      throw await harness.client.do(event("inner"), () => { throw new SoldOut(1); }).catch((e: unknown) => e);
    }, options);
    await expect(outer).rejects.toBeInstanceOf(SoldOut);
    expect(harness.state("outer")).toBe("IN_PROGRESS");
    await expect(
      doJSON(harness.client, event("r"), () => { throw retryable(new SoldOut(1)); }, options),
    ).rejects.toMatchObject({ name: "RetryableError" });
    expect(harness.state("r")).toBe("RELEASED");
    const rejected = await doJSON(harness.client, event("o"), () => { throw reject({ body: "own" }); }, options);
    expect(rejected).toMatchObject({ is: "REJECTED", rejection: undefined });
  });
});

const shape = {
  decision: "string?", outcome: "string?", accepted: "boolean?", error: "string?", retry_after_ms: "number?", action: "string", delay_ms: "numbers?",
} as const;
const cases = loadVectors("disposition.json", { claims: shape, results: shape });
const decisions: readonly string[] = ["GRANTED", "DUPLICATE", "IN_PROGRESS", "MISMATCH", "IN_DOUBT", "TOO_OLD", "UNPROTECTED", "UNDECIDED"];

describe("dispositions", () => {
  /** Checks the action at the smallest and the largest jitter. */
  function check(c: (typeof cases.claims)[number], action: (jitter: number) => unknown): void {
    const [minMs, maxMs] = c.delay_ms ?? [];
    const of = (delayMs: number | undefined): object => ({ kind: c.action, ...(delayMs !== undefined && { delayMs }) });
    expect([action(0), action(1)]).toEqual([of(minMs), of(maxMs)]);
  }

  /** Builds a claim with only the fields that `disposition` reads. */
  function claimOf(decision: string, c: (typeof cases.claims)[number]): Claim {
    return { decision, accepted: c.accepted ?? false, retryAfterMs: c.retry_after_ms ?? 0 } as unknown as Claim;
  }

  test("of every decision match the shared vectors", () => {
    for (const c of cases.claims) check(c, (jitter) => disposition(claimOf(c.decision ?? "", c), jitter));
    expect([...new Set(cases.claims.map((c) => c.decision))].sort()).toEqual([...decisions].sort());
  });

  // Go returns these decisions as errors. The second list has no error kind here. The remaining names are error kinds.
  const decisionErrors: readonly string[] = ["IN_PROGRESS", "MISMATCH", "IN_DOUBT", "TOO_OLD"];
  const goOnlyErrors: readonly string[] = ["OTHER", "OUTCOME_UNKNOWN", "UNPROTECTED", "NO_RESULT", "REJECTED", "UNRECONCILED"];

  test("of results and errors match the shared vectors", () => {
    for (const c of cases.results) {
      const { error = "" } = c;
      if (c.accepted === true) check(c, (jitter) => disposition(claimOf("GRANTED", c), jitter));
      else if (decisionErrors.includes(error)) check(c, (jitter) => disposition(claimOf(error, c), jitter));
      else if (error === "" || goOnlyErrors.includes(error)) check(
        c, (jitter) => dispositionOf(new Error("a handler's own"), jitter),
      );
      else {
        // An unknown kind gets the default action, so the check fails if the vector expects another.
        const kind = error as ErrorKind;
        check(c, (jitter) => dispositionOf(new WarifuError({ op: "claim", kind, retryAfterMs: c.retry_after_ms ?? 0 }), jitter));
      }
    }
  });
});
