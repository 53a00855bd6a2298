import { beforeEach, expect, test, vi } from "vitest";
import { retryable } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { elapse, failing, poisoned, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

function failingFor(seconds: number, error = retryable("failed") as Error) {
  const r = rig(failing("", seconds, error));
  r.broker.expires = false;
  r.broker.send(["a"]);
  return r;
}

test.each([
  ["retried", retryable("failed"), false],
  ["in doubt", new Error("failed"), true],
])("repeated publishes do not multiply parked copies: %s", async (_, error, hold) => {
  const r = failingFor(360, error);
  r.server.consumer("orders", { hold });
  r.broker.publishesTwice = true;
  r.start();
  await elapse(360);
  expect(r.broker.counts.delivered).toBeLessThanOrEqual(30);
  if (hold) r.server.resolveRetry("orders", "a");
  await elapse(180);
  r.expectEffects(["a"]);
});

test("a copy is dropped only for a confirmed successor", async () => {
  const r = failingFor(360);
  r.broker.publishesTwice = true;
  const { stop } = r.start();
  await elapse(120);
  r.broker.failing.forward = true;
  await elapse(180);
  await stop();
  expect(r.broker.counts.delivered - r.broker.counts.acked).toBe(2);
});

test("a copy of another lineage is kept", async () => {
  const r = failingFor(Infinity);
  r.start({ retryPeriodMs: 600_000 });
  await elapse(300);
  r.broker.send(["a"]);
  await elapse(1200);
  r.expectDead(poisoned(2));
});

test("a copy that fails during a shutdown is parked again", async () => {
  const r = rig(async () => {
    await sleep(2000);
    throw new Error("failed");
  });
  r.broker.send(["a"], { headers: { "warifu-retry-at": "1", "warifu-identity": "id=a&copy=f.1&due=1" } }, "parking");
  const { stop } = r.start();
  await elapse(1);
  await stop();
  r.expectBroker(1, 1, 0);
  expect(r.broker.queues.parking[0]?.headers["warifu-identity"]).toContain("&copy=f.2&");
});

test("only one duplicate retries an unconfirmed copy", async () => {
  const r = failingFor(Infinity);
  r.start();
  await elapse(180);
  r.broker.failing.confirmation = true;
  r.broker.forwards = 0;
  await elapse(150);
  const before = r.broker.forwards;
  expect(before).toBeGreaterThan(10);
  expect(before).toBeLessThan(70); // after the first few, at most one every 2.5 s
  r.broker.revoke.abort();
  await elapse(1);
  expect(r.broker.forwards).toBe(before);
});
