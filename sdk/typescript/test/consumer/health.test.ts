import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, StalledError, unavailable } from "../../src/consumer.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds, failingHandler, hang, numberedIds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());

const stallTimeoutMs = 120_000;

// Columns: name, whether health reports a stall, the number of messages, the handler and the options. The default concurrency
// is 16.
test.each<[string, boolean, number, Parameters<typeof setupConsumer>[0], Partial<ConsumerOptions>]>([
  ["sixteen hung handlers", true, 16, hang, {}],
  ["a hung ID function", true, 40, undefined, { id: hang }],
  ["a hung order key function", true, 1, undefined, { orderKey: hang }],
  ["fifteen hung handlers", false, 15, hang, {}],
  ["no messages", false, 0, hang, {}],
  ["slow handlers", false, 40, () => sleep(stallTimeoutMs - 5000), {}],
  ["an outage of the handler's database", false, 40, failingHandler(""), {}],
  ["an unavailable ID function", false, 40, undefined, { id: () => Promise.reject(unavailable("down")) }],
])("health with %s: stalled is %s", async (_, stalled, messages, handler, options) => {
  const env = setupConsumer(handler);
  env.broker.expires = false;
  env.broker.send(numberedIds("e", messages));
  const { consumer } = env.start({ ...options, stallTimeoutMs });
  for (let seconds = 10; seconds < 240; seconds += 20) {
    await advanceSeconds(Math.min(seconds, 20));
    const [response, want] = [{ statusCode: 0, end: vi.fn() }, stalled && seconds > 120];
    consumer.healthHandler(undefined, response);
    expect([consumer.health() instanceof StalledError, response.statusCode], `after ${seconds} s`).toEqual([want, want ? 503 : 200]);
  }
});

test("an outage of Warifu beside one hung handler is healthy", async () => {
  const env = setupConsumer(hang);
  env.broker.expires = false;
  env.broker.send(["hung"]);
  const { consumer } = env.start({ stallTimeoutMs });
  await advanceSeconds(1);
  const outage = env.server.storeOutage();
  env.broker.send(numberedIds("e", 40));
  await advanceSeconds(200);
  expect(consumer.health()).toBeUndefined();
  outage.end();
});

test("health recovers when a handler returns", async () => {
  const env = setupConsumer(() => sleep(360_000));
  env.broker.expires = false;
  env.broker.send(["a", "b"]);
  const { consumer } = env.start({ concurrency: 1 });
  // The checks are at 170, 340 and 510 s. The default stall timeout is 300 s, and the first handler returns at 360 s.
  for (const stalled of [false, true, false]) {
    await advanceSeconds(170);
    expect(consumer.health() !== undefined).toBe(stalled);
  }
});
