/** Tests the timing and the requests of `doBatch`, with fake timers and the memory server. */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Barrier } from "../../src/batch-call/barrier.js";
import { planWaves, positionOf } from "../../src/batch-call/order.js";
import { isNotRun } from "../../src/batch-call/seats.js";
import { type GrantedItem, retryable } from "../../src/index.js";
import { observe } from "../../src/observe.js";
import { sleep } from "../../src/runtime/clock.js";
import { createMemoryServer } from "../../src/testing.js";
import { badError, eventsOf, idsOf, summaryOf } from "../batch-results.js";
import { Harness, event, leaseMs, runTimersUntil } from "./harness.js";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

function completeAll(items: readonly GrantedItem[]): void {
  for (const item of items) item.complete();
}

/** The number of items in each request whose name ends with `name`. */
function sizesOf(harness: Harness, name: string): number[] {
  const requests = harness.requests.filter((r) => r.name.endsWith(name));
  return requests.map((r) => (r.message as { items?: unknown[] }).items?.length ?? 1);
}

test("claims and completions go in full parts, and all leases renew together", async () => {
  const harness = new Harness({ batching: { itemsMax: 10 } });
  const events = Array.from({ length: 12 }, (_, i) => event(String(i)));
  const handler = vi.fn(async (items: readonly GrantedItem[]) => {
    await sleep(leaseMs * 1.5);
    completeAll(items);
  });
  const results = await runTimersUntil(harness.client.doBatch(events, handler));
  expect([handler.mock.calls.length, new Set(results.map(summaryOf))]).toEqual([1, new Set(["GRANTED"])]);
  expect([sizesOf(harness, "Claim"), sizesOf(harness, "Complete")]).toEqual([[10, 2], [10, 2]]);
  expect(new Set(sizesOf(harness, "Extend"))).toEqual(new Set([10, 2]));
});

test("an item's signal reports its own lease, and the handler's aborts once all are lost", async () => {
  const harness = new Harness();
  const seen: boolean[][] = [];
  await runTimersUntil(harness.client.doBatch([event("a"), event("b")], async (items, signal) => {
    const aborted = vi.fn();
    signal.addEventListener("abort", aborted);
    for (const { grant } of items) {
      await harness.client.release(grant);
      await sleep(leaseMs / 2);
      seen.push([aborted.mock.calls.length > 0, ...items.map((item) => item.signal.aborted)]);
    }
  }));
  expect(seen).toEqual([[false, true, false], [true, true, true]]);
});

test("timeoutMs limits all runs together", async () => {
  const batch = new Harness().client.doBatch(eventsOf("billing", "a:k b:k c:k"), async (items, signal) => {
    if (!(await sleep(600, signal))) throw retryable(badError());
    completeAll(items);
  }, { timeoutMs: 1000 });
  expect((await runTimersUntil(batch)).map(summaryOf)).toEqual(["GRANTED", "BAD", "BLOCKED"]);
});

test("a call that is over 5 s late gets a later run, which does not overlap the first", async () => {
  const barrier = new Barrier<{ event: { id: string } }>();
  const { signal } = new AbortController();
  const startMs = Date.now();
  const runs: [string, number][] = [];
  const calls = Object.entries({ a: 4000, b: 0, c: 6000, d: 20_000 }).map(([id, delayMs]) => barrier.join(async (take) => {
    await sleep(delayMs);
    return take({ value: { event: { id } }, signal });
  }));
  await runTimersUntil(Promise.all([...calls, barrier.run(async (items) => {
    runs.push([idsOf(items), Math.round((Date.now() - startMs) / 1000)]);
    await sleep(8000);
    for (const item of items) item.complete();
  })]));
  expect(runs).toEqual([["ab", 5], ["c", 13], ["d", 21]]);
});

test("a seat is told of each run that includes it, and withdraws if it aborts between runs", async () => {
  const barrier = new Barrier<object>();
  const seats = [0, 1].map(() => ({ abort: new AbortController(), started: vi.fn() }));
  const calls = seats.map(({ abort, started }) => barrier.join((take) => take({ value: {}, signal: abort.signal, started })));
  const errors = Promise.all(calls.map((call) => call.catch(isNotRun)));
  await barrier.run((items) => {
    if (items.length === 1) seats[1]!.abort.abort();
    throw retryable(badError());
  });
  expect([await errors, seats.map(({ started }) => started.mock.calls.length)]).toEqual([[false, true], [2, 1]]);
});

test("a wave follows the earlier events of its keys and copies, and has at most 10,000 events", () => {
  const waves = planWaves(eventsOf("c", "a:1 b:1 c b:2 d:2 e:3").map(positionOf));
  expect(waves.map((wave) => wave.map(({ index }) => index))).toEqual([[0, 2, 5], [1], [3], [4]]);
  const many = Array.from({ length: 10_001 }, (_, i) => positionOf(event(String(i)), i));
  expect(planWaves(many).map((wave) => wave.length)).toEqual([10_000, 1]);
});

test("in observe mode every event runs, even a duplicate", async () => {
  const client = createMemoryServer().client({ observe, logger: { debug: vi.fn(), warn: vi.fn() } });
  const handler = vi.fn(completeAll);
  for (let i = 0; i < 2; i++) {
    const results = await runTimersUntil(client.doBatch([event("a"), event("b")], handler));
    expect(results.map(summaryOf)).toEqual(["UNPROTECTED", "UNPROTECTED"]);
  }
  expect(handler.mock.calls.map(([items]) => idsOf(items))).toEqual(["ab", "ab"]);
  await runTimersUntil(client.close());
});
