/** Values and typed rejections over JSON, and what to do with messages. */

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import type { Claim, ErrorKind } from "../../src/index.js";
import { disposition, dispositionOf, reject, retryable, WarifuError } from "../../src/index.js";
import { doJSON, type Rejection } from "../../src/json.js";
import { loadVectors } from "../vectors.js";
import { event, Scene } from "./scene.js";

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

let scene: Scene;
beforeEach(() => {
  vi.useFakeTimers();
  scene = new Scene();
});
afterEach(async () => {
  await scene.client.close();
  vi.useRealTimers();
});

function ranTwice(): never {
  throw new Error("it ran twice");
}

describe("doJSON", () => {
  test("the value is given to the first caller and to duplicates", async () => {
    const value = { seat: "12A", who: "é🎉", half: "\ud800", none: null };
    expect(await doJSON(scene.client, event("e"), () => value)).toMatchObject({ is: "VALUE", value });
    expect(await doJSON(scene.client, event("e"), ranTwice)).toMatchObject({ is: "VALUE", value, result: { decision: "DUPLICATE" } });
    expect(await doJSON(scene.client, event("e"), ranTwice, { decode: (v) => [v] })).toMatchObject({ is: "VALUE", value: [value] });
    const why = "not what I know";
    expect(await doJSON(scene.client, event("e"), ranTwice, { decode: () => { throw new Error(why); } })).toMatchObject({ is: "NO_RESULT", why });
    await scene.client.claim(event("f"));
    expect(await doJSON(scene.client, event("f"), ranTwice)).toMatchObject({ is: "REFUSED", result: { decision: "IN_PROGRESS" } });
  });

  const own = { toJSON: () => { throw new Error("no words for it"); } };
  test.each([
    ["big integers", 1n], ["nothing", undefined], ["no number", { a: [NaN] }], ["no finite number", Infinity], ["its own refusal", own],
  ])("a value that has no JSON is done all the same: %s", async (_, value) => {
    expect(await doJSON(scene.client, event("e"), () => value)).toMatchObject({ is: "NO_RESULT", result: { accepted: true } });
    expect(await doJSON(scene.client, event("e"), ranTwice)).toMatchObject({
      is: "NO_RESULT", why: "the original value could not be encoded", result: { stored: { metadata: { "warifu-unencodable": "true" } } },
    });
  });

  test.each([
    ["another type", { body: "1", contentType: "text/plain" }, 'the stored content type is "text/plain", not application/json'],
    ["no type", { body: "1" }, 'the stored content type is "", not application/json'],
    ["rubbish", { body: "{", contentType: "application/json" }, "JSON"],
    ["no UTF-8", { body: new Uint8Array([0x22, 0xff, 0x22]), contentType: "application/json" }, "encod"],
    ["too large", { body: new Uint8Array(300 << 10), contentType: "application/json" }, "the body was omitted: TOO_LARGE"],
  ])("what another program stored cannot be read: %s", async (_, completion, why) => {
    await scene.client.record(event("e"), completion);
    const result = await doJSON(scene.client, event("e"), ranTwice);
    if (result.is !== "NO_RESULT") throw new Error(result.is);
    expect(result.why).toContain(why);
  });

  test("a type with parameters is JSON", async () => {
    await scene.client.record(event("e"), { body: "[1]", contentType: "Application/JSON; charset=utf-8" });
    expect(await doJSON(scene.client, event("e"), ranTwice)).toMatchObject({ is: "VALUE", value: [1] });
  });

  test.each([
    ["as it is", () => new SoldOut(3)],
    ["as a cause", () => new Error("outer", { cause: new SoldOut(3) })],
    ["among others", () => new AggregateError([new Error("other"), new SoldOut(3)])],
  ])("a typed rejection is given to every caller: %s", async (_, make) => {
    const options = { rejections: [soldOut] };
    const first = await doJSON(scene.client, event("e"), () => { throw make(); }, options);
    const again = await doJSON(scene.client, event("e"), ranTwice, options);
    for (const result of [first, again]) {
      expect(result).toMatchObject({ is: "REJECTED", rejection: { left: 3 }, result: { stored: { metadata: { "warifu-rejection": "sold-out" } } } });
    }
    expect(await doJSON(scene.client, event("e"), ranTwice)).toMatchObject({ is: "REJECTED", rejection: undefined });
  });

  test("a rejection that cannot be written is final all the same, and a plain one", async () => {
    const mute = { ...soldOut, encode: () => { throw new Error("no words for it"); } };
    const options = { rejections: [mute] };
    expect(await doJSON(scene.client, event("e"), () => { throw new SoldOut(1); }, options)).toMatchObject({ is: "REJECTED", rejection: undefined });
    const again = await doJSON(scene.client, event("e"), ranTwice, options);
    expect(again).toMatchObject({ is: "REJECTED", rejection: undefined, result: { stored: { metadata: { "warifu-rejection": "sold-out" } } } });
  });

  test("a handler's own words go before, and another do's rejection is none", async () => {
    const options = { rejections: [soldOut] };
    const outer = doJSON(scene.client, event("outer"), async () => {
      throw await scene.client.do(event("inner"), () => { throw new SoldOut(1); }).catch((e: unknown) => e);
    }, options);
    await expect(outer).rejects.toBeInstanceOf(SoldOut);
    expect(scene.state("outer")).toBe("IN_PROGRESS");
    await expect(doJSON(scene.client, event("r"), () => { throw retryable(new SoldOut(1)); }, options)).rejects.toMatchObject({ name: "RetryableError" });
    expect(scene.state("r")).toBe("RELEASED");
    const own = await doJSON(scene.client, event("o"), () => { throw reject({ body: "own" }); }, options);
    expect(own).toMatchObject({ is: "REJECTED", rejection: undefined });
  });
});

