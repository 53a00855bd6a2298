import { beforeEach, expect, test, vi } from "vitest";
import { Batch } from "../../src/consumer/batch.js";
import type { ConsumerOptions, GrantedMessageItem, Message, MessageHandler } from "../../src/consumer.js";
import { ConfigError, createConsumer, HandlerTimeoutError, messageId, permanent, StalledError, unavailable, withServiceBatch } from "../../src/consumer.js";
import { retryable } from "../../src/index.js";
import { observe } from "../../src/observe.js";
import { sleep } from "../../src/runtime/clock.js";
import { simulateCrashes } from "./crashes.js";
import { advanceSeconds, hang, numberedIds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());

type Before = (ids: string[], items: readonly GrantedMessageItem[], signal: AbortSignal) => unknown;

/** The handler notes each run, calls `before`, and completes the items that it has not reported on. */
function setupBatch(before: Before = () => undefined) {
  const env = setupConsumer();
  const runs: string[][] = [];
  const apply = async (items: readonly GrantedMessageItem[], signal: AbortSignal) => {
    const ids = items.map(({ message }) => message.id);
    runs.push(ids);
    await before(ids, items, signal);
    for (const item of items) item.complete();
  };
  const handler = withServiceBatch(env.client, apply);
  const start = (options: Partial<ConsumerOptions> = {}) => env.start({ handler, unorderedAcrossWorkers: true, ...options });
  return { ...env, runs, apply, handler, start };
}

test("a batch starts when it is full, or when its oldest message has waited", async () => {
  const env = setupBatch((_, items) => expect(items.map(({ index }) => index)).toEqual([...items.keys()]));
  env.start({ batchSize: 3, batchWaitMs: 1000 });
  env.broker.send(["a", "b", "c", "d"]);
  await advanceSeconds(0.6);
  env.broker.send(["e"]);
  await advanceSeconds(0.3);
  expect(env.runs).toEqual([["a", "b", "c"]]);
  await advanceSeconds(0.2);
  expect(env.runs).toEqual([["a", "b", "c"], ["d", "e"]]);
  env.expectDeliveredAckedReleased(5, 5, 0);
});

test("by default, two batches hold 1,000 messages, which is also the adapter's limit", async () => {
  const env = setupBatch();
  const connect = vi.spyOn(env.broker, "connect");
  env.broker.expires = false;
  env.broker.send(numberedIds("e", 1001));
  const around = vi.fn(hang); // saves the time of 1,000 claims
  env.start({ around });
  await advanceSeconds(0.05);
  expect(around).toHaveBeenCalledTimes(1000);
  expect(env.broker.counts.delivered).toBe(1000);
  expect(connect.mock.calls.map(([{ maxInFlight }]) => maxInFlight)).toEqual([1000, 16]);
});

test("duplicates run once, within and between batches", async () => {
  const env = setupBatch();
  const { consumer } = env.start();
  env.broker.send(["a", "b", "a"]);
  await advanceSeconds(1);
  env.broker.send(["b", "c"]);
  await advanceSeconds(1);
  expect(env.runs).toEqual([["a", "b"], ["c"]]);
  expect(consumer.stats()).toMatchObject({ applied: 3, duplicates: 2, inFlight: 0 });
});

test("a batch is split until its poison message is alone, and the others have no failure", async () => {
  const env = setupBatch((ids, items) => {
    if (ids.includes("bad")) throw retryable("refused");
    expect(items.map(({ grant }) => grant.unprotected || grant.attempt)).toEqual(ids.map(() => 1));
  });
  env.broker.send(["a", "b", "bad", "c"]);
  const { consumer } = env.start({ maxAttempts: 2 });
  await advanceSeconds(10);
  expect(env.runs.map(String)).toEqual(["a,b,bad,c", "a,b", "bad,c", "bad", "c", "bad"]);
  expect(consumer.stats()).toMatchObject({ applied: 3, failures: 2 });
  env.expectDeliveredAckedReleased(4, 4, 0, "HANDLER_FAILED");
});

