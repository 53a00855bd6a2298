/**
 * A lease of less than three timeouts could expire while a request waits for a frozen server. The client therefore hedges
 * its renewals: it sends another request while the first is still in flight.
 */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createClient } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { Harness, runTimersUntil, event, leaseMs, flushPending, errorFrom } from "./harness.js";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Makes the first `requests` calls of this method hang. */
function freezeFirst(harness: Harness, name: string, requests: number): void {
  harness.beforeRequest = (r) => (r.name === name && harness.requestCount(name) <= requests ? r.hang() : undefined);
}

/** Rejects if the handler loses its lease. */
function workFor(harness: Harness, shortMs: number, durationMs: number): Promise<unknown> {
  return harness.client.do(event("short"), async (_, signal) => {
    await sleep(durationMs, signal);
    signal.throwIfAborted();
  }, { leaseMs: shortMs });
}

test.each([[2000, 1], [5000, 4], [10_000, 9]])("a lease of %d ms survives %d renewals that hang", async (shortMs, frozen) => {
  const harness = new Harness();
  freezeFirst(harness, "Extend", frozen);
  expect(await runTimersUntil(workFor(harness, shortMs, 3 * shortMs))).toMatchObject({ decision: "GRANTED" });
  await harness.client.close();
  expect(vi.getTimerCount()).toBe(0);
});

// A shorter timeout would also escape a frozen server, but would lose this lease.
test("a short lease survives a slow server", async () => {
  const harness = new Harness();
  harness.beforeRequest = async (r) => {
    if (r.name === "Extend") await Promise.race([sleep(3000), r.hang()]);
  };
  expect(await runTimersUntil(workFor(harness, 10_000, 60_000))).toMatchObject({ decision: "GRANTED" });
  await runTimersUntil(harness.client.close());
});

test("a short lease does not queue behind long leases", async () => {
  const harness = new Harness();
  freezeFirst(harness, "Extend", 2);
  for (const id of ["long-1", "long-2"]) {
    void harness.client.extend(await harness.claimGrant(id)); // it only occupies a sender
    await flushPending();
  }
  expect(await runTimersUntil(workFor(harness, 3000, 10_000))).toMatchObject({ decision: "GRANTED" });
  await runTimersUntil(harness.client.close());
});

// A try times out after 5 s. The default lease is not hedged, and a short one is hedged every 500 ms.
test.each([[leaseMs, 1], [10_000, 10]])("one try to renew a lease of %d ms sends %d requests", async (ms, requests) => {
  const harness = new Harness({ retry: { tries: 1 } });
  const grant = await harness.claimGrant("e", { leaseMs: ms });
  freezeFirst(harness, "Extend", Infinity);
  const startMs = Date.now();
  expect(await errorFrom(harness.client.extend(grant))).toMatchObject({ kind: "UNAVAILABLE" });
  expect(harness.requestCount("Extend")).toBe(requests);
  expect(Date.now() - startMs).toBeLessThan(5200); // the hedges share the try's timeout
  await runTimersUntil(harness.client.close());
});

test.each([
  ["do", (harness: Harness) => workFor(harness, 2000, 0)],
  [
    "hold",
    async (harness: Harness) => harness.client.hold(
      await harness.claimGrant("short", { leaseMs: 2000 }), { leaseMs: 2000 },
    ).complete(),
  ],
])("%s renews a short lease while its completion hangs", async (_, work) => {
  const harness = new Harness();
  freezeFirst(harness, "BatchComplete", 1);
  const working = work(harness);
  await vi.advanceTimersByTimeAsync(4000);
  await using other = createClient({ transport: harness.server.transport, apiKey: harness.server.apiKey });
  expect(await other.claim(event("short"))).toMatchObject({ decision: "IN_PROGRESS" });
  await runTimersUntil(working);
  const renewals = harness.requestCount("Extend");
  await vi.advanceTimersByTimeAsync(4000);
  expect([harness.state("short"), harness.requestCount("Extend")]).toEqual(["COMPLETED", renewals]);
  await harness.client.close();
});

test("a renewal that finds its own completion does not report a lost lease", async () => {
  const harness = new Harness();
  harness.afterRequest = (r) => (r.name === "BatchComplete" && harness.requestCount(r.name) === 1 ? r.hang() : undefined);
  expect(await runTimersUntil(workFor(harness, 2000, 0))).toMatchObject({ decision: "GRANTED" });
  expect([harness.requestCount("Extend"), harness.warnings]).toEqual([1, []]);
  await harness.client.close();
});
