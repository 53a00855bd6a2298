import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { retryable } from "../../src/index.js";
import { advanceSeconds, hang, numberedIds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());

test.each([2, 27])(
  "a shutdown during an outage ends within 30 s, and logs how to resolve each event: handlers take %i s",
  async (seconds) => {
    const env = setupConsumer(() => sleep(seconds * 1000));
    env.server.consumer("orders", { hold: true, leaseMs: 60_000 });
    // The completions can neither be recorded nor be parked (published to a retry queue for the next worker).
    env.broker.releaseHangs = seconds > 2;
    env.broker.failing.forward = true;
    env.broker.send(["a", "it's b"]);
    const { controller, ended } = env.start();
    await advanceSeconds(1);
    const outage = env.server.storeOutage();
    const done = vi.fn();
    controller.abort();
    void ended.then(done);
    await advanceSeconds(29.9);
    expect(done).toHaveBeenCalledWith(undefined);
    for (const id of ["a", String.raw`'it'\\''s b'`]) expect(
      env.logCount("warifu claims resolve", `shutdown' orders ${id}`),
    ).toBe(1);
    outage.end();
  },
);

// A worker that stops during an outage parks a copy whose header carries the unrecorded completion ("done=").
test("a parked copy with a completion is acknowledged once its event is complete", async () => {
  const env = setupConsumer();
  const identity = "id=a&digest=00.length&time=&copy=1f.1&done=0b9f1d52-7c3e-4a41-9d0e-5f6a7b8c9d0e.7.SUCCEEDED&of=orders+a&result=&due=1";
  env.broker.send(
    ["a"], { headers: { "warifu-reason": "UNRECORDED", "warifu-retry-at": "1", "warifu-identity": identity } }, "parking",
  );
  env.start();
  await advanceSeconds(5);
  env.expectDeliveredAckedReleased(1, 1, 0);
  expect((await Promise.all([env.client.lookup("orders", "a"), advanceSeconds(1)]))[0].state).toBe("COMPLETED");
});

// During a rename, the worker that has stopped used an alias. The completion of another consumer's grant must count for nothing.
test.each([["an alias", "orders", []], ["another consumer", "billing", ["a"]]])("a completion was parked under %s", async (_, grantedTo, effects) => {
  const env = setupConsumer();
  const digests = [{ scheme: "length", value: new Uint8Array(1) }];
  const [result] = await Promise.all([env.client.claim({ consumer: grantedTo, id: "a", digests }), advanceSeconds(1)]);
  if (result.decision !== "GRANTED") throw new Error(`the claim was ${result.decision}`);
  const { attemptId, fence } = result.grant;
  const identity = `id=a&digest=00.length&time=&copy=1f.1&done=${attemptId}.${fence}.SUCCEEDED&of=billing+a&result=&due=1`;
  env.broker.send(["a"], { headers: { "warifu-reason": "UNRECORDED", "warifu-retry-at": "1", "warifu-identity": identity } }, "parking");
  env.start();
  await advanceSeconds(60);
  env.expectEffects(effects);
  env.expectDeliveredAckedReleased(1, 1, 0);
});

test("a shutdown records completions if the outage ends in time", async () => {
  const env = setupConsumer(() => sleep(2000));
  env.broker.send(["a"]);
  const { stop } = env.start();
  await advanceSeconds(1);
  const outage = env.server.storeOutage();
  void sleep(15_000).then(() => outage.end());
  await stop();
  env.expectDeliveredAckedReleased(1, 1, 0);
  expect(env.logCount("warifu claims")).toBe(0);
});

test.each([false, true])("a shutdown names an interrupted event: hideEventIds %s", async (hideEventIds) => {
  const env = setupConsumer(hang);
  env.broker.send(["secret"]);
  const { stop } = env.start({ hideEventIds });
  await advanceSeconds(1);
  await stop();
  expect([env.logCount("warifu claims explain --consumer=orders "), env.logCount("secret") === 0]).toEqual([1, hideEventIds]);
});

// The default drainTimeoutMs is 25 s. The warning is logged once, while the handler still runs.
test.each([[24, 0], [45, 1]])("handlers that take %i s cause %i warnings about drainTimeoutMs", async (seconds, warnings) => {
  const env = setupConsumer(() => sleep(seconds * 1000));
  env.broker.expires = false;
  env.broker.send(numberedIds("e", 40));
  env.start();
  for (const later of [27, 120]) {
    await advanceSeconds(later);
    expect(env.logCount("drainTimeoutMs", "terminationGracePeriodSeconds")).toBe(warnings);
  }
});

test("a hung handler is logged before older messages that wait", async () => {
  const env = setupConsumer(({ id }) => (id === "hung" ? hang() : Promise.reject(retryable("down"))));
  env.broker.expires = false;
  env.broker.send(numberedIds("e", 100));
  env.start({ maxAttempts: 100, retryDelayMs: 60_000, maxPauseMs: 0 });
  await advanceSeconds(2);
  env.broker.send(["hung"]);
  await advanceSeconds(35);
  expect(env.logCount("still unfinished", "hung")).toBe(1);
});

test.each(["id", "skip", "orderKey"])("a hung %s is logged and does not block the shutdown", async (option) => {
  const env = setupConsumer();
  env.broker.send(["a", "b"]);
  const { controller, ended } = env.start({ [option]: hang });
  await advanceSeconds(40);
  expect(env.logCount("still unfinished")).toBeGreaterThan(0);
  const done = vi.fn();
  controller.abort();
  void ended.then(done);
  await advanceSeconds(29.9);
  expect(done).toHaveBeenCalledWith(undefined);
  env.expectDeliveredAckedReleased(2, 0, 2);
});

test("closing the client after a shutdown does not wait for the leases", async () => {
  const env = setupConsumer(() => sleep(2000));
  env.server.consumer("orders", { leaseMs: 600_000 });
  env.broker.send(["a"]);
  const { controller, ended } = env.start();
  await advanceSeconds(1);
  const outage = env.server.storeOutage();
  const closed = vi.fn();
  controller.abort();
  void ended.then(() => env.client.close()).catch(closed);
  await advanceSeconds(60);
  expect(closed).toHaveBeenCalledWith(expect.objectContaining({ reason: "NOT_RECORDED" }));
  outage.end();
});

test("a failure report that hangs does not delay the shutdown", async () => {
  const env = setupConsumer(() => sleep(1e6));
  env.server.slow(Infinity, 60_000, "save");
  env.broker.send(["a"]);
  const { controller, ended } = env.start();
  await advanceSeconds(5);
  const stopped = vi.fn();
  void ended.then(stopped);
  controller.abort();
  await advanceSeconds(29);
  expect(stopped).toHaveBeenCalled();
});