test("an item's own error affects only its message, and an outage is not split", async () => {
  const env = setupBatch((_, items) => {
    if (env.runs.length === 1) throw unavailable("down");
    items.find(({ message }) => message.id === "bad")?.fail(permanent("unreadable"));
  });
  env.broker.send(["a", "bad"]);
  const { consumer } = env.start({ batchSize: 2, maxAttempts: 1 });
  await advanceSeconds(0.05);
  expect(env.runs).toEqual([["a", "bad"]]);
  await advanceSeconds(10);
  expect(consumer.stats()).toMatchObject({ applied: 1, deadLettered: 1 });
});

test("after an unknown outcome nothing is split, and each message runs alone once its lease has expired", async () => {
  const env = setupBatch(() => {
    if (env.runs.length === 1) throw new Error("connection reset");
  });
  env.broker.send(["a", "b"]);
  const { consumer } = env.start({ maxAttempts: 5 });
  await advanceSeconds(25);
  expect(env.runs).toEqual([["a", "b"]]);
  await advanceSeconds(60);
  expect(env.runs.slice(1).sort()).toEqual([["a"], ["b"]]);
  expect(consumer.stats().applied).toBe(2);
});

test("an unreported item is not acknowledged", async () => {
  const env = setupBatch();
  const warn = vi.fn();
  env.broker.send(["a", "forgotten"]);
  const handler = withServiceBatch(env.client, (items) => items.find(({ message }) => message.id === "a")?.complete());
  const { consumer } = env.start({ handler, logger: { warn }, maxAttempts: 5 });
  await advanceSeconds(5);
  expect(env.broker.counts.acked).toBe(1);
  expect(consumer.stats()).toMatchObject({ applied: 1, failures: 1 });
  expect(warn).toHaveBeenCalledWith(expect.anything(), expect.objectContaining({ error: expect.objectContaining({ code: "UNREPORTED" }) as unknown }));
});

test("a batch has one message of each key, and a failed one holds up only its key", async () => {
  const env = setupBatch((_, items) => {
    if (env.runs.length === 2) items.find(({ message }) => message.id === "a2")?.fail(retryable("busy"));
  });
  for (const id of ["a1", "a2", "a3", "b1", "b2", "b3"]) env.broker.send([id], { key: id[0]! });
  env.start();
  await advanceSeconds(10);
  expect(env.runs.map(String)).toEqual(["a1,b1", "a2,b2", "b3", "a2", "a3"]);
});

test("the messages that wait behind a batch's own count towards its size", async () => {
  const env = setupBatch();
  env.broker.send(numberedIds("k", 4), { key: "k" });
  env.start({ batchSize: 4, batchWaitMs: 10_000 });
  await advanceSeconds(1);
  expect(env.runs).toEqual([["k0000"]]);
});

test("a stop drains the open batch", async () => {
  const env = setupBatch();
  env.broker.send(["a", "b"]);
  const { stop } = env.start({ batchWaitMs: 600_000 });
  await advanceSeconds(1);
  expect(env.runs).toEqual([]);
  expect(await stop()).toBeUndefined();
  expect(env.runs).toEqual([["a", "b"]]);
  env.expectDeliveredAckedReleased(2, 2, 0);
});

test("a stop starts no batch that has to wait for a slot", async () => {
  const env = setupBatch(() => sleep(20_000));
  const { stop } = env.start();
  for (const id of ["a", "b", "c"]) {
    env.broker.send([id]);
    await advanceSeconds(1);
  }
  expect(await stop()).toBeUndefined();
  expect(env.runs).toEqual([["a"], ["b"]]);
  env.expectDeliveredAckedReleased(3, 2, 1);
});

test("an event that has had an attempt elsewhere runs alone", async () => {
  const env = setupBatch();
  const digests = [{ scheme: "length", value: Uint8Array.of(0) }];
  const fail = () => Promise.reject(retryable(new Error("no")));
  await expect(env.client.do({ consumer: "orders", id: "tried", digests }, fail)).rejects.toThrow();
  env.broker.send(["a", "tried", "b"]);
  env.start();
  await advanceSeconds(1);
  expect(env.runs).toEqual([["a", "b"], ["tried"]]);
});

test("a message that the broker takes back leaves the open batch", async () => {
  const env = setupBatch();
  env.broker.send(["a"]);
  const { consumer } = env.start({ batchWaitMs: 2000 });
  await advanceSeconds(0.5);
  env.broker.revoke.abort();
  env.broker.revoke = new AbortController();
  env.broker.send(["b"]);
  await advanceSeconds(0.5);
  expect(consumer.stats().inFlight).toBe(1);
  await advanceSeconds(2);
  expect(env.runs).toEqual([["b"]]);
});

