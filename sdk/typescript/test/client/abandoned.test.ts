/** Attempts that had no effect but hold a lease. */

import { Code } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import type { ClaimOptions } from "../../src/index.js";
import { retryable } from "../../src/index.js";
import { ended, event, failing, grantOf, leaseMs, refusal, Scene, thrown, unavailable } from "./scene.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => { vi.useRealTimers(); });

function holding(tries = 1): Scene {
  const scene = new Scene({ retry: { tries } });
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

/** Makes every request that abandons attempts fail. */
function refuseAbandoning(scene: Scene, error: () => Error): void {
  scene.reconcile = failing(Infinity, error);
}

const olderServer = (): Error => refusal(Reason.INVALID_FIELD, { notApplied: true }, Code.InvalidArgument);

test("events whose grants were lost are released together once the server is back", async () => {
  const scene = holding();
  const ids = Array.from({ length: 20 }, (_, i) => String(i));
  refuseAbandoning(scene, () => unavailable(true));
  scene.after = failing(1, () => unavailable(false));
  await Promise.all(ids.map((id) => thrown(scene.client.claim(event(id)))));
  await vi.advanceTimersByTimeAsync(2 * leaseMs);
  expect(ids.map((id) => scene.state(id))).toEqual(ids.map(() => "IN_DOUBT"));
  const failed = scene.reconciles;
  scene.reconcile = () => undefined;
  await vi.advanceTimersByTimeAsync(1000);
  expect(ids.map((id) => scene.state(id))).toEqual(ids.map(() => "RELEASED"));
  await ended(Promise.all(ids.map((id) => scene.client.do(event(id), () => ({})))));
  await vi.advanceTimersByTimeAsync(60_000);
  const sent = scene.reconciles;
  await vi.advanceTimersByTimeAsync(3_600_000);
  expect(scene.reconciles).toBe(sent);
  expect(sent - failed).toBeLessThan(12);
  await ended(scene.client.close());
});

test.each(["redelivery", "close"])("an abandoned attempt in doubt is released: %s", async (when) => {
  const scene = holding();
  refuseAbandoning(scene, () => unavailable(true));
  await loseClaim(scene);
  await vi.advanceTimersByTimeAsync(2 * leaseMs);
  expect(await thrown(scene.client.claim(event("e")))).toMatchObject({ kind: "UNAVAILABLE", op: "claim" });
  scene.reconcile = () => undefined;
  if (when === "redelivery") grantOf(await scene.client.claim(event("e")));
  await ended(scene.client.close());
  expect(scene.state("e")).toBe(when === "close" ? "RELEASED" : "IN_PROGRESS");
  expect(scene.warned).toEqual([]);
});

test("an attempt that keeps failing does not block the others", async () => {
  const scene = holding();
  scene.reconcile = (request) => {
    if (request.items[0]?.eventId === "e") throw unavailable(true);
  };
  await loseClaim(scene);
  await vi.advanceTimersByTimeAsync(2000);
  scene.after = failing(1, () => unavailable(false));
  await thrown(scene.client.claim(event("f")));
  await vi.advanceTimersByTimeAsync(5000);
  expect(scene.state("f")).toBe("RELEASED");
  await ended(scene.client.close());
});

test("close logs an abandoned attempt that it cannot send", async () => {
  const scene = holding();
  refuseAbandoning(scene, () => unavailable(true));
  await loseClaim(scene);
  await ended(scene.client.close(), 6000);
  expect(scene.warned).toHaveLength(1);
});

test("a retried claim that finds itself in doubt is granted", async () => {
  const scene = holding(2);
  scene.after = failing(1, () => {
    scene.server.clock.advance(2 * leaseMs);
    return unavailable(false);
  });
  expect(await ended(scene.granted("e"))).toMatchObject({ attempt: 2 });
  await ended(scene.client.close());
  expect(scene.state("e")).toBe("IN_PROGRESS");
});

test("a recovery's grant survives the abandoning of the claim before it", async () => {
  const scene = holding(2);
  await ended(scene.granted("e"));
  await vi.advanceTimersByTimeAsync(2 * leaseMs);
  scene.after = failing(1, () => unavailable(false));
  await ended(scene.granted("e", { recovery: { delayMs: 0, lookup: () => ({ found: false }) } }));
  await ended(scene.client.close());
  expect(scene.reconciles).toBeGreaterThan(0);
  expect(scene.state("e")).toBe("IN_PROGRESS");
});

test("a claim that arrives after it was abandoned is released, and the client stops after an hour", async () => {
  const scene = holding();
  scene.before = failing(1, () => unavailable(false));
  await thrown(scene.client.claim(event("e")));
  await vi.advanceTimersByTimeAsync(1_800_000);
  await ended(scene.granted("e", { attemptId: scene.attempts[0] ?? "" })); // stands for the delayed claim
  await vi.advanceTimersByTimeAsync(leaseMs - 1000);
  expect(scene.state("e")).toBe("RELEASED");
  await vi.advanceTimersByTimeAsync(1_800_000);
  const sent = scene.reconciles;
  await vi.advanceTimersByTimeAsync(1_800_000);
  expect(scene.reconciles).toBe(sent);
  await ended(scene.client.close());
});

const busy = (): never => {
  throw retryable(new Error("busy"));
};

test("a delayed try of a released attempt is released", async () => {
  const scene = holding(2);
  scene.after = failing(1, () => unavailable(false));
  for (let i = 0; i < 2; i++) await expect(ended(scene.client.do(event("e"), busy))).rejects.toMatchObject({ name: "RetryableError" });
  await scene.granted("e", { attemptId: scene.attempts[0] ?? "" }); // stands for the delayed try
  await vi.advanceTimersByTimeAsync(2000);
  expect(scene.state("e")).toBe("RELEASED");
  await ended(scene.client.close());
});

async function failingOpen(): Promise<Scene> {
  const scene = new Scene({ retry: { tries: 1 } });
  scene.server.consumer("billing", { onUnavailable: "FAIL_OPEN" });
  await ended(scene.client.policy("billing"));
  return scene;
}

test("an unprotected run without an effect releases its lost grant", async () => {
  const scene = await failingOpen();
  scene.after = failing(1, () => unavailable(false));
  await expect(ended(scene.client.do(event("e"), busy))).rejects.toMatchObject({ name: "RetryableError" });
  await vi.advanceTimersByTimeAsync(1000);
  expect([scene.state("e"), scene.count("Release")]).toEqual(["RELEASED", 0]);
  await ended(scene.client.close());
});

test("an unprotected run is recorded after an abandoned attempt", async () => {
  const scene = await failingOpen();
  const caller = new AbortController();
  refuseAbandoning(scene, () => unavailable(true));
  scene.after = () => { caller.abort(); };
  await thrown(scene.client.claim(event("e"), { signal: caller.signal }));
  scene.before = failing(1, () => unavailable(true));
  expect(await ended(scene.client.do(event("e"), () => ({})))).toMatchObject({ decision: "UNPROTECTED" });
  scene.reconcile = () => undefined;
  await ended(scene.client.close());
  expect(scene.state("e")).toBe("COMPLETED");
});

test("abandoned attempts keep the attempt cap and the expired lease", async () => {
  const scene = new Scene({ retry: { tries: 1 } });
  scene.server.consumer("billing", { attemptsMax: 3 });
  for (const takeover of ["RELEASED", "LEASE_LAPSED", "LEASE_LAPSED"]) {
    for (let i = 0; i < 3; i++) {
      await loseClaim(scene);
      await vi.advanceTimersByTimeAsync(2000);
    }
    expect(await ended(scene.granted("e"))).toMatchObject({ takeover });
    await vi.advanceTimersByTimeAsync(2 * leaseMs);
  }
  expect(await ended(scene.client.claim(event("e")))).toMatchObject({ decision: "IN_DOUBT" });
  await ended(scene.client.close());
});

test.each([[1000, 0], [1000, 1000], [2 * leaseMs, 0]])("on an older server, a lost claim does not block redeliveries after %i ms that wait %i ms", async (ms, waitMs) => {
  const scene = holding();
  refuseAbandoning(scene, olderServer);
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

test("on an older server, a lost takeover is not released, so the next handler learns of the expired lease", async () => {
  const scene = new Scene({ retry: { tries: 1 } });
  refuseAbandoning(scene, olderServer);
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
