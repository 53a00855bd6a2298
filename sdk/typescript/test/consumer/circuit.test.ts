import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { unavailable } from "../../src/consumer.js";
import { retryable } from "../../src/index.js";
import { elapse, failing, numbered, poisoned, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

test.each([
  ["retryable", retryable("down"), 60, 300, {}],
  ["long", retryable("down"), 400, 300, {}],
  ["unknown outcome", new Error("down"), 240, 30, {}],
  ["one attempt", retryable("down"), 60, 30, { maxAttempts: 1 }],
  ["unavailable, one event", unavailable("down"), 300, 1, {}],
  ["unavailable, few events", unavailable("down"), 480, 4, {}],
  ["unavailable, serial", unavailable("down"), 300, 9, { concurrency: 1 }],
])("a handler outage discards nothing: %s", async (_, error, seconds, events, options) => {
  const r = rig(failing("", seconds, error));
  r.broker.expires = false;
  r.broker.send(numbered("e", events));
  const { consumer } = r.start(options);
  await elapse(seconds + 61);
  r.expectEffects(numbered("e", events));
  r.expectDead([]);
  expect(consumer.stats().failures).toBeLessThan(40 + seconds * 2.1);
  expect(consumer.stats()).toMatchObject({ inFlight: 0, paused: 0, waiting: 0 });
  if (events >= 30) expect(r.logged("paused until")).toBe(1);
});

test("late successes do not hide an outage", async () => {
  let slow = 0;
  const r = rig(({ id }) => (id.startsWith("slow") ? sleep(++slow * 10_000) : Promise.reject(retryable("down"))));
  r.broker.send([...numbered("slow", 12), "a", "b", "c"]);
  r.start();
  await elapse(180);
  r.expectBroker(15, 12, 0);
});

test.each([
  ["before healthy events", 50, 20, 180, {}],
  ["on a quiet queue", 4, 0, 300, {}],
  ["serial", 4, 2, 300, { concurrency: 1 }],
  ["short pause", 10, 0, 60, { maxPauseMs: 10_000 }],
  ["no pause", 50, 0, 16, { maxPauseMs: 0 }],
])("a run of poison messages is dead-lettered: %s", async (_, poison, healthy, seconds, options) => {
  const r = rig(failing("poison"));
  r.broker.expires = false;
  r.broker.send([...numbered("poison", poison), ...numbered("e", healthy)]);
  r.start({ maxAttempts: 5, ...options });
  await elapse(seconds);
  r.expectEffects(numbered("e", healthy));
  r.expectDead(poisoned(poison));
});

test("duplicates of one poison message are no outage", async () => {
  const r = rig(failing(""));
  r.broker.send(["a", "a", "a", "a"]);
  r.start({ maxAttempts: 5 });
  await elapse(20);
  r.expectDead(poisoned(4));
});

test("an outage at the end of a burst discards nothing", async () => {
  const r = rig(({ id }) => id === "quick" || sleep(1000).then(() => Promise.reject(retryable("down"))));
  r.broker.send([...numbered("e", 15), "quick"]);
  r.start();
  await elapse(60);
  r.expectBroker(16, 1, 0);
});