test("the timeout limits each run, and not the wait for another half", async () => {
  const env = setupBatch(async (ids) => {
    await sleep(800);
    if (ids.length > 1) throw retryable("too large");
  });
  env.broker.send(["a", "b", "c", "d"]);
  const { consumer } = env.start({ handlerTimeoutMs: 1000 });
  await advanceSeconds(6);
  expect(env.runs).toHaveLength(7);
  expect(consumer.stats()).toMatchObject({ applied: 4, failures: 0 });
});

test("a message that waits behind a hung half is retried alone, without a failure", async () => {
  let reason: unknown;
  const env = setupBatch(async (ids, _, signal) => {
    if (ids.length > 1) throw retryable("too large");
    if (ids[0] !== "hangs") return;
    signal.addEventListener("abort", () => {
      reason = signal.reason;
    });
    await hang();
  });
  env.broker.send(["hangs", "a"]);
  const { consumer } = env.start({ handlerTimeoutMs: 1000, maxAttempts: 1 });
  await advanceSeconds(20);
  expect(reason).toBeInstanceOf(HandlerTimeoutError);
  expect(env.runs.map(String)).toEqual(["hangs,a", "hangs", "a"]);
  expect(consumer.stats()).toMatchObject({ applied: 1, failures: 1, deadLettered: 1, abandoned: 1 });
});

test("a hung batch counts as one abandoned handler", async () => {
  const env = setupBatch(hang);
  env.broker.send(["a", "b", "c"]);
  const { consumer } = env.start({ handlerTimeoutMs: 1000 });
  await advanceSeconds(3);
  expect(consumer.stats()).toMatchObject({ abandoned: 1, failures: 3 });
});

test("the health check fails once hung batches hold every slot, although the window has room", async () => {
  const env = setupBatch(hang);
  const { consumer } = env.start({ stallTimeoutMs: 2000 });
  env.broker.send(["a"]);
  await advanceSeconds(5);
  expect(consumer.health()).toBeUndefined();
  env.broker.send(["b"]);
  await advanceSeconds(5);
  expect(consumer.health()).toBeInstanceOf(StalledError);
});

test("the events of a crashed batch run in smaller batches", async () => {
  const env = setupBatch();
  await simulateCrashes(env, 1, numberedIds("e", 8));
  env.broker.send(numberedIds("e", 8));
  env.start({ batchSize: 64 });
  await advanceSeconds(20);
  expect(env.runs.map((run) => run.length)).toEqual([4, 4]);
});

test("a stopping worker parks the completions of a batch with most of the drain left", async () => {
  const env = setupBatch(() => void env.server.storeOutage());
  env.broker.send(["a", "b"]);
  const { stop } = env.start();
  await advanceSeconds(1);
  const ackedEarly = sleep(15_000).then(() => env.broker.counts.acked);
  expect(await stop()).toBeUndefined();
  expect(await ackedEarly).toBe(2);
});

test("a message that has crashed a worker twice runs alone", async () => {
  const env = setupBatch();
  await simulateCrashes(env, 2, ["x", "y"]);
  env.broker.send(["a", "x", "y", "b"]);
  env.start();
  await advanceSeconds(20);
  expect(env.runs.map(String).sort()).toEqual(["a,b", "x", "y"]);
});

test("a recovery lookup gets its message, and decides whether it joins the run", async () => {
  const env = setupBatch();
  env.server.consumer("orders", { hold: true });
  for (const id of ["charged", "uncharged"]) await env.claimElsewhere(id);
  await advanceSeconds(31);
  env.broker.send(["charged", "uncharged", "new"]);
  env.start({ handler: withServiceBatch(env.client, env.apply, { recovery: { delayMs: 0, lookup: (_, __, { id }) => ({ found: id === "charged" }) } }) });
  await advanceSeconds(20);
  expect(env.runs.flat().sort()).toEqual(["new", "uncharged"]);
  env.expectDeliveredAckedReleased(3, 3, 0);
});

