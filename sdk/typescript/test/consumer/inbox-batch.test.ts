import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, type Message, type MessageItem, permanent, unavailable, withInboxBatch } from "../../src/consumer.js";
import { createInbox } from "../../src/pg.js";
import { type HasSideRows, sideRowKey } from "../../src/pg/attempts.js";
import { sleep } from "../../src/runtime/clock.js";
import { MemoryPool } from "./memory-pool.js";
import { advanceSeconds, hang, LogEntry, numberedIds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());

type Before = (ids: string[], items: readonly MessageItem[]) => unknown;

/** The handler notes each run, writes its effects, calls `before`, and completes the items that it has not reported on. */
function setupBatch(before: Before = () => undefined) {
  const env = setupConsumer();
  const [pool, inbox, runs] = [new MemoryPool(), createInbox({ redeliveryWindowMs: 3_600_000 }), [] as string[]];
  const handler = withInboxBatch(inbox, pool.db, async (items, tx) => {
    const ids = items.map(({ message }) => message.id);
    runs.push(ids.join());
    await tx.query("EFFECT", ids);
    await before(ids, items);
    for (const item of items) if (item.message.id !== "forgotten") item.complete();
  });
  /** The first letter of an ID is its order key. */
  const sendKeyed = (...ids: string[]) => {
    for (const id of ids) env.broker.send([id], { key: id[0]! });
  };
  const setCrashes = (id: string, crashes: number) => (inbox as HasSideRows)[sideRowKey]!(pool.db, { consumer: "orders", id })
    .update((row) => ({ ...row, crashes, attempt: crashes, at: Date.now() }), new AbortController().signal);
  const start = (options: Partial<ConsumerOptions> = {}) => env.start({ handler, unorderedAcrossWorkers: true, ...options });
  return { ...env, pool, runs, handler, start, sendKeyed, setCrashes };
}

/** Fails the message's item in its first `times` runs. */
function failing(id: string, times = Infinity, error = new Error("refused")): Before {
  let left = times;
  return (ids, items) => ids.includes(id) && left-- > 0 && items[ids.indexOf(id)]!.fail(error);
}

const withPrefix = (ids: string[], prefix: string) => ids.filter((id) => id.startsWith(prefix));
const byOffset = ({ raw }: Message) => String((raw as LogEntry).offset);

test("a batch is one transaction, which gets only the new messages", async () => {
  const env = setupBatch();
  const { consumer } = env.start();
  env.broker.send(["a", "b", "a"]);
  await advanceSeconds(1);
  env.broker.send(["b", "c"]);
  env.broker.send(["a"], { body: Uint8Array.of(1) });
  await advanceSeconds(1);
  expect([env.runs, env.pool.effects, env.pool.transactions]).toEqual([["a,b", "c"], ["a", "b", "c"], 2]);
  expect(consumer.stats()).toMatchObject({ applied: 3, duplicates: 2 });
  env.expectDeliveredAckedReleased(6, 6, 0, "MISMATCH");
});

test("a batch is split until its poison message is alone, and the others have no failure", async () => {
  const env = setupBatch((ids) => {
    if (ids.includes("bad")) throw new Error("refused");
  });
  env.broker.send(["a", "b", "bad", "c"]);
  const { consumer } = env.start({ maxAttempts: 2 });
  await advanceSeconds(10);
  expect(env.runs).toEqual(["a,b,bad,c", "a,b", "bad,c", "bad", "c", "bad"]);
  expect(consumer.stats()).toMatchObject({ applied: 3, failures: 2 });
  env.expectDeliveredAckedReleased(4, 4, 0, "HANDLER_FAILED");
});

test("the copy of a failed message does not pause the loop", async () => {
  const env = setupBatch(failing("bad", 1));
  env.broker.send(["bad", "bad", "a"]);
  env.start();
  await advanceSeconds(5);
  expect(env.pool.effects).toEqual(["a", "bad"]);
  expect(env.logCount("paused")).toBe(0);
  env.expectDeliveredAckedReleased(3, 3, 0);
});

test("an unreported item is rolled back and fails", async () => {
  const env = setupBatch();
  env.broker.send(["a", "forgotten"]);
  env.start({ maxAttempts: 1 });
  await advanceSeconds(5);
  expect(env.pool.effects).toEqual(["a"]);
  env.expectDeliveredAckedReleased(2, 2, 0, "HANDLER_FAILED");
});

