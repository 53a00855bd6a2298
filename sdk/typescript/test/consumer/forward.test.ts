import { beforeEach, expect, test, vi } from "vitest";
import { ConfigError, jsonField, messageId, permanent, withService } from "../../src/consumer.js";
import { elapse, failing, numbered, rig, sequence } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

test.each([
  [200, 3],
  [30, 1],
  [0, 0],
])("a dead letter with room for %i characters keeps %i headers", async (room, kept) => {
  const r = rig(failing("", Infinity, permanent("x".repeat(500))));
  r.broker.headerRoom = room;
  r.broker.send(["a"]);
  r.start();
  await elapse(1);
  expect(r.broker.queues.deadLetter.map(({ headers }) => Object.keys(headers).length)).toEqual([kept]);
  expect(r.broker.counts.acked).toBe(1);
});

test("a copy that never fits blocks no others", async () => {
  const r = rig(failing("large", Infinity, permanent("unparsable")));
  r.broker.headerRoom = -1;
  r.broker.send([...numbered("large", 20), "a"]);
  const { consumer } = r.start();
  await elapse(1);
  r.expectBroker(21, 1, 0);
  expect([consumer.stats().deadLettered, r.logged('"event_id":"large')]).toEqual([0, 20]);
});

test.each([
  ["producer's", messageId(), ["a"], []],
  ["broker's", sequence, [], [undefined]],
])("parking without headers, with the %s ID", async (_, id, effects, dead) => {
  const r = rig(failing("", 1, new Error("timeout after the charge")));
  r.server.consumer("orders", { hold: true });
  r.broker.headerRoom = 0;
  r.broker.settings = { warnings: [], topic: "orders" };
  r.broker.send(["a"], { raw: "a" });
  r.start({ id });
  await elapse(300);
  r.expectEffects([]);
  r.server.resolveRetry("orders", "a");
  await elapse(60);
  r.expectEffects(effects);
  r.expectDead(dead);
  expect(r.broker.counts.delivered).toBeLessThanOrEqual(7);
});

test.each([
  ["pointer", 5],
  ["pointer", 1],
  ["lease", 2],
])("restarts with a wrong %s do not use up a delivery limit of %i", async (wrong, limit) => {
  const r = rig();
  const options = wrong === "pointer" ? { id: jsonField("/id") } : { handler: withService(r.client, () => undefined, { leaseMs: 1 }) };
  r.broker.expires = false;
  r.broker.limit = limit;
  r.broker.send(numbered("e", 60));
  for (let n = 0; n < 20; n++) {
    const { ended } = r.start(options);
    await elapse(10);
    expect(await ended).toBeInstanceOf(ConfigError);
  }
  r.start();
  await elapse(1);
  r.expectEffects(numbered("e", 60));
});

test("a last delivery is parked without waiting for its key", async () => {
  const r = rig();
  await r.claimElsewhere("a");
  r.broker.limit = 5;
  r.broker.send(["a"], { key: "k" });
  const { consumer } = r.start();
  await elapse(0.1);
  r.broker.firstCount = 5;
  r.broker.send(["b"], { key: "k" });
  await elapse(0.1);
  expect(consumer.stats().parked).toBe(1);
});

test("a shutdown keeps trying to park a last delivery", async () => {
  const r = rig();
  r.broker.limit = r.broker.firstCount = 5;
  r.broker.failing.forward = true;
  r.broker.send(["a"]);
  const { stop } = r.start();
  await elapse(1);
  setTimeout(() => (r.broker.failing.forward = false), 10_000);
  await stop();
  expect(r.broker.queues.parking).toHaveLength(1);
});
