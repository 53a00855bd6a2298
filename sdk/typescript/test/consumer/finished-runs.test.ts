import { beforeEach, expect, test, vi } from "vitest";
import { reject } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { elapse, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

/** Makes the first run take two seconds, during which a clock step ends its lease. */
async function outlastLease(error?: Error) {
  const state = { runs: 0 };
  const r = rig(async () => {
    if (++state.runs > 1) return;
    await sleep(2000);
    if (error) throw error;
  });
  r.broker.send(["a"]);
  const { stop } = r.start();
  await elapse(1);
  r.server.clock.advance(60_000);
  return { r, state, stop };
}

test.each([
  ["a duplicate took over", true, undefined, 1],
  ["another worker took over", false, undefined, 1],
  ["rejected", false, reject({}), 1],
  ["failed", true, new Error("failed"), 2],
])("a worker does not repeat a run that it has finished: %s", async (_, isDuplicate, error, runs) => {
  const { r, state } = await outlastLease(error);
  if (isDuplicate) r.broker.send(["a"]);
  else await r.claimElsewhere("a");
  await elapse(120);
  expect(state.runs).toBe(runs);
  expect(r.broker.counts.acked).toBe(r.broker.counts.delivered);
});

test("a forgotten event runs again after a finished run", async () => {
  const { r, state, stop } = await outlastLease();
  await r.claimElsewhere("a");
  await elapse(5);
  await stop();
  const event = { consumer: "orders", id: "a", digests: [{ scheme: "length", value: Uint8Array.of(0) }] };
  await Promise.all([r.client.do(event, () => undefined), elapse(1)]);
  r.server.forget("orders", "a");
  r.broker.send(["a"]);
  r.start();
  await elapse(5);
  expect(state.runs).toBe(2);
});

test("a finished run does not answer for other content", async () => {
  const { r, state, stop } = await outlastLease();
  await r.claimElsewhere("a");
  await elapse(5);
  await stop();
  const event = (length: number) => ({ consumer: "orders", id: "a", digests: [{ scheme: "length", value: Uint8Array.of(length) }] });
  await Promise.all([r.client.do(event(0), () => undefined), elapse(1)]);
  r.server.forget("orders", "a");
  await Promise.all([r.client.claim(event(1)), elapse(31)]);
  await Promise.all([r.client.claim(event(1)), elapse(31)]);
  r.broker.send(["a"], { body: Uint8Array.of(7) });
  r.start();
  await elapse(5);
  expect(state.runs).toBe(2);
});