test("in observe mode, a batch has every message", async () => {
  const env = setupBatch();
  env.broker.send(["a", "a", ""]);
  env.start({ handler: withServiceBatch(env.server.client({ observe, logger: { debug: vi.fn(), warn: vi.fn() } }), env.apply) });
  await advanceSeconds(1);
  expect(env.runs).toEqual([["a", "a", ""]]);
  env.expectDeliveredAckedReleased(3, 3, 0);
});

test("a wrapper can answer itself, choose a handler, and make several calls", async () => {
  const env = setupBatch();
  const other = withServiceBatch(env.client, env.apply);
  const handle: MessageHandler["handle"] = async (call) => {
    if (call.event.id === "dropped") return { outcome: "DUPLICATE" };
    if (call.event.id.startsWith("o")) return other.handle(call);
    await env.handler.handle({ ...call, event: { ...call.event, consumer: "audit" } });
    return env.handler.handle(call);
  };
  env.broker.send(["a", "o1", "dropped", "b", "o2"]);
  env.start({ handler: { ...env.handler, handle } });
  await advanceSeconds(1);
  expect(env.runs.map(String)).toEqual(["a,b", "o1,o2", "a,b"]);
  env.expectDeliveredAckedReleased(5, 5, 0);
});

test("an around that admits one attempt at a time does not block the batch", async () => {
  const env = setupBatch();
  let last: Promise<unknown> = Promise.resolve();
  const around = <T>(_: Message, run: () => Promise<T>) => (last = last.then(run)) as Promise<T>;
  env.broker.send(["a", "b", "c"]);
  env.start({ around });
  await advanceSeconds(1);
  env.expectDeliveredAckedReleased(3, 3, 0);
});

test.each([[{}, [["a"], ["b"]], 1], [{ batchSize: 10 }, [["a", "b"]], 0]])("a wrapper that hides the batches, with %o", async (options, runs, warnings) => {
  const env = setupBatch();
  env.broker.send(["a", "b"]);
  const handler: MessageHandler = { retention: () => Promise.resolve(undefined), handle: (call) => env.handler.handle(call) };
  env.start({ handler, ...options });
  await advanceSeconds(1);
  expect(env.runs).toEqual(runs);
  expect(env.logCount("batchSize")).toBe(warnings);
});

test("a replay handles dead letters in batches", async () => {
  const env = setupBatch();
  env.broker.settings = { warnings: [], replay: true };
  env.broker.send(["a", "b"], { headers: { "warifu-reason": "HANDLER_FAILED" } }, "deadLetter");
  await Promise.all([createConsumer({ ...env.options, handler: env.handler }).replay(), advanceSeconds(1)]);
  expect(env.runs).toEqual([["a", "b"]]);
  env.expectDeliveredAckedReleased(2, 2, 0);
});

test("in a serverless function, each batch has one message", async () => {
  const env = setupBatch();
  env.broker.send(["a", "b"]);
  const batch = new Batch({ ...env.options, id: messageId(), handler: env.handler, concurrency: 1 });
  const deliveries = env.broker.queues.source.map((message) => ({ message, orderKey: "", position: message.id }));
  const [failed] = await Promise.all([batch.process(deliveries, 10_000), advanceSeconds(1)]);
  expect([failed, env.runs]).toEqual([[], [["a"], ["b"]]]);
});

test.each([
  { batchSize: 0 }, { batchSize: 1.5 }, { batchSize: 10_001 },
  { batchWaitMs: -1 }, { batchWaitMs: Infinity },
  { concurrency: 41 }, { concurrency: 1 },
])("%o is a configuration error", (options) => {
  const env = setupBatch();
  expect(() => createConsumer({ ...env.options, handler: env.handler, ...options })).toThrow(ConfigError);
});

test("batch options need a batch handler, and a batch refuses to wait for other attempts", () => {
  const env = setupBatch();
  expect(() => createConsumer({ ...env.options, batchSize: 10 })).toThrow(ConfigError);
  expect(() => createConsumer({ ...env.options, batchWaitMs: 10 })).toThrow(ConfigError);
  const waiting = { leaseMs: 10_000, waitMs: 1000 };
  expect(() => withServiceBatch(env.client, env.apply, waiting)).toThrow(ConfigError);
});
