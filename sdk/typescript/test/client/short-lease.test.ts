/** A lease of less than three timeouts could expire while a request waits for a frozen server. */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createClient } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { Scene, ended, event, leaseMs, settle, thrown } from "./scene.js";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

function freezeFirst(scene: Scene, name: string, requests: number): void {
  scene.before = (r) => (r.name === name && scene.count(name) <= requests ? r.hang() : undefined);
}

/** Rejects if the handler loses its lease. */
function workFor(scene: Scene, shortMs: number, durationMs: number): Promise<unknown> {
  return scene.client.do(event("short"), async (_, signal) => {
    await sleep(durationMs, signal);
    signal.throwIfAborted();
  }, { leaseMs: shortMs });
}

test.each([[2000, 1], [5000, 4], [10_000, 9]])("a lease of %d ms survives %d renewals that hang", async (shortMs, frozen) => {
  const scene = new Scene();
  freezeFirst(scene, "Extend", frozen);
  expect(await ended(workFor(scene, shortMs, 3 * shortMs))).toMatchObject({ decision: "GRANTED" });
  await scene.client.close();
  expect(vi.getTimerCount()).toBe(0);
});

// A shorter timeout would also escape a frozen server, but would lose this lease.
test("a short lease survives a slow server", async () => {
  const scene = new Scene();
  scene.before = async (r) => {
    if (r.name === "Extend") await Promise.race([sleep(3000), r.hang()]);
  };
  expect(await ended(workFor(scene, 10_000, 60_000))).toMatchObject({ decision: "GRANTED" });
  await ended(scene.client.close());
});

test("a short lease does not queue behind long leases", async () => {
  const scene = new Scene();
  freezeFirst(scene, "Extend", 2);
  for (const id of ["long-1", "long-2"]) {
    void scene.client.extend(await scene.granted(id)); // it only occupies a sender
    await settle();
  }
  expect(await ended(workFor(scene, 3000, 10_000))).toMatchObject({ decision: "GRANTED" });
  await ended(scene.client.close());
});

test.each([[leaseMs, 1], [10_000, 10]])("one try to renew a lease of %d ms sends %d requests", async (ms, requests) => {
  const scene = new Scene({ retry: { tries: 1 } });
  const grant = await scene.granted("e", { leaseMs: ms });
  freezeFirst(scene, "Extend", Infinity);
  const beganMs = Date.now();
  expect(await thrown(scene.client.extend(grant))).toMatchObject({ kind: "UNAVAILABLE" });
  expect(scene.count("Extend")).toBe(requests);
  expect(Date.now() - beganMs).toBeLessThan(5200); // the hedges share the try's timeout
  await ended(scene.client.close());
});

test.each([
  ["do", (scene: Scene) => workFor(scene, 2000, 0)],
  ["hold", async (scene: Scene) => scene.client.hold(await scene.granted("short", { leaseMs: 2000 }), { leaseMs: 2000 }).complete()],
])("%s renews a short lease while its completion hangs", async (_, work) => {
  const scene = new Scene();
  freezeFirst(scene, "BatchComplete", 1);
  const working = work(scene);
  await vi.advanceTimersByTimeAsync(4000);
  await using other = createClient({ transport: scene.server.transport, apiKey: scene.server.apiKey });
  expect(await other.claim(event("short"))).toMatchObject({ decision: "IN_PROGRESS" });
  await ended(working);
  const renewals = scene.count("Extend");
  await vi.advanceTimersByTimeAsync(4000);
  expect([scene.state("short"), scene.count("Extend")]).toEqual(["COMPLETED", renewals]);
  await scene.client.close();
});

test("a renewal that finds its own completion does not report a lost lease", async () => {
  const scene = new Scene();
  scene.after = (r) => (r.name === "BatchComplete" && scene.count(r.name) === 1 ? r.hang() : undefined);
  expect(await ended(workFor(scene, 2000, 0))).toMatchObject({ decision: "GRANTED" });
  expect([scene.count("Extend"), scene.warned]).toEqual([1, []]);
  await scene.client.close();
});
