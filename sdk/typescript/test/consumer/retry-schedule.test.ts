import { beforeEach, expect, test, vi } from "vitest";
import { retryable } from "../../src/index.js";
import { elapse, failing, numbered, poisoned, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

const retryPeriodMs = 600_000;

/** A consumer whose every run fails. `times` has the seconds since now. */
function alwaysFailing(error: Error) {
  const [start, times] = [Date.now(), [] as number[]];
  const r = rig(() => {
    times.push(Math.round((Date.now() - start) / 1000));
    throw error;
  });
  r.broker.expires = false;
  return { r, times };
}

test.each([
  ["brief", retryable("down"), 25, 90],
  ["long", retryable("down"), 1800, 1980],
  ["brief, unknown outcome", new Error("down"), 130, 240],
  ["long, unknown outcome", new Error("down"), 1800, 3660],
])("one message outlasts an outage: %s", async (_, error, outage, within) => {
  const r = rig(failing("", outage, error));
  r.broker.expires = false;
  r.broker.send(["a"]);
  r.start();
  await elapse(within);
  r.expectEffects(["a"]);
  r.expectDead([]);
});

test.each([
  ["parked", { retryPeriodMs }, {}],
  ["ordered", { retryPeriodMs }, { key: "k" }],
  ["too large to park", { retryPeriodMs }, { headerRoom: 40 }],
  ["the window is shorter", {}, { windowMs: retryPeriodMs }],
  ["with other options", { retryPeriodMs, maxAttempts: 2, retryDelayMs: 1000 }, {}],
])("retries end with the period: %s", async (_, options, { key = "", headerRoom = Infinity, windowMs = 86_400_000 }: { key?: string; headerRoom?: number; windowMs?: number }) => {
  const { r, times } = alwaysFailing(retryable("bad"));
  r.server.consumer("orders", { windowMs });
  r.broker.headerRoom = headerRoom;
  r.broker.send(["a"], { key });
  r.start(options);
  await elapse(599);
  r.expectDead([]);
  await elapse(2);
  r.expectDead(poisoned(1));
  expect(times.length).toBeGreaterThan(11);
  expect(times.length).toBeLessThan(31);
});

test("runs that may have had an effect are spread over the period, across restarts", async () => {
  const { r, times } = alwaysFailing(new Error("bad"));
  r.broker.limit = 20;
  r.broker.send(["a"]);
  for (let n = 0; n < 7; n++) {
    const { controller, ended } = r.start();
    await elapse(540);
    controller.abort();
    await Promise.all([ended, elapse(0)]);
  }
  r.expectDead(poisoned(1));
  expect(times).toEqual([0, 56, 225, 900, 3600]);
  expect(r.logged("runs alone")).toBe(0);
});

test.each([{ maxAttempts: 5 }, { retryDelayMs: 1000 }, { maxPauseMs: 3_600_000 }])("%o without a period counts attempts", async (options) => {
  const r = rig(failing(""));
  r.broker.send(["a"]);
  r.start(options);
  await elapse(16);
  r.expectBroker(1, 1, 0, "HANDLER_FAILED");
});

test("a long wait releases the source message", async () => {
  const r = rig(failing(""));
  r.broker.send(["a"]);
  const { consumer } = r.start();
  await elapse(60);
  expect(consumer.stats().parked).toBe(1);
});

test.each([["k", 16], ["", 1]])("an ordered message waits in place: key %j, concurrency %i", async (key, concurrency) => {
  const r = rig(failing("a", 300));
  r.broker.expires = false;
  r.broker.send(["a", "b"], { key });
  r.start({ concurrency });
  await elapse(420);
  r.expectBroker(2, 2, 0);
  expect(r.effects).toEqual(["a", "b"]);
});

// RabbitMQ takes a held message back after half of the default period.
test("the period continues after the broker takes a message back", async () => {
  const { r } = alwaysFailing(retryable("bad"));
  r.start({ retryPeriodMs });
  for (let n = 0; n < 3; n++) {
    r.broker.revoke = new AbortController();
    r.broker.send(["a"], { key: "k" });
    await elapse(240);
    r.broker.revoke.abort();
  }
  r.expectDead(poisoned(1));
});

test("parked failures are no outage", async () => {
  const { r } = alwaysFailing(retryable("bad"));
  r.broker.send(numbered("poison", 4));
  r.start({ retryPeriodMs });
  await elapse(960); // the pause for four events, and then the period
  r.expectDead(poisoned(4));
  expect(r.logged("paused until")).toBe(1);
});

test("maxAttempts limits the runs that time out", async () => {
  const r = rig((_, signal) => new Promise((_resolve, reject) => signal.addEventListener("abort", () => reject(retryable("slow")))));
  r.broker.expires = false;
  r.broker.send(["a"]);
  const { consumer } = r.start({ retryPeriodMs, handlerTimeoutMs: 1000 });
  await elapse(660);
  expect(consumer.stats()).toMatchObject({ failures: 5, deadLettered: 1 });
});

test("a producer cannot set the schedule", async () => {
  const r = rig(failing("", 3));
  r.broker.send(["a"], { headers: { "warifu-identity": "id=a&retry=1.1.9.9.1.1&due=1", "warifu-retry-at": "1" } });
  r.start();
  await elapse(10);
  r.expectEffects(["a"]);
});

test("an outage of Warifu does not count towards the period", async () => {
  const r = rig(failing("", 420));
  r.broker.expires = false;
  r.broker.send(["a"]);
  r.start({ retryPeriodMs: 240_000 });
  await elapse(60);
  const outage = r.server.storeOutage();
  await elapse(300);
  outage.end();
  await elapse(150);
  r.expectEffects(["a"]);
});

test.each([
  ["no effect", retryable("bad"), 180, 6, Infinity],
  ["unknown outcome", new Error("bad"), 180, 6, 4],
  ["short-lived workers", retryable("bad"), 20, 72, Infinity],
])("deploys do not restart the period of an ordered message: %s", async (_, error, lifetime, deploysMax, retriesMax) => {
  const { r, times } = alwaysFailing(error);
  r.broker.limit = 100;
  r.broker.send(["a"], { key: "k" });
  let deploys = 0;
  for (; deploys < deploysMax && r.broker.queues.deadLetter.length === 0; deploys++) {
    const { controller, ended } = r.start({ retryPeriodMs: 720_000 });
    await elapse(lifetime);
    controller.abort();
    await Promise.all([ended, elapse(1)]);
  }
  expect(deploys).toBeGreaterThanOrEqual(720 / lifetime);
  expect(times.length).toBeLessThanOrEqual(deploys + retriesMax);
  r.expectDead(poisoned(1));
});
