import { beforeEach, expect, test, vi } from "vitest";
import { permanent, unavailable } from "../../src/consumer.js";
import { reject, retryable } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());

const rethrow = (error: unknown) => error;

// The outer error must count as an ordinary failure: it neither pauses the loop nor dead-letters at once.
// Columns: name, the inner handler's mark, and what the outer handler applies to the error.
test.each([
  ["unavailable", unavailable, rethrow],
  ["permanent", permanent, rethrow],
  ["unavailable, marked as no effect", unavailable, retryable],
  ["permanent, marked as no effect", permanent, retryable],
])("a nested do's error mark does not apply to the outer handler: %s", async (_, inner, outer) => {
  const env = setupConsumer(() =>
    env.client.do({ consumer: "inner", id: "x" }, () => Promise.reject(inner("failed"))).catch((error: unknown) => {
      throw outer(error);
    }),
  );
  env.broker.send(["a"]);
  const { consumer } = env.start({ maxAttempts: 3 });
  await advanceSeconds(300);
  expect(consumer.stats()).toMatchObject({ failures: 3, deadLettered: 1 });
});

// The handler times out after 1 s, and finishes after 50 s. Columns: name, its error, whether the store is then down, the
// stored outcome and the number of runs.
test.each([
  ["rejection", reject(), false, "REJECTED", 1],
  ["success in an outage", undefined, true, "SUCCEEDED", 1],
  ["no effect", retryable("late"), false, "SUCCEEDED", 2],
  ["no effect in an outage", retryable("late"), true, "SUCCEEDED", 2],
])("the late outcome of a timed-out handler resolves its in-doubt event: %s", async (_, error, outage, outcome, wantRuns) => {
  let runs = 0;
  const env = setupConsumer(async () => {
    if (++runs > 1) return;
    await sleep(50_000);
    const fault = outage ? env.server.storeOutage() : undefined;
    void sleep(60_000).then(() => fault?.end());
    if (error) throw error;
  });
  // Under HOLD, the lease that expires after the timeout puts the event in doubt, which blocks a new attempt.
  env.server.consumer("orders", { hold: true });
  env.broker.send(["a"]);
  env.start({ handlerTimeoutMs: 1000 });
  await advanceSeconds(240);
  expect(env.server.lookup("orders", "a")).toMatchObject({ state: "COMPLETED", stored: { outcome } });
  expect(runs).toBe(wantRuns);
});

// hold_max is the policy's limit on how long one attempt may keep renewing its lease.
test.each([30, 100])("a cancellation at a hold_max of %i s is a failure", async (seconds) => {
  const env = setupConsumer(
    (_, signal) => new Promise((_resolve, fail) => signal.addEventListener("abort", () => fail(retryable("slow")))),
  );
  env.server.consumer("orders", { leaseMaxMs: 30_000, holdMaxMs: seconds * 1000 });
  env.broker.send(["a"]);
  const { consumer } = env.start({ retryPeriodMs: 60_000, maxAttempts: 3 });
  await advanceSeconds(4 * seconds);
  expect(consumer.stats()).toMatchObject({ failures: 3, deadLettered: 1 });
});
