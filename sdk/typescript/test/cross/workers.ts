/** A Go worker and a TypeScript worker share a server. A command's `grant` is a name under which its worker keeps a grant. */

import { Buffer } from "node:buffer";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { type Command, goWorker, tsWorker, type Worker } from "./worker.js";

let server: DevServer;
let go: Worker;
let ts: Worker;

beforeAll(async () => {
  server = await startDev();
  go = goWorker(server);
  ts = tsWorker(server);
});

afterAll(async () => {
  await go[Symbol.asyncDispose]();
  await ts[Symbol.asyncDispose]();
  await server.stop();
});

const body = Buffer.from([0, 0xff, 0xc3, 0x28, 10, 13]).toString("base64"); // not valid UTF-8
const result = { body, content_type: "application/x-é; v=1", metadata: { "k-1": "é😀", "k-2": "" } } as const;

// Two encodings of the same JSON value, which have the same digest.
const equivalentJson = [
  `{"snacks": 7, "who": "\\u00e9\\ud83d\\ude00", "sent_at": 1}`, `{"sent_at":1.0,"who":"é😀","snacks":7e0}`,
] as const;
const differentJson = `{"snacks":8,"who":"é😀","sent_at":1}`;

let events = 0;

/** Returns a new event. Its key parts would be ambiguous without length prefixes. */
function newEvent(): Pick<Command, "consumer" | "parts" | "versions" | "content"> {
  return { consumer: "inventory", parts: ["é:1", String(events++), ""], versions: [1], content: equivalentJson[0] };
}

function fenceOf(response: Readonly<Record<string, unknown>>): bigint {
  expect(response["decision"]).toBe("GRANTED");
  return BigInt(String(response["fence"]));
}

