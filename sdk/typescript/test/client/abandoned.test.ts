/**
 * An abandoned attempt had no effect, but may hold a lease because its claim response or its release was lost. The client
 * releases it in the background, with Reconcile.
 */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { ClaimOptions } from "../../src/index.js";
import { retryable } from "../../src/index.js";
import { runTimersUntil, event, failTimes, grantOf, leaseMs, Harness, errorFrom, unavailable } from "./harness.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => { vi.useRealTimers(); });

/** Under the HOLD policy, an expired lease puts an event in doubt, so a lease that is not released would block the event. */
function setupHold(tries = 1): Harness {
  const harness = new Harness({ retry: { tries } });
  harness.server.consumer("billing", { hold: true });
  return harness;
}

async function loseClaimResponse(harness: Harness, options?: ClaimOptions): Promise<void> {
  harness.afterRequest = failTimes(1, () => unavailable(false));
  await errorFrom(harness.client.claim(event("e"), options));
}

async function failRelease(harness: Harness, options?: ClaimOptions, times = 1): Promise<void> {
  const handler = (): never => {
    harness.beforeRequest = failTimes(times, () => unavailable(true));
    throw retryable(new Error("busy"));
  };
  await expect(runTimersUntil(harness.client.do(event("e"), handler, options))).rejects.toMatchObject({ name: "RetryableError" });
}

/** Fails every Reconcile request, which is how the client abandons attempts. */
function failReconcile(harness: Harness, error: () => Error): void {
  harness.beforeReconcile = failTimes(Infinity, error);
}

test("events whose grants were lost are released together once the server is back", async () => {
  const harness = setupHold();
  const ids = Array.from({ length: 20 }, (_, i) => String(i));
  failReconcile(harness, () => unavailable(true));
  harness.afterRequest = failTimes(1, () => unavailable(false));
  await Promise.all(ids.map((id) => errorFrom(harness.client.claim(event(id)))));
  await vi.advanceTimersByTimeAsync(2 * leaseMs);
  expect(ids.map((id) => harness.state(id))).toEqual(ids.map(() => "IN_DOUBT"));
  const failed = harness.reconciles;
  harness.beforeReconcile = () => undefined;
  await vi.advanceTimersByTimeAsync(1000);
  expect(ids.map((id) => harness.state(id))).toEqual(ids.map(() => "RELEASED"));
  await runTimersUntil(Promise.all(ids.map((id) => harness.client.do(event(id), () => ({})))));
  await vi.advanceTimersByTimeAsync(60_000);
  const sent = harness.reconciles;
  await vi.advanceTimersByTimeAsync(3_600_000);
  expect(harness.reconciles).toBe(sent);
  expect(sent - failed).toBeLessThan(12); // fewer requests than the 20 events
  await runTimersUntil(harness.client.close());
});

test.each(["redelivery", "close"])("an abandoned attempt in doubt is released: %s", async (when) => {
  const harness = setupHold();
  failReconcile(harness, () => unavailable(true));
  await loseClaimResponse(harness);
  await vi.advanceTimersByTimeAsync(2 * leaseMs);
  expect(await errorFrom(harness.client.claim(event("e")))).toMatchObject({ kind: "UNAVAILABLE", op: "claim" });
  harness.beforeReconcile = () => undefined;
  if (when === "redelivery") grantOf(await harness.client.claim(event("e")));
  await runTimersUntil(harness.client.close());
  expect(harness.state("e")).toBe(when === "close" ? "RELEASED" : "IN_PROGRESS");
  expect(harness.warnings).toEqual([]);
});

test("an attempt that keeps failing does not block the others", async () => {
  const harness = setupHold();
  harness.beforeReconcile = (request) => {
    if (request.items[0]?.eventId === "e") throw unavailable(true);
  };
  await loseClaimResponse(harness);
  await vi.advanceTimersByTimeAsync(2000);
  harness.afterRequest = failTimes(1, () => unavailable(false));
  await errorFrom(harness.client.claim(event("f")));
  await vi.advanceTimersByTimeAsync(5000);
  expect(harness.state("f")).toBe("RELEASED");
  await runTimersUntil(harness.client.close());
});

test("close logs an abandoned attempt that it cannot send", async () => {
  const harness = setupHold();
  failReconcile(harness, () => unavailable(true));
  await loseClaimResponse(harness);
  await runTimersUntil(harness.client.close(), 6000);
  expect(harness.warnings).toHaveLength(1);
});

test("a retried claim that finds itself in doubt is granted", async () => {
  const harness = setupHold(2);
  harness.afterRequest = failTimes(1, () => {
    harness.server.clock.advance(2 * leaseMs);
    return unavailable(false);
  });
  expect(await runTimersUntil(harness.claimGrant("e"))).toMatchObject({ attempt: 2 });
  await runTimersUntil(harness.client.close());
  expect(harness.state("e")).toBe("IN_PROGRESS");
});

test("abandoning a lost claim does not release the grant of the recovery that follows it", async () => {
  const harness = setupHold(2);
  await runTimersUntil(harness.claimGrant("e"));
  await vi.advanceTimersByTimeAsync(2 * leaseMs);
  harness.afterRequest = failTimes(1, () => unavailable(false));
  await runTimersUntil(harness.claimGrant("e", { recovery: { delayMs: 0, lookup: () => ({ found: false }) } }));
  await runTimersUntil(harness.client.close());
  expect(harness.reconciles).toBeGreaterThan(0);
  expect(harness.state("e")).toBe("IN_PROGRESS");
});

