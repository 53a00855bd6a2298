import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { ConfigError, HandlerTimeoutError, withInbox, withService } from "../../src/consumer.js";
import { supervisorOf } from "../../src/consumer/supervisor.js";
import { reject, retryable } from "../../src/index.js";
import { createInbox } from "../../src/pg.js";
import { advanceSeconds, failingHandler, hang, numberedIds, handlerFailedReasons, setupConsumer } from "./setup.js";

// A second copy, as in an application that both imports and requires the package.
vi.resetModules();
const other = await import("../../src/consumer.js");

beforeEach(() => void vi.useFakeTimers());

test.each([true, false])(
  "a handler timeout counts as a failure, and blocks no other message (cancellable: %s)",
  async (cancellable) => {
    const env = setupConsumer(async ({ id }, signal) => {
      if (!id.startsWith("hung")) return;
      await (cancellable ? sleep(Infinity, signal) : hang());
      throw retryable("cancelled");
    });
    env.broker.expires = false;
    // One hung message precedes every ninth of the 180 healthy ones, which makes 20.
    env.broker.send(numberedIds("e", 180).flatMap((id, i) => (i % 9 === 0 ? [`hung${id}`, id] : [id])));
    const { consumer } = env.start({ handlerTimeoutMs: 1000, maxAttempts: 2 });
    await advanceSeconds(10);
    env.expectEffects(numberedIds("e", 180));
    await advanceSeconds(120);
    env.expectDeadLetters(handlerFailedReasons(20));
    expect(consumer.stats().abandoned === 0).toBe(cancellable);
  },
);

// Columns: name, the error that the handler throws after its timeout, and the number of runs.
test.each([
  ["returns", undefined, 1],
  ["rejects", reject(), 1],
  ["throws", new Error("late"), 2],
])("a timed-out handler that later %s is retried only if it failed", async (_, error, runs) => {
  const reasons: unknown[] = [];
  const env = setupConsumer(async (_, signal) => {
    await sleep(20_000);
    reasons.push(signal.reason);
    if (error) throw error;
  });
  env.broker.send(["a"]);
  const { consumer } = env.start({ handlerTimeoutMs: 1000, maxAttempts: 2 });
  await advanceSeconds(120);
  expect(reasons).toHaveLength(runs);
  expect(reasons[0]).toBeInstanceOf(HandlerTimeoutError);
  env.expectDeliveredAckedReleased(1, 1, 0, ...handlerFailedReasons(runs - 1)); // two failures end in a dead letter
  expect(consumer.stats().abandoned).toBe(0);
});

test.each([{}, { handlerTimeoutMs: 3_600_000 }])("a hung handler is reported, and shutdown is bounded: %o", async (options) => {
  const env = setupConsumer(hang);
  const timers = vi.getTimerCount();
  env.broker.send(["hung"]);
  const { consumer, controller, ended } = env.start(options);
  await advanceSeconds(45);
  expect(consumer.stats().oldestMessageAgeMs).toBeGreaterThan(44_000);
  expect(env.logCount('"event_id":"hung"', '"handler_running":true')).toBe(1);
  controller.abort();
  const closed = vi.fn();
  void ended.then(() => env.client.close()).then(closed);
  await advanceSeconds(29);
  expect(closed).toHaveBeenCalled();
  expect(vi.getTimerCount()).toBe(timers);
  env.expectDeliveredAckedReleased(1, 0, 1);
});

test.each([
  ["around", { around: hang }],
  ["digests", { digests: hang }],
  ["handler", { handler: { retention: () => Promise.resolve(undefined), handle: hang } }],
])("a hung %s option does not block shutdown", async (_, options) => {
  const env = setupConsumer();
  env.broker.send(["a"]);
  const { stop } = env.start(options);
  await advanceSeconds(1);
  expect(await stop()).toBeUndefined();
  env.expectDeliveredAckedReleased(1, 0, 1);
});

