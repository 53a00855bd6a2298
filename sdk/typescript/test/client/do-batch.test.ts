/** Tests `doBatch` against the real server. */

import { afterAll, beforeAll, expect, test } from "vitest";
import { permanent, unavailable } from "../../src/consumer.js";
import type { BatchHandler, BatchOptions, Client, GrantedItem } from "../../src/index.js";
import { createClient, disposition, isRetryable, reject, retryable, step, textOf, WarifuError } from "../../src/index.js";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { badError, eventsOf, idsOf, summaryOf } from "../batch-results.js";

let server: DevServer;
let client: Client;

beforeAll(async () => {
  server = await startDev();
  client = createClient({ url: server.url, apiKey: server.apiKey });
});

afterAll(async () => {
  await client.close();
  await server.stop();
});

/** Gives a test its own consumer, and records the IDs of each run. */
function setup() {
  const consumer = crypto.randomUUID();
  const runs: string[] = [];
  const send = (text: string, handler: BatchHandler, options?: BatchOptions) =>
    client.doBatch(eventsOf(consumer, text), (items, signal) => {
      runs.push(idsOf(items));
      return handler(items, signal);
    }, { leaseMs: 300_000, ...options });
  const summarize = async (...args: Parameters<typeof send>) => (await send(...args)).map(summaryOf).join(" ");
  const states = async (ids: string) =>
    (await Promise.all(ids.split(" ").map((id) => client.lookup(consumer, id)))).map(({ state }) => state).join(" ");
  return { consumer, runs, send, summarize, states };
}

function completeAll(items: readonly GrantedItem[]): void {
  for (const item of items) item.complete({ body: item.event.id });
}

/** Completes every item but those whose IDs have a report of their own. */
function except(reports: Record<string, (item: GrantedItem) => void>): BatchHandler {
  return (items) => {
    for (const item of items) (reports[item.event.id] ?? (() => item.complete()))(item);
  };
}

/** Throws if the run has the event "x". */
function throwOnX(error: () => unknown): BatchHandler {
  return (items) => {
    if (idsOf(items).includes("x")) throw error();
    completeAll(items);
  };
}

test("one run gets the granted events, and every other decision affects only its event", async () => {
  const { consumer, runs, send } = setup();
  await send("d m", completeAll);
  await client.claim(eventsOf(consumer, "p")[0]!, { leaseMs: 300_000 });
  const results = await send("a d m=2 p  b", (items) => {
    expect(items.map(({ index, grant }) => [index, grant.eventId])).toEqual([[0, "a"], [5, "b"]]);
    completeAll(items);
  });
  expect(results.map(summaryOf)).toEqual(["GRANTED", "DUPLICATE", "MISMATCH", "IN_PROGRESS", "INVALID", "GRANTED"]);
  expect(results.map((result) => disposition(result).kind)).toEqual(["ACK", "ACK", "DEAD_LETTER", "NACK", "DEAD_LETTER", "ACK"]);
  expect(results.flatMap((result) => ("stored" in result ? [textOf(result.stored)] : []))).toEqual(["a", "d", "b"]);
  expect(runs).toEqual(["dm", "ab"]);
});

test("an empty list does nothing, and a value that is no event fails alone", async () => {
  const { consumer } = setup();
  expect(await client.doBatch([], () => expect.unreachable())).toEqual([]);
  const results = await client.doBatch([null as never, { consumer, id: "a" }], completeAll);
  expect(results.map(({ accepted }) => accepted)).toEqual([false, true]);
});

test.each([
  ["events", undefined, completeAll, {}],
  ["handler", [], undefined, {}],
  ["attempt_id", [], completeAll, { attemptId: crypto.randomUUID() }],
  ["wait", [], completeAll, { waitMs: 1 }],
  ["lease", [], completeAll, { leaseMs: NaN }],
])("an unusable argument rejects the call: %s", async (field, events, handler, options) => {
  await expect(client.doBatch(events as never, handler as never, options as never)).rejects.toMatchObject({ kind: "INVALID", field });
});

