/** Attempts that had no effect but hold a lease. */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { ClaimOptions } from "../../src/index.js";
import { retryable } from "../../src/index.js";
import { ended, event, failing, leaseMs, Scene, thrown, unavailable } from "./scene.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => { vi.useRealTimers(); });

function holding(): Scene {
  const scene = new Scene({ retry: { tries: 1 } });
  scene.server.consumer("billing", { hold: true });
  return scene;
}

async function loseClaim(scene: Scene, options?: ClaimOptions): Promise<void> {
  scene.after = failing(1, () => unavailable(false));
  await thrown(scene.client.claim(event("e"), options));
}

async function loseRelease(scene: Scene, options?: ClaimOptions, times = 1): Promise<void> {
  const handler = (): never => {
    scene.before = failing(times, () => unavailable(true));
    throw retryable(new Error("busy"));
  };
  await expect(ended(scene.client.do(event("e"), handler, options))).rejects.toMatchObject({ name: "RetryableError" });
}

test.each([[1000, 0], [1000, 1000], [2 * leaseMs, 0]])("a lost claim does not block redeliveries after %i ms that wait %i ms", async (ms, waitMs) => {
  const scene = holding();
  await loseClaim(scene);
  await vi.advanceTimersByTimeAsync(ms);
  const claims = await ended(Promise.all([1, 2, 3].map(() => scene.client.claim(event("e"), { waitMs }))));
  const granted = claims.flatMap((c) => (c.decision === "GRANTED" ? [c.grant.attemptId] : []));
  expect(granted).toHaveLength(1);
  expect(granted).not.toContain(scene.attempts[0]);
  await ended(scene.client.close());
});

test.each([[5000, "IN_PROGRESS"], [2 * leaseMs, "IN_DOUBT"]])("an attempt with the caller's ID is not released after %i ms", async (ms, decision) => {
  for (const lose of [loseClaim, loseRelease]) {
    const scene = holding();
    await lose(scene, { attemptId: crypto.randomUUID() });
    await loseClaim(scene); // abandoned, but not the holder
    await vi.advanceTimersByTimeAsync(ms);
    expect(await ended(scene.client.claim(event("e")))).toMatchObject({ decision });
    await ended(scene.client.close());
  }
});

test("a lost takeover is not released, so the next handler learns of the expired lease", async () => {
  const scene = new Scene({ retry: { tries: 1 } });
  await ended(scene.granted("e"));
  await vi.advanceTimersByTimeAsync(2 * leaseMs);
  await loseClaim(scene);
  expect(await ended(scene.client.claim(event("e")))).toMatchObject({ decision: "IN_PROGRESS" });
  await ended(scene.client.close());
});

test.each(["background", "redelivery", "close"])("a failed release is resent: %s", async (when) => {
  const scene = holding();
  await loseRelease(scene, {}, when === "background" ? 70 : 1);
  if (when === "background") await vi.advanceTimersByTimeAsync(3 * leaseMs);
  if (when === "close") await ended(scene.client.close());
  if (when === "redelivery") expect((await ended(scene.granted("e"))).takeover).toBe("RELEASED");
  else expect(scene.state("e")).toBe("RELEASED");
  await ended(scene.client.close());
});
