import { beforeEach, expect, test, vi } from "vitest";
import { reject } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

// A worker caches the outcome of a run that finished after it lost its lease, and stores that instead of running again.
beforeEach(() => void vi.useFakeTimers());

/** Makes the first run take two seconds, during which a clock step ends its lease. */
async function outlastLease(error?: Error) {
  const state = { runs: 0 };
  const env = setupConsumer(async () => {
    if (++state.runs > 1) return;
    await sleep(2000);
    if (error) throw error;
  });
  env.broker.send(["a"]);
  const { stop } = env.start();
  await advanceSeconds(1);
  env.server.clock.advance(60_000);
  return { env, state, stop };
}

// Columns: name, whether a duplicate on this worker takes over, the first run's error and the total number of runs.
test.each([
  ["a duplicate took over", true, undefined, 1],
  ["another worker took over", false, undefined, 1],
  ["rejected", false, reject({}), 1],
  ["failed", true, new Error("failed"), 2],
])("a worker does not repeat a run that it has finished: %s", async (_, isDuplicate, error, runs) => {
  const { env, state } = await outlastLease(error);
  if (isDuplicate) env.broker.send(["a"]);
  else await env.claimElsewhere("a");
  await advanceSeconds(120);
  expect(state.runs).toBe(runs);
  expect(env.broker.counts.acked).toBe(env.broker.counts.delivered);
});

test("a forgotten event runs again after a finished run", async () => {
  const { env, state, stop } = await outlastLease();
  await env.claimElsewhere("a");
  await advanceSeconds(5);
  await stop();
  const event = { consumer: "orders", id: "a", digests: [{ scheme: "length", value: Uint8Array.of(0) }] };
  await Promise.all([env.client.do(event, () => undefined), advanceSeconds(1)]);
  // An operator discards the stored outcome, so the cached one must not be used either.
  env.server.forget("orders", "a");
  env.broker.send(["a"]);
  env.start();
  await advanceSeconds(5);
  expect(state.runs).toBe(2);
});

test("a finished run is not reused for the same ID with other content", async () => {
  const { env, state, stop } = await outlastLease();
  await env.claimElsewhere("a");
  await advanceSeconds(5);
  await stop();
  const event = (length: number) => ({ consumer: "orders", id: "a", digests: [{ scheme: "length", value: Uint8Array.of(length) }] });
  await Promise.all([env.client.do(event(0), () => undefined), advanceSeconds(1)]);
  env.server.forget("orders", "a");
  // The event's digest is its body's length. Two leases expire with the new content, so the next grant is a takeover.
  await Promise.all([env.client.claim(event(1)), advanceSeconds(31)]);
  await Promise.all([env.client.claim(event(1)), advanceSeconds(31)]);
  env.broker.send(["a"], { body: Uint8Array.of(7) });
  env.start();
  await advanceSeconds(5);
  expect(state.runs).toBe(2);
});
