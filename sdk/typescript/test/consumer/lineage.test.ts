import { beforeEach, expect, test, vi } from "vitest";
import { retryable } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds, failingHandler, handlerFailedReasons, setupConsumer } from "./setup.js";

// The loop parks a failed message by publishing a copy to a retry queue. A lineage is the chain of such copies of one message.
// A lost publish confirmation can store a copy twice, so the loop drops a duplicate whose successor is already parked.
beforeEach(() => void vi.useFakeTimers());

function setupFailingFor(seconds: number, error = retryable("failed") as Error) {
  const env = setupConsumer(failingHandler("", seconds, error));
  env.broker.expires = false;
  env.broker.send(["a"]);
  return env;
}

// Columns: name, the handler's error, and whether an expired lease puts the event in doubt until `resolveRetry`.
test.each([
  ["retried", retryable("failed"), false],
  ["in doubt", new Error("failed"), true],
])("repeated publishes do not multiply parked copies: %s", async (_, error, hold) => {
  const env = setupFailingFor(360, error);
  env.server.consumer("orders", { hold });
  env.broker.publishesTwice = true;
  env.start();
  await advanceSeconds(360);
  // If both duplicates were parked again, their number would double in each round.
  expect(env.broker.counts.delivered).toBeLessThanOrEqual(30);
  if (hold) env.server.resolveRetry("orders", "a");
  await advanceSeconds(180);
  env.expectEffects(["a"]);
});

test("a copy is dropped only for a confirmed successor", async () => {
  const env = setupFailingFor(360);
  env.broker.publishesTwice = true;
  const { stop } = env.start();
  await advanceSeconds(120);
  env.broker.failing.forward = true;
  await advanceSeconds(180);
  await stop();
  // No successor could be published, so neither duplicate is acknowledged.
  expect(env.broker.counts.delivered - env.broker.counts.acked).toBe(2);
});

test("a copy of another lineage is kept", async () => {
  const env = setupFailingFor(Infinity);
  env.start({ retryPeriodMs: 600_000 });
  await advanceSeconds(300);
  env.broker.send(["a"]);
  await advanceSeconds(1200);
  env.expectDeadLetters(handlerFailedReasons(2));
});

test("a copy that fails during a shutdown is parked again", async () => {
  const env = setupConsumer(async () => {
    await sleep(2000);
    throw new Error("failed");
  });
  // "copy=f.1" is the first copy of the lineage "f".
  env.broker.send(["a"], { headers: { "warifu-retry-at": "1", "warifu-identity": "id=a&copy=f.1&due=1" } }, "parking");
  const { stop } = env.start();
  await advanceSeconds(1);
  await stop();
  env.expectDeliveredAckedReleased(1, 1, 0);
  expect(env.broker.queues.parking[0]?.headers["warifu-identity"]).toContain("&copy=f.2&");
});

test("only one duplicate retries an unconfirmed copy", async () => {
  const env = setupFailingFor(Infinity);
  env.start();
  await advanceSeconds(180);
  env.broker.failing.confirmation = true;
  env.broker.forwards = 0;
  await advanceSeconds(150);
  const before = env.broker.forwards;
  expect(before).toBeGreaterThan(10);
  expect(before).toBeLessThan(70); // after the first few, at most one every 2.5 s
  env.broker.revoke.abort();
  await advanceSeconds(1);
  expect(env.broker.forwards).toBe(before);
});
