import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { retryable } from "../../src/index.js";
import { crash } from "./crashes.js";
import { elapse, never, numbered, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

test.each([2, 27])("a shutdown during an outage has one deadline: handlers take %i s", async (seconds) => {
  const r = rig(() => sleep(seconds * 1000));
  r.server.consumer("orders", { hold: true, leaseMs: 60_000 });
  r.broker.releaseHangs = seconds > 2;
  r.broker.failing.forward = true;
  r.broker.send(["a", "it's b"]);
  const { controller, ended } = r.start();
  await elapse(1);
  const outage = r.server.storeOutage();
  const done = vi.fn();
  controller.abort();
  void ended.then(done);
  await elapse(29.9);
  expect(done).toHaveBeenCalledWith(undefined);
  for (const id of ["a", String.raw`'it'\\''s b'`]) expect(r.logged("warifu claims resolve", `shutdown' orders ${id}`)).toBe(1);
  outage.end();
});

// A released consumer runs this test too. It ignores the completion, and must still handle the copy.
test("a parked copy with a completion is acknowledged once its event is complete", async () => {
  const r = rig();
  const identity = "id=a&digest=00.length&time=&copy=1f.1&done=0b9f1d52-7c3e-4a41-9d0e-5f6a7b8c9d0e.7.SUCCEEDED&of=orders+a&result=&due=1";
  r.broker.send(["a"], { headers: { "warifu-reason": "UNRECORDED", "warifu-retry-at": "1", "warifu-identity": identity } }, "parking");
  r.start();
  await elapse(5);
  r.expectBroker(1, 1, 0);
  expect((await Promise.all([r.client.lookup("orders", "a"), elapse(1)]))[0].state).toBe("COMPLETED");
});

test("a shutdown records completions if the outage ends in time", async () => {
  const r = rig(() => sleep(2000));
  r.broker.send(["a"]);
  const { stop } = r.start();
  await elapse(1);
  const outage = r.server.storeOutage();
  void sleep(15_000).then(() => outage.end());
  await stop();
  r.expectBroker(1, 1, 0);
  expect(r.logged("warifu claims")).toBe(0);
});

test.each([false, true])("a shutdown names an interrupted event: hideEventIds %s", async (hideEventIds) => {
  const r = rig(never);
  r.broker.send(["secret"]);
  const { stop } = r.start({ hideEventIds });
  await elapse(1);
  await stop();
  expect([r.logged("warifu claims explain --consumer=orders "), r.logged("secret") === 0]).toEqual([1, hideEventIds]);
});

test.each([[24, 0], [45, 1]])("handlers that take %i s cause %i warnings about drainTimeoutMs", async (seconds, warnings) => {
  const r = rig(() => sleep(seconds * 1000));
  r.broker.expires = false;
  r.broker.send(numbered("e", 40));
  r.start();
  for (const later of [27, 120]) {
    await elapse(later);
    expect(r.logged("drainTimeoutMs", "terminationGracePeriodSeconds")).toBe(warnings);
  }
});

test("a hung handler is logged before older messages that wait", async () => {
  const r = rig(({ id }) => (id === "hung" ? never() : Promise.reject(retryable("down"))));
  r.broker.expires = false;
  r.broker.send(numbered("e", 100));
  r.start({ maxAttempts: 100, retryDelayMs: 60_000, maxPauseMs: 0 });
  await elapse(2);
  r.broker.send(["hung"]);
  await elapse(35);
  expect(r.logged("still unfinished", "hung")).toBe(1);
});

test.each(["id", "skip", "orderKey"])("a hung %s is logged and does not block the shutdown", async (option) => {
  const r = rig();
  r.broker.send(["a", "b"]);
  const { controller, ended } = r.start({ [option]: never });
  await elapse(40);
  expect(r.logged("still unfinished")).toBeGreaterThan(0);
  const done = vi.fn();
  controller.abort();
  void ended.then(done);
  await elapse(29.9);
  expect(done).toHaveBeenCalledWith(undefined);
  r.expectBroker(2, 0, 2);
});

test("closing the client after a shutdown does not wait for the leases", async () => {
  const r = rig(() => sleep(2000));
  r.server.consumer("orders", { leaseMs: 600_000 });
  r.broker.send(["a"]);
  const { controller, ended } = r.start();
  await elapse(1);
  const outage = r.server.storeOutage();
  const closed = vi.fn();
  controller.abort();
  void ended.then(() => r.client.close()).catch(closed);
  await elapse(60);
  expect(closed).toHaveBeenCalledWith(expect.objectContaining({ reason: "NOT_RECORDED" }));
  outage.end();
});

test("a crash marker whose release hangs does not delay the shutdown", async () => {
  const r = rig(() => {
    vi.spyOn(r.client, "release").mockImplementation(() => sleep(5000).then(() => undefined));
    return sleep(1e6);
  });
  await crash(r, 2, ["a"]);
  r.broker.send(["a"]);
  const { controller, ended } = r.start();
  await elapse(5);
  const stopped = vi.fn();
  void ended.then(stopped);
  controller.abort();
  await elapse(29);
  expect(stopped).toHaveBeenCalled();
});