test("each report has its usual meaning, and only the first counts", async () => {
  const { runs, summarize, states } = setup();
  const handler = except({
    a: (item) => [item.complete, item.fail].forEach((report) => report({})),
    r: (item) => item.fail(reject()),
    n: (item) => item.fail(retryable(badError())),
    u: (item) => [item.fail, item.complete].forEach((report) => report({})),
    e: (item) => item.complete(badError() as never),
    s: () => undefined,
  });
  expect(await summarize("a r n u e s", handler)).toBe("GRANTED REJECTED BAD ERROR BAD UNREPORTED");
  expect(await states("a r n u e s")).toBe("COMPLETED COMPLETED RELEASED IN_PROGRESS IN_PROGRESS IN_PROGRESS");
  expect(runs).toEqual(["arnues"]);
});

test("a report after the handler has returned is ignored", async () => {
  const { summarize } = setup();
  const kept: GrantedItem[] = [];
  const handler: BatchHandler = (items) => {
    completeAll(kept);
    kept.push(...items);
    if (items.length > 1) throw retryable(badError());
  };
  expect(await summarize("a b", handler)).toBe("UNREPORTED UNREPORTED");
});

test("a completion that the handler reuses is stored as it was reported", async () => {
  const completion = { body: new Uint8Array(1), metadata: { id: "" } };
  const results = await setup().send("a b", (items) => {
    for (const item of items) {
      completion.body[0] = item.index;
      completion.metadata.id = item.event.id;
      item.complete(completion);
    }
  });
  expect(results).toMatchObject(["a", "b"].map((id, i) => ({ stored: { body: Uint8Array.of(i), metadata: { id } } })));
});

test("an invalid completion is accepted, but the same error from the handler is not", async () => {
  const { send } = setup();
  const nested = new WarifuError({ op: "do", kind: "INVALID", reason: "RESULT_OMITTED" });
  const results = await send("a b", except({ a: (item) => item.complete({ receipt: 1 } as never), b: (item) => item.fail(nested) }));
  expect(results).toMatchObject([true, false].map((accepted) => ({ accepted, error: { reason: "RESULT_OMITTED" } })));
  expect(results.map((result) => disposition(result).kind)).toEqual(["ACK", "NACK"]);
});

test.each<[string, unknown]>([
  ["UNREPORTED", { body: "done" }],
  ["UNREPORTED", [{}, {}]],
  ["UNREPORTED", reject()],
  ["BAD", badError()],
])("a handler that returns instead of reporting gets %s, and no ack", async (code, returned) => {
  const results = await setup().send("a b", () => returned as never);
  expect(results.map((result) => [summaryOf(result), disposition(result).kind])).toEqual([[code, "NACK"], [code, "NACK"]]);
});

test("an item's grant runs no steps", async () => {
  const results = await setup().send("a", async ([item]) => {
    await step(item!.grant, "charge", () => item!.complete());
  });
  expect(results).toMatchObject([{ accepted: false }]);
});

test.each<[string, string, () => unknown]>([
  ["no effect", "BAD", () => retryable(badError())],
  ["a rejection", "REJECTED", reject],
])("a run that fails with %s is split, and uses no attempt", async (_, summary, error) => {
  const { consumer, runs, summarize } = setup();
  expect(await summarize("a b x c d", throwOnX(error))).toBe(`GRANTED GRANTED ${summary} GRANTED GRANTED`);
  expect(runs).toEqual(["abxcd", "abx", "ab", "x", "cd"]);
  expect(await client.lookup(consumer, "d")).toMatchObject({ attempt: 1 });
});

test("if every event fails with one shared error, there are 2n - 1 runs and each is released", async () => {
  const { runs, send, states } = setup();
  const shared = new Error("wrapped", { cause: retryable(badError()) });
  await setup().send("e", () => Promise.reject(shared)); // must not use up the error's mark
  const results = await send("a b c d", () => Promise.reject(shared));
  expect(results.map((result) => result.decision === "FAILED" && isRetryable(result.error))).toEqual([true, true, true, true]);
  expect([runs.length, await states("a b c d")]).toEqual([7, "RELEASED RELEASED RELEASED RELEASED"]);
});