test("a wrapped handler from another copy of the package times out and reports outages", async () => {
  const env = setupConsumer();
  const inner = other.withService(env.client, ({ id }) => (id === "hung" ? hang() : Promise.reject(other.unavailable("down"))));
  env.broker.send(["hung", "a"]);
  env.start({ handler: { ...inner, handle: (call) => inner.handle({ ...call }) }, handlerTimeoutMs: 1000, maxAttempts: 1 });
  await advanceSeconds(60);
  expect(env.broker.queues.deadLetter.map(({ id }) => id)).toEqual(["hung"]);
});

test.each(["loop", "handler"])("a %s of another version stops the consumer, and loses no message", async (side) => {
  const env = setupConsumer();
  const handler = vi.fn();
  const inner = withService(env.client, handler);
  const handle: typeof inner.handle = async (call) => {
    const supervisor = supervisorOf(call);
    if (side === "handler") Object.assign(supervisor, { record: () => undefined }); // as those of 0.2.0 do
    else Object.assign(supervisor, { version: undefined });
    return inner.handle(call);
  };
  env.broker.send(["a"]);
  const { stop } = env.start({ handler: { ...inner, handle } });
  await advanceSeconds(60);
  expect(await stop()).toBeInstanceOf(ConfigError);
  expect(handler).not.toHaveBeenCalled();
  env.expectDeliveredAckedReleased(1, 0, 1);
});

test("a timeout in an inbox's wait for a connection pauses the loop, and counts no failure", async () => {
  const env = setupConsumer();
  const connect = vi.fn(hang);
  const handler = withInbox(createInbox({ redeliveryWindowMs: 3_600_000 }), { connect }, () => undefined);
  env.broker.send(["a"]);
  const { consumer } = env.start({
    handler: { ...handler, retention: () => Promise.resolve(undefined) }, handlerTimeoutMs: 1000,
  });
  await advanceSeconds(20);
  expect(consumer.stats()).toMatchObject({ paused: 1, failures: 0 });
});

test.each(["skip", "orderKey"])("a %s option that throws is logged", async (setting) => {
  const env = setupConsumer();
  env.broker.send(["a"]);
  env.start({ [setting]: failingHandler("") });
  await advanceSeconds(1);
  env.expectEffects(["a"]);
  expect(env.logCount(`"setting":"${setting}"`)).toBe(1);
});

test("a handler that throws a non-Error is dead-lettered normally", async () => {
  const env = setupConsumer(failingHandler("", Infinity, Object.create(null) as Error));
  env.broker.send(["a"]);
  env.start({ maxAttempts: 1 });
  await advanceSeconds(1);
  env.expectDeadLetters(handlerFailedReasons(1));
});

test("a logger that throws in the watchdog stops the loop cleanly", async () => {
  const env = setupConsumer(hang);
  env.broker.send(["a"]);
  const { stop } = env.start({ logger: { warn: () => expect.unreachable() } });
  await advanceSeconds(45);
  expect(await stop()).toBeInstanceOf(ConfigError);
  env.expectDeliveredAckedReleased(1, 0, 1);
});

test.each([false, true])("log lines name the event (hidden: %s)", async (hideEventIds) => {
  const env = setupConsumer(failingHandler(""));
  // Under HOLD, the expired lease puts "secret-parked" in doubt, so the loop moves it to the parking queue.
  env.server.consumer("orders", { hold: true });
  await env.claimElsewhere("secret-parked");
  await advanceSeconds(60);
  env.broker.send(["secret-poison", "secret-parked"], { key: "k" });
  env.start({ hideEventIds, maxAttempts: 5 });
  await advanceSeconds(60);
  const lines = 4 + 1 + 1; // 4 retries and 1 dead letter for "secret-poison", and 1 parking for "secret-parked"
  expect([env.logCount('"position":"at-k"'), env.logCount("secret")]).toEqual([lines, hideEventIds ? 0 : lines]);
});
