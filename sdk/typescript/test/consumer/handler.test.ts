import { beforeEach, expect, test, vi } from "vitest";
import { permanent, unavailable } from "../../src/consumer.js";
import { reject, retryable } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { elapse, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

const passOn = (error: unknown) => error;

test.each([
  ["unavailable", unavailable, passOn],
  ["permanent", permanent, passOn],
  ["unavailable, marked as no effect", unavailable, retryable],
  ["permanent, marked as no effect", permanent, retryable],
])("a nested verdict does not describe the outer handler: %s", async (_, inner, outer) => {
  const r = rig(() =>
    r.client.do({ consumer: "inner", id: "x" }, () => Promise.reject(inner("failed"))).catch((error: unknown) => {
      throw outer(error);
    }),
  );
  r.broker.send(["a"]);
  const { consumer } = r.start({ maxAttempts: 3 });
  await elapse(300);
  expect(consumer.stats()).toMatchObject({ failures: 3, deadLettered: 1 });
});

test.each([
  ["rejection", reject(), false, "REJECTED", 1],
  ["success in an outage", undefined, true, "SUCCEEDED", 1],
  ["no effect", retryable("late"), false, "SUCCEEDED", 2],
  ["no effect in an outage", retryable("late"), true, "SUCCEEDED", 2],
])("the outcome of an abandoned handler ends the doubt: %s", async (_, error, outage, outcome, wantRuns) => {
  let runs = 0;
  const r = rig(async () => {
    if (++runs > 1) return;
    await sleep(50_000);
    const fault = outage ? r.server.storeOutage() : undefined;
    void sleep(60_000).then(() => fault?.end());
    if (error) throw error;
  });
  r.server.consumer("orders", { hold: true });
  r.broker.send(["a"]);
  r.start({ handlerTimeoutMs: 1000 });
  await elapse(240);
  expect(r.server.lookup("orders", "a")).toMatchObject({ state: "COMPLETED", stored: { outcome } });
  expect(runs).toBe(wantRuns);
});

test.each([30, 100])("a cancellation at a hold_max of %i s is a failure", async (seconds) => {
  const r = rig((_, signal) => new Promise((_resolve, fail) => signal.addEventListener("abort", () => fail(retryable("slow")))));
  r.server.consumer("orders", { leaseMaxMs: 30_000, holdMaxMs: seconds * 1000 });
  r.broker.send(["a"]);
  const { consumer } = r.start({ retryPeriodMs: 60_000, maxAttempts: 3 });
  await elapse(4 * seconds);
  expect(consumer.stats()).toMatchObject({ failures: 3, deadLettered: 1 });
});