const shape = {
  decision: "string?", outcome: "string?", accepted: "boolean?", error: "string?", retry_after_ms: "number?", action: "string", delay_ms: "numbers?",
} as const;
const cases = loadVectors("disposition.json", { claims: shape, results: shape });
const decisions: readonly string[] = ["GRANTED", "DUPLICATE", "IN_PROGRESS", "MISMATCH", "IN_DOUBT", "TOO_OLD", "UNPROTECTED", "UNDECIDED"];

describe("dispositions", () => {
  /** At the least delay, and just under the most. */
  function check(c: (typeof cases.claims)[number], action: (spread: number) => unknown): void {
    const [least, most] = c.delay_ms ?? [];
    const of = (delayMs: number | undefined): object => ({ kind: c.action, ...(delayMs !== undefined && { delayMs }) });
    expect([action(0), action(1)]).toEqual([of(least), of(most)]);
  }

  /** What only the first part of the contract's table reads of an answer. */
  function answerOf(decision: string, c: (typeof cases.claims)[number]): Claim {
    return { decision, accepted: c.accepted ?? false, retryAfterMs: c.retry_after_ms ?? 0 } as unknown as Claim;
  }

  test("of answers, as the vectors say", () => {
    for (const c of cases.claims) check(c, (spread) => disposition(answerOf(c.decision ?? "", c), spread));
    expect([...new Set(cases.claims.map((c) => c.decision))].sort()).toEqual([...decisions].sort());
  });

  // What is an error in Go, and an answer here; the rest are kinds, with these two.
  const answers: readonly string[] = ["IN_PROGRESS", "MISMATCH", "IN_DOUBT", "TOO_OLD"];
  const others: readonly string[] = ["OTHER", "OUTCOME_UNKNOWN", "UNPROTECTED", "NO_RESULT", "REJECTED", "UNRECONCILED"];

  test("of errors, as the vectors say", () => {
    for (const c of cases.results) {
      const { error = "" } = c;
      if (c.accepted === true) check(c, (spread) => disposition(answerOf("GRANTED", c), spread));
      else if (answers.includes(error)) check(c, (spread) => disposition(answerOf(error, c), spread));
      else if (error === "" || others.includes(error)) check(c, (spread) => dispositionOf(new Error("a handler's own"), spread));
      else {
        // A kind that is not known is in no rule, and one that has another rule than here fails.
        const kind = error as ErrorKind;
        check(c, (spread) => dispositionOf(new WarifuError({ op: "claim", kind, retryAfterMs: c.retry_after_ms ?? 0 }), spread));
      }
    }
  });
});
