import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { unavailable } from "../../src/consumer.js";
import { retryable } from "../../src/index.js";
import { advanceSeconds, failingHandler, numberedIds, handlerFailedReasons, setupConsumer } from "./setup.js";

// When many handlers fail together, the loop treats that as an outage and pauses instead of dead-lettering.
beforeEach(() => void vi.useFakeTimers());

// Columns: name, the handler's error, the outage in seconds, the number of events and the consumer's options.
test.each([
  ["retryable", retryable("down"), 60, 300, {}],
  ["long", retryable("down"), 400, 300, {}],
  ["unknown outcome", new Error("down"), 240, 30, { maxAttempts: 5 }],
  ["one attempt", retryable("down"), 60, 30, { maxAttempts: 1 }],
  ["unavailable, one event", unavailable("down"), 300, 1, {}],
  ["unavailable, few events", unavailable("down"), 480, 4, {}],
  ["unavailable, serial", unavailable("down"), 300, 9, { concurrency: 1 }],
])("a handler outage dead-letters nothing: %s", async (_, error, seconds, events, options) => {
  const env = setupConsumer(failingHandler("", seconds, error));
  env.broker.expires = false;
  env.broker.send(numberedIds("e", events));
  const { consumer } = env.start(options);
  await advanceSeconds(seconds + 61);
  env.expectEffects(numberedIds("e", events));
  env.expectDeadLetters([]);
  // A paused loop only probes, so the failures grow with the outage's length and not with the number of events.
  expect(consumer.stats().failures).toBeLessThan(40 + seconds * 2.1);
  expect(consumer.stats()).toMatchObject({ inFlight: 0, paused: 0, waiting: 0 });
  if (events >= 30) expect(env.logCount("paused until")).toBe(1);
});

test("late successes do not hide an outage", async () => {
  let slow = 0;
  const env = setupConsumer(({ id }) => (id.startsWith("slow") ? sleep(++slow * 10_000) : Promise.reject(retryable("down"))));
  env.broker.send([...numberedIds("slow", 12), "a", "b", "c"]);
  env.start();
  await advanceSeconds(180);
  // The 12 slow messages succeed. The 3 that fail are still held, and are not dead-lettered.
  env.expectDeliveredAckedReleased(15, 12, 0);
});

// Columns: name, poison messages, healthy messages, the time allowed in seconds and the consumer's options.
test.each([
  ["before healthy events", 50, 20, 180, {}],
  ["on a quiet queue", 4, 0, 300, {}],
  ["serial", 4, 2, 300, { concurrency: 1 }],
  ["short pause", 10, 0, 60, { maxPauseMs: 10_000 }],
  ["no pause", 50, 0, 16, { maxPauseMs: 0 }],
])("a run of poison messages is dead-lettered: %s", async (_, poison, healthy, seconds, options) => {
  const env = setupConsumer(failingHandler("poison"));
  env.broker.expires = false;
  env.broker.send([...numberedIds("poison", poison), ...numberedIds("e", healthy)]);
  env.start({ maxAttempts: 5, ...options });
  await advanceSeconds(seconds);
  env.expectEffects(numberedIds("e", healthy));
  env.expectDeadLetters(handlerFailedReasons(poison));
});

test("duplicates of one poison message do not count as an outage", async () => {
  const env = setupConsumer(failingHandler(""));
  env.broker.send(["a", "a", "a", "a"]);
  env.start({ maxAttempts: 5 });
  await advanceSeconds(20);
  env.expectDeadLetters(handlerFailedReasons(4));
});

test("an outage at the end of a burst dead-letters nothing", async () => {
  const env = setupConsumer(({ id }) => id === "quick" || sleep(1000).then(() => Promise.reject(retryable("down"))));
  env.broker.send([...numberedIds("e", 15), "quick"]);
  env.start();
  await advanceSeconds(60);
  env.expectDeliveredAckedReleased(16, 1, 0);
});

// Each run with an unknown outcome may repeat an effect, so a pause adds none. The outage outlasts the retry period.
test("while new events keep failing, the earlier ones keep their runs for the end of the outage", async () => {
  const [ids, end, failures] = [numberedIds("e", 20), Date.now() + 18 * 45_000, new Map<string, number>()];
  const env = setupConsumer(({ id }) => {
    if (Date.now() >= end) return;
    failures.set(id, (failures.get(id) ?? 0) + 1);
    throw new Error("down");
  });
  env.broker.expires = false;
  env.start({ retryPeriodMs: 600_000 });
  for (const id of ids) {
    env.broker.send([id]);
    await advanceSeconds(45);
  }
  await advanceSeconds(600);
  env.expectEffects(ids);
  env.expectDeadLetters([]);
  expect(Math.max(...failures.values())).toBeLessThanOrEqual(3);
});
