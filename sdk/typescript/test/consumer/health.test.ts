import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, StalledError, unavailable } from "../../src/consumer.js";
import { sleep } from "../../src/runtime/clock.js";
import { elapse, failing, never, numbered, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

const stallTimeoutMs = 120_000;

test.each<[string, boolean, number, Parameters<typeof rig>[0], Partial<ConsumerOptions>]>([
  ["sixteen hung handlers", true, 16, never, {}],
  ["a hung ID function", true, 40, undefined, { id: never }],
  ["a hung order key function", true, 1, undefined, { orderKey: never }],
  ["fifteen hung handlers", false, 15, never, {}],
  ["no messages", false, 0, never, {}],
  ["slow handlers", false, 40, () => sleep(stallTimeoutMs - 5000), {}],
  ["an outage of the handler's database", false, 40, failing(""), {}],
  ["an unavailable ID function", false, 40, undefined, { id: () => Promise.reject(unavailable("down")) }],
])("health with %s: stalled is %s", async (_, stalled, messages, handler, options) => {
  const r = rig(handler);
  r.broker.expires = false;
  r.broker.send(numbered("e", messages));
  const { consumer } = r.start({ ...options, stallTimeoutMs });
  for (let seconds = 10; seconds < 240; seconds += 20) {
    await elapse(Math.min(seconds, 20));
    const [response, want] = [{ statusCode: 0, end: vi.fn() }, stalled && seconds > 120];
    consumer.healthHandler(undefined, response);
    expect([consumer.health() instanceof StalledError, response.statusCode], `after ${seconds} s`).toEqual([want, want ? 503 : 200]);
  }
});

test("an outage of Warifu beside one hung handler is healthy", async () => {
  const r = rig(never);
  r.broker.expires = false;
  r.broker.send(["hung"]);
  const { consumer } = r.start({ stallTimeoutMs });
  await elapse(1);
  const outage = r.server.storeOutage();
  r.broker.send(numbered("e", 40));
  await elapse(200);
  expect(consumer.health()).toBeUndefined();
  outage.end();
});

test("health recovers when a handler returns", async () => {
  const r = rig(() => sleep(360_000));
  r.broker.expires = false;
  r.broker.send(["a", "b"]);
  const { consumer } = r.start({ concurrency: 1 });
  for (const stalled of [false, true, false]) {
    await elapse(170);
    expect(consumer.health() !== undefined).toBe(stalled);
  }
});