test("a completion outlasts the handler's failure, and the last item gets the error only from a run alone", async () => {
  const { runs, summarize } = setup();
  const handler: BatchHandler = (items) => {
    items[0]!.complete();
    throw reject();
  };
  expect([await summarize("a b", handler), runs]).toEqual(["GRANTED GRANTED", ["ab", "b"]]);
});

test.each<[string, string, () => unknown]>([
  ["an unknown outcome", "IN_PROGRESS", badError],
  ["an outage", "RELEASED", () => unavailable(badError())],
])("%s is not split", async (_, state, error) => {
  const { runs, send, states } = setup();
  const results = await send("a x", throwOnX(error));
  expect(results.map((result) => disposition(result).kind)).toEqual(["NACK", "NACK"]);
  expect([runs, await states("a x")]).toEqual([["ax"], `${state} ${state}`]);
});

test.each<[string, () => unknown]>([
  ["BAD", () => retryable(badError())],
  ["NOT_RUN", reject],
  ["NOT_RUN", () => permanent(badError())],
])("a canceled run is not split, and its events get %s", async (code, error) => {
  const { runs, summarize, states } = setup();
  const abort = new AbortController();
  const handler: BatchHandler = (items, signal) => {
    abort.abort();
    if ([signal, ...items.map((item) => item.signal)].every(({ aborted }) => aborted)) throw error();
  };
  expect(await summarize("a b", handler, { signal: abort.signal })).toBe(`${code} ${code}`);
  expect([runs, await states("a b")]).toEqual([["ab"], "RELEASED RELEASED"]);
});

test("events that wait for their half are released by a cancellation, and the call outlasts its handler", async () => {
  const { consumer, runs, summarize } = setup();
  const abort = new AbortController();
  const handler: BatchHandler = async (items) => {
    if (items.length > 1) throw retryable(badError());
    abort.abort();
    await expect.poll(() => client.lookup(consumer, "b"), { timeout: 120_000 }).toMatchObject({ state: "RELEASED" });
    completeAll(items);
  };
  expect([await summarize("a b", handler, { signal: abort.signal }), runs]).toEqual(["GRANTED NOT_RUN", ["ab", "a"]]);
});

test("the first copy of an event runs, and later ones get its result or its error", async () => {
  const { runs, summarize } = setup();
  const handler = except({ x: (item) => item.fail(retryable(badError())) });
  expect(await summarize("a x a a=2 x x=2", handler)).toBe("GRANTED BAD DUPLICATE MISMATCH BAD BAD");
  expect(runs).toEqual(["ax"]);
});

test("an invalid copy does not keep a valid one from running", async () => {
  expect(await setup().summarize(`a=${"x".repeat(65)} a`, completeAll)).toBe("INVALID GRANTED");
});

test("a run has one event of each key, and only an event that must be delivered again blocks its key", async () => {
  const { consumer, runs, summarize, states } = setup();
  await summarize("m", completeAll);
  await client.claim(eventsOf(consumer, "p")[0]!, { leaseMs: 300_000 });
  const handler = except({ x: (item) => item.fail(retryable(badError())), r: (item) => item.fail(reject()) });
  expect(await summarize("a:1 x:1 b:1 b", handler)).toBe("GRANTED BAD BLOCKED BLOCKED");
  expect(await summarize("r:2 m:2=2 :2 c:2 p:3 d:3 e", handler)).toBe("REJECTED MISMATCH INVALID GRANTED IN_PROGRESS BLOCKED GRANTED");
  expect([runs, await states("b d")]).toEqual([["m", "a", "x", "re", "c"], "ABSENT ABSENT"]);
});

test("overlapping batches in opposite orders run each event once", async () => {
  const { consumer } = setup();
  const events = Array.from({ length: 100 }, (_, i) => ({ consumer, id: String(i) }));
  await using other = createClient({ url: server.url, apiKey: server.apiKey });
  const ran: string[] = [];
  const handler: BatchHandler = (items) => {
    ran.push(...items.map(({ event }) => event.id));
    completeAll(items);
  };
  const results = await Promise.all([client.doBatch(events, handler), other.doBatch([...events].reverse(), handler)]);
  expect(results.flat().filter(({ decision }) => decision === "GRANTED")).toHaveLength(events.length);
  expect(ran.sort()).toEqual(events.map(({ id }) => id).sort());
});
