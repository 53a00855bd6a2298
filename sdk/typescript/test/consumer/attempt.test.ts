import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { ConfigError, HandlerTimeoutError, withInbox } from "../../src/consumer.js";
import { reject, retryable } from "../../src/index.js";
import { createInbox } from "../../src/pg.js";
import { elapse, failing, never, numbered, poisoned, rig } from "./rig.js";

// A second copy, as in an application that both imports and requires the package.
vi.resetModules();
const other = await import("../../src/consumer.js");

beforeEach(() => void vi.useFakeTimers());

test.each([true, false])("a timeout is a failure (cancellable: %s)", async (cancellable) => {
  const r = rig(async ({ id }, signal) => {
    if (!id.startsWith("hung")) return;
    await (cancellable ? sleep(Infinity, signal) : never());
    throw retryable("cancelled");
  });
  r.broker.expires = false;
  r.broker.send(numbered("e", 180).flatMap((id, i) => (i % 9 === 0 ? [`hung${id}`, id] : [id])));
  const { consumer } = r.start({ handlerTimeoutMs: 1000, maxAttempts: 2 });
  await elapse(10);
  r.expectEffects(numbered("e", 180));
  await elapse(120);
  r.expectDead(poisoned(20));
  expect(consumer.stats().abandoned === 0).toBe(cancellable);
});

test.each([
  ["returns", undefined, 1],
  ["rejects", reject(), 1],
  ["throws", new Error("late"), 2],
])("an abandoned handler that %s", async (_, error, runs) => {
  const reasons: unknown[] = [];
  const r = rig(async (_, signal) => {
    await sleep(20_000);
    reasons.push(signal.reason);
    if (error) throw error;
  });
  r.broker.send(["a"]);
  const { consumer } = r.start({ handlerTimeoutMs: 1000, maxAttempts: 2 });
  await elapse(120);
  expect(reasons).toHaveLength(runs);
  expect(reasons[0]).toBeInstanceOf(HandlerTimeoutError);
  r.expectBroker(1, 1, 0, ...poisoned(runs - 1));
  expect(consumer.stats().abandoned).toBe(0);
});

test.each([{}, { handlerTimeoutMs: 3_600_000 }])("a hung handler is reported, and shutdown is bounded: %o", async (options) => {
  const r = rig(never);
  const timers = vi.getTimerCount();
  r.broker.send(["hung"]);
  const { consumer, controller, ended } = r.start(options);
  await elapse(45);
  expect(consumer.stats().oldestMessageAgeMs).toBeGreaterThan(44_000);
  expect(r.logged('"event_id":"hung"', '"handler_running":true')).toBe(1);
  controller.abort();
  const closed = vi.fn();
  void ended.then(() => r.client.close()).then(closed);
  await elapse(29);
  expect(closed).toHaveBeenCalled();
  expect(vi.getTimerCount()).toBe(timers);
  r.expectBroker(1, 0, 1);
});

test.each([
  ["around", { around: never }],
  ["digests", { digests: never }],
  ["handler", { handler: { retention: () => Promise.resolve(undefined), handle: never } }],
])("a hung %s option does not block shutdown", async (_, options) => {
  const r = rig();
  r.broker.send(["a"]);
  const { stop } = r.start(options);
  await elapse(1);
  expect(await stop()).toBeUndefined();
  r.expectBroker(1, 0, 1);
});

test("a wrapped handler from another copy of the package times out and reports outages", async () => {
  const r = rig();
  const inner = other.withService(r.client, ({ id }) => (id === "hung" ? never() : Promise.reject(other.unavailable("down"))));
  r.broker.send(["hung", "a"]);
  r.start({ handler: { ...inner, handle: (call) => inner.handle({ ...call }) }, handlerTimeoutMs: 1000, maxAttempts: 1 });
  await elapse(60);
  expect(r.broker.queues.deadLetter.map(({ id }) => id)).toEqual(["hung"]);
});

test("the timeout bounds an inbox's wait for a connection", async () => {
  const r = rig();
  const connect = vi.fn(never);
  const handler = withInbox(createInbox({ redeliveryWindowMs: 3_600_000 }), { connect }, () => undefined);
  r.broker.send(["a"]);
  const { consumer } = r.start({ handler: { ...handler, retention: () => Promise.resolve(undefined) }, handlerTimeoutMs: 1000 });
  await elapse(20);
  expect(consumer.stats()).toMatchObject({ paused: 1, failures: 0 });
});

test.each(["skip", "orderKey"])("a %s option that throws is logged", async (setting) => {
  const r = rig();
  r.broker.send(["a"]);
  r.start({ [setting]: failing("") });
  await elapse(1);
  r.expectEffects(["a"]);
  expect(r.logged(`"setting":"${setting}"`)).toBe(1);
});

test("a handler may throw any value", async () => {
  const r = rig(failing("", Infinity, Object.create(null) as Error));
  r.broker.send(["a"]);
  r.start({ maxAttempts: 1 });
  await elapse(1);
  r.expectDead(poisoned(1));
});

test("a logger that throws in the watchdog stops the loop cleanly", async () => {
  const r = rig(never);
  r.broker.send(["a"]);
  const { stop } = r.start({ logger: { warn: () => expect.unreachable() } });
  await elapse(45);
  expect(await stop()).toBeInstanceOf(ConfigError);
  r.expectBroker(1, 0, 1);
});

test.each([false, true])("log lines name the event (hidden: %s)", async (hideEventIds) => {
  const r = rig(failing(""));
  r.server.consumer("orders", { hold: true });
  await r.claimElsewhere("secret-parked");
  await elapse(60);
  r.broker.send(["secret-poison", "secret-parked"], { key: "k" });
  r.start({ hideEventIds, maxAttempts: 5 });
  await elapse(60);
  const lines = 4 + 1 + 1; // failures, dead letter, parking
  expect([r.logged('"position":"at-k"'), r.logged("secret")]).toEqual([lines, hideEventIds ? 0 : lines]);
});