test("a claim that arrives after it was abandoned is released, and the client stops after an hour", async () => {
  const harness = setupHold();
  harness.beforeRequest = failTimes(1, () => unavailable(false));
  await errorFrom(harness.client.claim(event("e")));
  await vi.advanceTimersByTimeAsync(1_800_000);
  await runTimersUntil(harness.claimGrant("e", { attemptId: harness.attemptIds[0] ?? "" })); // stands for the delayed claim
  await vi.advanceTimersByTimeAsync(leaseMs - 1000);
  expect(harness.state("e")).toBe("RELEASED");
  await vi.advanceTimersByTimeAsync(1_800_000);
  const sent = harness.reconciles;
  await vi.advanceTimersByTimeAsync(1_800_000);
  expect(harness.reconciles).toBe(sent);
  await runTimersUntil(harness.client.close());
});

const throwRetryable = (): never => {
  throw retryable(new Error("busy"));
};

test("a delayed try of a released attempt is released", async () => {
  const harness = setupHold(2);
  harness.afterRequest = failTimes(1, () => unavailable(false));
  for (let i = 0; i < 2; i++) await expect(
    runTimersUntil(harness.client.do(event("e"), throwRetryable)),
  ).rejects.toMatchObject({ name: "RetryableError" });
  await harness.claimGrant("e", { attemptId: harness.attemptIds[0] ?? "" }); // stands for the delayed try
  await vi.advanceTimersByTimeAsync(2000);
  expect(harness.state("e")).toBe("RELEASED");
  await runTimersUntil(harness.client.close());
});

/** While the server is unavailable, this client runs handlers unprotected: without a grant. */
async function setupFailOpen(): Promise<Harness> {
  const harness = new Harness({ retry: { tries: 1 } });
  harness.server.consumer("billing", { onUnavailable: "FAIL_OPEN" });
  await runTimersUntil(harness.client.policy("billing"));
  return harness;
}

test("an unprotected run without an effect releases its lost grant", async () => {
  const harness = await setupFailOpen();
  harness.afterRequest = failTimes(1, () => unavailable(false));
  await expect(runTimersUntil(harness.client.do(event("e"), throwRetryable))).rejects.toMatchObject({ name: "RetryableError" });
  await vi.advanceTimersByTimeAsync(1000);
  expect([harness.state("e"), harness.requestCount("Release")]).toEqual(["RELEASED", 0]);
  await runTimersUntil(harness.client.close());
});

test("an unprotected run is recorded after an abandoned attempt", async () => {
  const harness = await setupFailOpen();
  const caller = new AbortController();
  failReconcile(harness, () => unavailable(true));
  harness.afterRequest = () => { caller.abort(); };
  await errorFrom(harness.client.claim(event("e"), { signal: caller.signal }));
  harness.beforeRequest = failTimes(1, () => unavailable(true));
  expect(await runTimersUntil(harness.client.do(event("e"), () => ({})))).toMatchObject({ decision: "UNPROTECTED" });
  harness.beforeReconcile = () => undefined;
  await runTimersUntil(harness.client.close());
  expect(harness.state("e")).toBe("COMPLETED");
});

test("abandoned attempts do not count toward the attempt cap, or hide an expired lease", async () => {
  const harness = new Harness({ retry: { tries: 1 } });
  harness.server.consumer("billing", { attemptsMax: 3 });
  // Each round abandons three attempts, and then lets one real lease expire. Only the three real ones reach the cap.
  for (const takeover of ["RELEASED", "LEASE_LAPSED", "LEASE_LAPSED"]) {
    for (let i = 0; i < 3; i++) {
      await loseClaimResponse(harness);
      await vi.advanceTimersByTimeAsync(2000);
    }
    expect(await runTimersUntil(harness.claimGrant("e"))).toMatchObject({ takeover });
    await vi.advanceTimersByTimeAsync(2 * leaseMs);
  }
  expect(await runTimersUntil(harness.client.claim(event("e")))).toMatchObject({ decision: "IN_DOUBT" });
  await runTimersUntil(harness.client.close());
});

test.each([[1000, 0], [1000, 1000], [2 * leaseMs, 0]])("a lost claim does not block redeliveries after %i ms that wait %i ms", async (ms, waitMs) => {
  const harness = setupHold();
  await loseClaimResponse(harness);
  await vi.advanceTimersByTimeAsync(ms);
  const claims = await runTimersUntil(Promise.all([1, 2, 3].map(() => harness.client.claim(event("e"), { waitMs }))));
  const granted = claims.flatMap((c) => (c.decision === "GRANTED" ? [c.grant.attemptId] : []));
  expect(granted).toHaveLength(1);
  expect(granted).not.toContain(harness.attemptIds[0]);
  await runTimersUntil(harness.client.close());
});

test.each([[5000, "IN_PROGRESS"], [2 * leaseMs, "IN_DOUBT"]])("an attempt with the caller's ID is not released after %i ms", async (ms, decision) => {
  for (const lose of [loseClaimResponse, failRelease]) {
    const harness = setupHold();
    await lose(harness, { attemptId: crypto.randomUUID() });
    await loseClaimResponse(harness); // abandoned, but not the holder
    await vi.advanceTimersByTimeAsync(ms);
    expect(await runTimersUntil(harness.client.claim(event("e")))).toMatchObject({ decision });
    await runTimersUntil(harness.client.close());
  }
});

// In the background case, the release fails 70 times, so it succeeds only after many resends.
test.each(["background", "redelivery", "close"])("a failed release is resent: %s", async (when) => {
  const harness = setupHold();
  await failRelease(harness, {}, when === "background" ? 70 : 1);
  if (when === "background") await vi.advanceTimersByTimeAsync(3 * leaseMs);
  if (when === "close") await runTimersUntil(harness.client.close());
  if (when === "redelivery") expect((await runTimersUntil(harness.claimGrant("e"))).takeover).toBe("RELEASED");
  else expect(harness.state("e")).toBe("RELEASED");
  await runTimersUntil(harness.client.close());
});