describe.each([
  { name: "Go claims, TypeScript replays", first: () => go, second: () => ts },
  { name: "TypeScript claims, Go replays", first: () => ts, second: () => go },
])("$name", ({ first, second }) => {
  test("the same content is a duplicate, and its bytes are equal", async () => {
    const event = newEvent();
    expect(await first().send({ ...event, op: "claim", grant: "g" })).toMatchObject({ decision: "GRANTED", attempt: 1 });
    expect(await second().send({ ...event, op: "claim" })).toEqual({
      decision: "IN_PROGRESS", accepted: false, local: false, retry_after: true,
    });
    expect(await first().send({ ...event, op: "complete", grant: "g", ...result })).toEqual({});
    const replayed = await second().send({ ...event, op: "claim", content: equivalentJson[1] });
    expect(replayed).toMatchObject({
      decision: "DUPLICATE", accepted: true, own_attempt: false, stored: { outcome: "SUCCEEDED", omitted: "NONE", ...result },
    });
    expect(await first().send({ ...event, op: "claim", content: equivalentJson[1] })).toEqual(replayed);
  });

  test("other content is a mismatch", async () => {
    const event = newEvent();
    await first().send({ ...event, op: "do", ...result });
    for (const worker of [first(), second()]) {
      expect(await worker.send({ ...event, op: "claim", content: differentJson })).toMatchObject({
        decision: "MISMATCH", accepted: false,
      });
      expect(await worker.send({ ...event, op: "do", content: differentJson })).toEqual({ ran: false, decision: "MISMATCH" });
    }
  });

  test("a digest scheme can be migrated by sending both versions", async () => {
    // Version 2 of the scheme excludes /sent_at, which is the only member that the later delivery changes.
    const event = newEvent();
    await first().send({ ...event, op: "do", versions: [1, 2], ...result });
    const later = { ...event, op: "claim", content: equivalentJson[1].replace("1.0", "2") } as const;
    expect(await second().send({ ...later, versions: [2] })).toMatchObject({ decision: "DUPLICATE" });
    expect(await second().send({ ...later, versions: [1] })).toMatchObject({ decision: "MISMATCH" });
  });

  test("content that cannot be digested fails with the same error", async () => {
    const command = { ...newEvent(), op: "claim", content: `{"é":[9007199254740993.0]}` } as const;
    const refused = await first().send(command);
    expect(refused).toEqual({ error: `scheme jcs-sha256/order.v1: digest: integer magnitude exceeds 2^53-1 at "/é/0"` });
    expect(await second().send(command)).toEqual(refused);
  });

  test("a rejection is replayed, and no handler runs", async () => {
    const event = newEvent();
    const rejected = { ...event, op: "do", outcome: "REJECTED", ...result } as const;
    const stored = { outcome: "REJECTED", omitted: "NONE", ...result };
    expect(await first().send(rejected)).toMatchObject({ ran: true, accepted: true, stored });
    const replayed = await second().send({ ...event, op: "do" });
    expect(replayed).toMatchObject({ ran: false, accepted: true, stored });
    expect(await first().send({ ...event, op: "do" })).toEqual(replayed);
  });

  test("JSON values and named rejections are replayed by the other SDK", async () => {
    const event = newEvent();
    const value = { left: 7, of: "é😀", large: 9007199254740991, list: [null, 1.5] };
    expect(await first().send({ ...event, op: "do_json", value })).toEqual({ ran: true, accepted: true, value });
    expect(await second().send({ ...event, op: "do_json" })).toEqual({ ran: false, accepted: true, value });
    const gone = newEvent();
    const rejected = { accepted: true, sold_out: "crisps <é>" };
    expect(await first().send({ ...gone, op: "do_json", sold_out: "crisps <é>" })).toEqual({ ran: true, ...rejected });
    expect(await second().send({ ...gone, op: "do_json" })).toEqual({ ran: false, ...rejected });
  });

  test("a result that is too large is omitted, and the event is done", async () => {
    const event = newEvent();
    const large = Buffer.alloc(300 << 10, 1).toString("base64");
    await first().send({ ...event, op: "record", body: large });
    const replayed = await second().send({ ...event, op: "claim" });
    expect(replayed).toMatchObject({ decision: "DUPLICATE", stored: { omitted: "TOO_LARGE", body: "" } });
    expect(await first().send({ ...event, op: "claim" })).toEqual(replayed);
  });

  test("fences increase across both SDKs, and a stale attempt gets the same error", async () => {
    const event = newEvent();
    let last = 0n;
    for (let attempt = 1; attempt <= 6; attempt++) {
      const worker = attempt % 2 === 1 ? first() : second();
      const claimed = await worker.send({ ...event, op: "claim", grant: String(attempt) });
      const takeover = attempt === 1 ? "NONE" : "RELEASED";
      expect(claimed).toMatchObject({ decision: "GRANTED", attempt, takeover });
      expect(fenceOf(claimed)).toBeGreaterThan(last);
      last = fenceOf(claimed);
      expect(await worker.send({ ...event, op: "release", grant: String(attempt) })).toEqual({});
    }
    // `first` held the odd attempts and `second` the even ones. Attempt 6 has superseded them.
    const refused = await first().send({ ...event, op: "complete", grant: "3", ...result });
    expect(refused).toMatchObject({ error: "STALE", not_applied: true });
    expect(await second().send({ ...event, op: "complete", grant: "4", ...result })).toEqual(refused);
  });

  test("a lookup returns the same record", async () => {
    const event = { ...newEvent(), versions: [1, 2], time_ms: Date.now() - 1234 };
    await first().send({ ...event, op: "claim", grant: "held" });
    const held = await second().send({ ...event, op: "lookup" });
    expect(held).toMatchObject({ state: "IN_PROGRESS", attempt: 1, schemes: ["jcs-sha256/order.v1", "jcs-sha256/order.v2"] });
    expect(held).toMatchObject({ event_time_ms: event.time_ms });
    expect(await first().send({ ...event, op: "lookup" })).toEqual(held);
    await first().send({ ...event, op: "complete", grant: "held", ...result });
    const done = await second().send({ ...event, op: "lookup" });
    expect(done).toMatchObject({ state: "COMPLETED", stored: result });
    expect(await first().send({ ...event, op: "lookup" })).toEqual(done);
  });
});

test("invalid requests get the same errors in Go and TypeScript", async () => {
  const commands: readonly Command[] = [
    { op: "claim", consumer: "no consumer", parts: ["a"] },
    { op: "claim", consumer: "inventory", parts: ["x".repeat(600)] },
    { op: "claim", consumer: "inventory", parts: [] },
    { op: "record", consumer: "inventory", parts: ["big"], content_type: "x".repeat(256) },
    { op: "record", consumer: "inventory", parts: ["meta"], metadata: { k: "x".repeat(5000) } },
    { op: "lookup", consumer: "no consumer", parts: ["a"] },
  ];
  for (const command of commands) {
    const refused = await go.send(command);
    expect(refused).toHaveProperty("error");
    expect(await ts.send(command)).toEqual(refused);
  }
});