test("an outage is not split, and counts against no message", async () => {
  const env = setupBatch(() => {
    if (env.runs.length === 1) throw unavailable("down");
  });
  env.sendKeyed("a1", "a2", "b1");
  env.start({ maxAttempts: 1 });
  await advanceSeconds(0.2);
  expect(env.runs).toEqual(["a1,a2,b1"]);
  await advanceSeconds(10);
  expect(env.runs.slice(1).join().split(",").sort()).toEqual(["a1", "a2", "b1"]);
  expect(env.runs.slice(1)).toContainEqual(expect.stringContaining("a1,a2"));
  env.expectDeliveredAckedReleased(3, 3, 0);
});

test("hot keys fill a batch without its wait", async () => {
  const env = setupBatch();
  const ids = numberedIds("", 10).flatMap((n) => [`a${n}`, `b${n}`]);
  env.sendKeyed(...ids);
  env.start({ batchSize: 20, batchWaitMs: 60_000 });
  await advanceSeconds(1);
  expect([env.runs, env.pool.transactions]).toEqual([[ids.join()], 1]);
  env.expectDeliveredAckedReleased(20, 20, 0);
});

test("a concurrency of 1 keeps the order of the source, in batches of at most batchSize", async () => {
  const env = setupBatch(failing("e0005", 2));
  const ids = numberedIds("e", 12);
  env.broker.send(ids);
  env.start({ concurrency: 1, batchSize: 4 });
  await advanceSeconds(10);
  expect(env.pool.effects).toEqual(ids);
  expect(env.runs[0]).toBe(ids.slice(0, 4).join());
  expect(Math.max(...env.runs.map((run) => run.split(",").length))).toBe(4);
});

test.each(["a1", "a2", "a3"])("while %s fails, no later message of its key takes effect", async (id) => {
  const env = setupBatch(failing(id, 3));
  const keyA = ["a1", "a2", "a3", "a4", "a5"];
  env.sendKeyed("a1", "b1", "a2", "a3", "b2", "a4");
  env.start();
  await advanceSeconds(0.2);
  env.sendKeyed("a5", "b3");
  await advanceSeconds(0.2);
  expect(withPrefix(env.pool.effects, "a")).toEqual(keyA.slice(0, keyA.indexOf(id)));
  expect(withPrefix(env.pool.effects, "b")).toEqual(["b1", "b2", "b3"]);
  await advanceSeconds(20);
  expect(withPrefix(env.pool.effects, "a")).toEqual(keyA);
  env.expectDeliveredAckedReleased(8, 8, 0);
});

test("a key goes on after a follower is dead-lettered", async () => {
  const env = setupBatch(failing("a2", Infinity, permanent("unreadable")));
  env.sendKeyed("a1", "a2", "a3");
  const { consumer } = env.start();
  await advanceSeconds(1);
  expect(env.pool.effects).toEqual(["a1", "a3"]);
  expect(consumer.stats()).toMatchObject({ failures: 1, deadLettered: 1 });
});

test("a batch takes nothing along from behind a message that is not read yet", async () => {
  const env = setupBatch();
  env.sendKeyed("a1", "a2", "a3");
  env.start({ skip: async ({ id }) => id === "a2" && !(await sleep(1000)) });
  await advanceSeconds(2);
  expect(env.runs).toEqual(["a1", "a2,a3"]);
});

test("no message bypasses a wrapper, but around sees those that run ahead", async () => {
  const [wrapped, plain] = [setupBatch(), setupBatch()];
  const seen: string[] = [];
  wrapped.start({ handler: { ...wrapped.handler, handle: (call) => wrapped.handler.handle(call) } });
  plain.start({ around: ({ id }, run) => run().finally(() => seen.push(id)) });
  for (const env of [wrapped, plain]) env.sendKeyed("a1", "a2", "b1");
  await advanceSeconds(1);
  expect([wrapped.runs, plain.runs, seen.sort()]).toEqual([["a1,b1", "a2"], ["a1,a2,b1"], ["a1", "a2", "b1"]]);
});

test("a stop drains the open batch, and acknowledges the followers that it has run", async () => {
  const env = setupBatch(failing("b2"));
  env.sendKeyed("a1", "a2", "a3", "b1", "b2", "b3");
  const { stop } = env.start({ batchWaitMs: 600_000 });
  await advanceSeconds(1);
  expect(await stop()).toBeUndefined();
  expect(env.pool.effects).toEqual(["a1", "a2", "a3", "b1"]);
  env.expectDeliveredAckedReleased(6, 4, 2);
});

