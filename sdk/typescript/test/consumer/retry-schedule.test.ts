import { beforeEach, expect, test, vi } from "vitest";
import { retryable } from "../../src/index.js";
import { advanceSeconds, failingHandler, numberedIds, handlerFailedReasons, setupConsumer } from "./setup.js";

// A failing message is retried for the retry period, an hour by default, and is then dead-lettered. For a long wait it is
// parked (moved to a retry queue), unless it has an order key. A retryable error means no effect, and a plain one an unknown
// outcome.
beforeEach(() => void vi.useFakeTimers());

const retryPeriodMs = 600_000;

/** A consumer whose every run fails. `times` has the seconds since now. */
function alwaysFailing(error: Error) {
  const [start, times] = [Date.now(), [] as number[]];
  const env = setupConsumer(() => {
    times.push(Math.round((Date.now() - start) / 1000));
    throw error;
  });
  env.broker.expires = false;
  return { env, times };
}

// Columns: name, the handler's error, the outage in seconds, and the time by which the message must have run.
test.each([
  ["brief", retryable("down"), 25, 90],
  ["long", retryable("down"), 1800, 1980],
  ["brief, unknown outcome", new Error("down"), 130, 240],
  ["long, unknown outcome", new Error("down"), 1800, 3660],
])("one message outlasts an outage: %s", async (_, error, outage, within) => {
  const env = setupConsumer(failingHandler("", outage, error));
  env.broker.expires = false;
  env.broker.send(["a"]);
  env.start();
  await advanceSeconds(within);
  env.expectEffects(["a"]);
  env.expectDeadLetters([]);
});

// Columns: name, the consumer's options, and the message's key, a copy's header space or the policy's redelivery window.
test.each([
  ["parked", { retryPeriodMs }, {}],
  ["ordered", { retryPeriodMs }, { key: "k" }],
  ["too large to park", { retryPeriodMs }, { headerRoom: 40 }],
  ["the window is shorter", {}, { windowMs: retryPeriodMs }],
  ["with other options", { retryPeriodMs, maxAttempts: 2, retryDelayMs: 1000 }, {}],
])("retries end with the period: %s", async (_, options, { key = "", headerRoom = Infinity, windowMs = 86_400_000 }: { key?: string; headerRoom?: number; windowMs?: number }) => {
  const { env, times } = alwaysFailing(retryable("bad"));
  env.server.consumer("orders", { windowMs });
  env.broker.headerRoom = headerRoom;
  env.broker.send(["a"], { key });
  env.start(options);
  await advanceSeconds(599);
  env.expectDeadLetters([]);
  await advanceSeconds(2);
  env.expectDeadLetters(handlerFailedReasons(1));
  expect(times.length).toBeGreaterThan(11);
  expect(times.length).toBeLessThan(31);
});

test("runs that may have had an effect are spread over the period, across restarts", async () => {
  const { env, times } = alwaysFailing(new Error("bad"));
  env.broker.limit = 20;
  env.broker.send(["a"]);
  for (let n = 0; n < 7; n++) {
    const { controller, ended } = env.start();
    await advanceSeconds(540);
    controller.abort();
    await Promise.all([ended, advanceSeconds(0)]);
  }
  env.expectDeadLetters(handlerFailedReasons(1));
  // The retries come at 1/64, 1/16 and 1/4 of the hour, and at its end.
  expect(times).toEqual([0, 56, 225, 900, 3600]);
  expect(env.logCount("runs alone")).toBe(0);
});

test("a message is parked for a long wait", async () => {
  const env = setupConsumer(failingHandler(""));
  env.broker.send(["a"]);
  const { consumer } = env.start();
  await advanceSeconds(60);
  expect(consumer.stats().parked).toBe(1);
});

test.each([["k", 16], ["", 1]])("an ordered message waits in place: key %j, concurrency %i", async (key, concurrency) => {
  const env = setupConsumer(failingHandler("a", 300));
  env.broker.expires = false;
  env.broker.send(["a", "b"], { key });
  env.start({ concurrency });
  await advanceSeconds(420);
  env.expectDeliveredAckedReleased(2, 2, 0);
  expect(env.effects).toEqual(["a", "b"]);
});

// RabbitMQ takes a held message back after half of the default period.
test("the period continues after the broker takes a message back", async () => {
  const { env } = alwaysFailing(retryable("bad"));
  env.start({ retryPeriodMs });
  for (let n = 0; n < 3; n++) {
    env.broker.revoke = new AbortController();
    env.broker.send(["a"], { key: "k" });
    await advanceSeconds(240);
    env.broker.revoke.abort();
  }
  env.expectDeadLetters(handlerFailedReasons(1));
});

test("failures of parked messages do not pause the loop again", async () => {
  const { env } = alwaysFailing(retryable("bad"));
  env.broker.send(numberedIds("poison", 4));
  env.start({ retryPeriodMs });
  await advanceSeconds(960); // the pause for four events, and then the period
  env.expectDeadLetters(handlerFailedReasons(4));
  expect(env.logCount("paused until")).toBe(1);
});

test("maxAttempts limits the runs that time out", async () => {
  const env = setupConsumer(
    (_, signal) => new Promise((_resolve, reject) => signal.addEventListener("abort", () => reject(retryable("slow")))),
  );
  env.broker.expires = false;
  env.broker.send(["a"]);
  const { consumer } = env.start({ retryPeriodMs, handlerTimeoutMs: 1000 });
  await advanceSeconds(660);
  expect(consumer.stats()).toMatchObject({ failures: 5, deadLettered: 1 });
});

test("a producer cannot set the schedule", async () => {
  const env = setupConsumer(failingHandler("", 3));
  // The header forges a schedule with 9 earlier failures. The message must still be retried within seconds.
  env.broker.send(["a"], { headers: { "warifu-identity": "id=a&retry=1.1.9.9.1.1&due=1", "warifu-retry-at": "1" } });
  env.start();
  await advanceSeconds(10);
  env.expectEffects(["a"]);
});

test("an outage of Warifu does not count towards the period", async () => {
  const env = setupConsumer(failingHandler("", 420));
  env.broker.expires = false;
  env.broker.send(["a"]);
  env.start({ retryPeriodMs: 240_000 });
  await advanceSeconds(60);
  const outage = env.server.storeOutage();
  await advanceSeconds(300);
  outage.end();
  await advanceSeconds(150);
  env.expectEffects(["a"]);
});

// Columns: name, the handler's error, each worker's lifetime in seconds, the most deploys and the most retries.
test.each([
  ["no effect", retryable("bad"), 180, 6, Infinity],
  ["unknown outcome", new Error("bad"), 180, 6, 4],
  ["short-lived workers", retryable("bad"), 20, 72, Infinity],
])("deploys do not restart the period of an ordered message: %s", async (_, error, lifetime, deploysMax, retriesMax) => {
  const { env, times } = alwaysFailing(error);
  env.broker.limit = 100;
  env.broker.send(["a"], { key: "k" });
  let deploys = 0;
  for (; deploys < deploysMax && env.broker.queues.deadLetter.length === 0; deploys++) {
    const { controller, ended } = env.start({ retryPeriodMs: 720_000 });
    await advanceSeconds(lifetime);
    controller.abort();
    await Promise.all([ended, advanceSeconds(1)]);
  }
  expect(times.at(-1)).toBeGreaterThanOrEqual(720);
  expect(times.length).toBeLessThanOrEqual(deploys + retriesMax);
  env.expectDeadLetters(handlerFailedReasons(1));
});