test("messages that the broker takes back during their run are duplicates afterwards", async () => {
  const env = setupBatch(() => sleep(1000));
  env.sendKeyed("a1", "a2");
  const { consumer } = env.start();
  await advanceSeconds(0.5);
  env.broker.revoke.abort();
  env.broker.revoke = new AbortController();
  env.sendKeyed("a1", "a2", "a3");
  await advanceSeconds(5);
  expect(env.pool.effects).toEqual(["a1", "a2", "a3"]);
  expect(consumer.stats()).toMatchObject({ duplicates: 2, inFlight: 0 });
  env.expectDeliveredAckedReleased(5, 3, 0);
});

test("after a timeout each message runs alone, and only that run counts", async () => {
  const env = setupBatch((ids) => ids.includes("hangs") && hang());
  env.sendKeyed("a1", "a2", "hangs");
  const { consumer } = env.start({ handlerTimeoutMs: 1000, maxAttempts: 1 });
  await advanceSeconds(20);
  expect([env.runs[0], ...env.runs.slice(1).sort()]).toEqual(["a1,a2,hangs", "a1", "a2", "hangs"]);
  expect(env.pool.effects).toEqual(["a1", "a2"]);
  expect(consumer.stats()).toMatchObject({ failures: 1, deadLettered: 1, abandoned: 2 });
});

test("the timeout limits each run", async () => {
  const env = setupBatch(async (ids) => {
    await sleep(800);
    if (ids.length > 2) throw new Error("too large");
  });
  env.broker.send(["a", "b", "c", "d"]);
  env.start({ handlerTimeoutMs: 1000 });
  await advanceSeconds(5);
  expect(env.runs).toEqual(["a,b,c,d", "a,b", "c,d"]);
});

test("redeliveries count as crashes while they run, in two more transactions", async () => {
  let during: unknown;
  const env = setupBatch(() => (during = env.pool.crashes));
  env.broker.firstCount = 2;
  env.sendKeyed("a1", "a2", "b1", "b1");
  env.start();
  await advanceSeconds(1);
  expect([during, env.pool.crashes, env.pool.transactions]).toEqual([{ a1: 1, a2: 1, b1: 1 }, {}, 3]);
  env.expectDeliveredAckedReleased(4, 4, 0);
});

test("a message that has crashed a worker twice runs alone and in its turn, and one that keeps doing so does not run", async () => {
  const env = setupBatch();
  await env.setCrashes("a2", 2);
  await env.setCrashes("kills", 4);
  env.broker.firstCount = 2;
  env.sendKeyed("a1", "a2", "a3", "b1", "kills");
  env.start();
  await advanceSeconds(30);
  expect(env.runs).toEqual(["a1,b1", "a2", "a3"]);
  expect(env.pool.crashes).toEqual({ kills: 4 });
  env.expectDeliveredAckedReleased(5, 5, 0, "CRASHED");
});

test("the crashed events of one key run in smaller batches", async () => {
  const env = setupBatch();
  const ids = ["a1", "a2", "a3", "a4", "a5", "a6"];
  for (const id of ids) await env.setCrashes(id, 1);
  env.broker.firstCount = 2;
  env.sendKeyed(...ids);
  env.start({ batchSize: 48 });
  await advanceSeconds(30);
  expect(env.runs).toEqual(["a1,a2,a3", "a4,a5,a6"]);
});

test("the check for reused positions takes one transaction", async () => {
  const env = setupBatch();
  for (const [offset, id] of numberedIds("e", 10).entries()) env.broker.send([id], { key: "k", raw: new LogEntry(offset, "t") });
  env.start({ id: byOffset });
  await advanceSeconds(1);
  expect([env.pool.effects.length, env.pool.transactions]).toEqual([10, 2]);
});

test.each([0, 1])("a message at a position from %i s ago runs before the later ones of its key", async (seconds) => {
  const env = setupBatch();
  env.start({ id: byOffset });
  env.broker.send(["old"], { key: "k", raw: new LogEntry(0, "t1") });
  await advanceSeconds(seconds);
  env.broker.send(["reused"], { key: "k", raw: new LogEntry(0, "t2") });
  env.broker.send(["next"], { key: "k", raw: new LogEntry(1, "t2") });
  await advanceSeconds(2);
  expect(env.pool.effects).toEqual(["old", "reused", "next"]);
  env.expectDeliveredAckedReleased(3, 3, 0);
});
