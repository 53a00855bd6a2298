/**
 * Scenarios about handlers, concurrent callers and operators, which scenarios.ts runs with a new fixture each.
 * `s.do(id, error)` delivers an event to a handler that increments `s.effects` and then throws `error`, if there is one.
 * With the policy `hold`, an expired lease leaves the event in doubt until an operator resolves it.
 */

import { expect } from "vitest";
import type { WarifuEvent } from "../../src/index.js";
import { reject, retryable, textOf, WarifuError } from "../../src/index.js";
import { waitUntil } from "../time.js";
import type { Fixture } from "./fixture.js";
import { leaseMs, expectError } from "./fixture.js";

export const handlers: Readonly<Record<string, (s: Fixture) => Promise<void>>> = {
  "A failed handler runs again": failedRunsAgain,
  "Retryable and permanent failures are distinct": retryableAndTerminal,
  "Different content is a typed conflict": conflictIsTyped,
  "Waits are bounded": waitsAreBounded,
  "A crash before the record is in doubt": crashAfterEffectIsInDoubt,
  "A disconnect loses no completion": abortedCallerStillCompletes,
  "Oversized results do not rerun": oversizedResultStillCompletes,
  "One concurrent caller runs; the others wait or fail": waitOrFail,
  "Batching does not change decisions": batchingKeepsDecisions,
  "The test server matches the real one": memoryServerDeduplicatesAndAuthenticates,
  "Broker redeliveries are deduplicated": brokersRedeliver,
  "Redriven messages are not dropped": redriveRuns,
};

const failed = new Error("failed");

async function failedRunsAgain(s: Fixture): Promise<void> {
  await expect(s.do("e", retryable(failed))).rejects.toMatchObject({ cause: failed });
  expect(await s.do("e")).toMatchObject({ decision: "GRANTED", accepted: true });
  expect(s.effects).toBe(2);
}

async function retryableAndTerminal(s: Fixture): Promise<void> {
  await expect(s.do("retryable", retryable(failed))).rejects.toThrow();
  await s.expectGrant("retryable"); // a retryable failure releases the claim
  await expect(s.do("unknown", failed)).rejects.toBe(failed);
  await s.claim("unknown", "IN_PROGRESS"); // an unknown failure keeps the claim until its lease expires
  for (const decision of ["GRANTED", "DUPLICATE"]) { // a rejection is stored and replayed
    const result = await s.do("terminal", reject({ body: "no" }));
    expect(result).toMatchObject({ decision, accepted: true, stored: { outcome: "REJECTED" } });
    if ("stored" in result) expect(textOf(result.stored)).toBe("no");
  }
  // Each of the three events ran once.
  expect(s.effects).toBe(3);
}

async function conflictIsTyped(s: Fixture): Promise<void> {
  const withDigestOf = (text: string): WarifuEvent =>
    ({ ...s.event("e"), digests: [{ scheme: "raw/v1", value: new TextEncoder().encode(text) }] });
  expect((await s.client.claim(withDigestOf("four"))).decision).toBe("GRANTED");
  const mismatch = { decision: "MISMATCH", accepted: false, local: false, expiresAt: undefined };
  expect(await s.client.claim(withDigestOf("five"))).toEqual(mismatch); // the stored result is not revealed
  expect(await s.client.do(withDigestOf("five"), s.countEffect)).toEqual(mismatch);
  expect(s.effects).toBe(0);
}

async function waitsAreBounded(s: Fixture): Promise<void> {
  await s.expectGrant("e");
  await expectError(s.client.claim(s.event("e"), { waitMs: 20_000, timeoutMs: 50 }), { kind: "UNAVAILABLE" });
  const controller = new AbortController();
  const waiting = s.client.claim(s.event("e"), { waitMs: 20_000, signal: controller.signal });
  controller.abort(failed);
  await expectError(waiting, { kind: "CANCELED", cause: failed });
  await expectError(s.client.claim(s.event("e"), { waitMs: 3_600_000 }), { kind: "INVALID" });
}

async function crashAfterEffectIsInDoubt(s: Fixture): Promise<void> {
  s.policy({ hold: true });
  await expect(s.do("e", failed)).rejects.toBe(failed); // the effect may have happened
  s.server.clock.advance(leaseMs);
  expect(await s.do("e")).toMatchObject({ decision: "IN_DOUBT", accepted: false });
  s.server.resolveDone(s.consumer, "e", { body: "as the bank says" });
  expect(await s.replayedBody("e")).toBe("as the bank says");
  expect(await s.do("e")).toMatchObject({ decision: "DUPLICATE", accepted: true });
  expect(s.effects).toBe(1);
}

async function abortedCallerStillCompletes(s: Fixture): Promise<void> {
  const controller = new AbortController();
  const result = await s.client.do(s.event("e"), (_, signal) => {
    controller.abort(failed);
    expect([signal.aborted, signal.reason]).toEqual([true, failed]);
    return { body: "done" };
  }, { signal: controller.signal });
  expect(result).toMatchObject({ decision: "GRANTED", accepted: true });
  expect(await s.replayedBody("e")).toBe("done");
}

async function oversizedResultStillCompletes(s: Fixture): Promise<void> {
  s.policy({ resultBytesMax: 3 });
  for (const decision of ["GRANTED", "DUPLICATE"]) {
    expect(await s.do("e")).toMatchObject({ decision, accepted: true, stored: { omitted: "TOO_LARGE" } });
  }
  expect(s.effects).toBe(1);
}

async function waitOrFail(s: Fixture): Promise<void> {
  const holder = await s.expectGrant("e");
  const failing = await s.do("e");
  if (failing.decision !== "IN_PROGRESS") throw new Error(failing.decision);
  expect(failing.retryAfterMs).toBeGreaterThan(0);
  const waiting = Array.from({ length: 3 }, () => s.do("e", undefined, { waitMs: 20_000 }));
  await waitUntil(() => s.server.waiting >= waiting.length);
  await s.client.complete(holder, { body: "the holder's" });
  for (const result of await Promise.all(waiting)) {
    expect("stored" in result ? textOf(result.stored) : result.decision).toBe("the holder's");
  }
  expect(s.effects).toBe(0);
}

/** Claims one event per decision, batched and then singly. A claim with `waitMs` is never batched. */
async function batchingKeepsDecisions(s: Fixture): Promise<void> {
  s.policy({ hold: true });
  await s.expectGrant("doubt");
  s.server.clock.advance(leaseMs);
  await s.claimAndComplete("done", "x");
  await s.expectGrant("held");
  const time = new Date(s.server.clock.now().getTime() - 100 * 3_600_000);
  const digests = [{ scheme: "raw/v1", value: new Uint8Array([1]) }];
  const claimAll = async (waitMs?: number): Promise<readonly string[]> => {
    const events: readonly WarifuEvent[] = [
      s.event("doubt"), s.event("done"), s.event("held"), { ...s.event("old"), time }, { ...s.event("held"), digests },
      s.event(`new-${String(waitMs)}`),
    ];
    const sent = s.server.requests("claim");
    const claims = await Promise.all(events.map((e) => s.client.claim(e, waitMs === undefined ? {} : { waitMs })));
    expect(s.server.requests("claim") - sent < events.length, "batched").toBe(waitMs === undefined);
    return claims.map((a) => `${a.decision} ${String(a.accepted)} ${a.decision === "DUPLICATE" ? textOf(a.stored) : ""}`);
  };
  // Each entry holds the decision, whether the event is accepted, and the replayed body.
  const want = ["IN_DOUBT false ", "DUPLICATE true x", "IN_PROGRESS false ", "TOO_OLD false ", "MISMATCH false ", "GRANTED false "];
  expect(await claimAll()).toEqual(want);
  expect(await claimAll(1)).toEqual(want);
}

async function memoryServerDeduplicatesAndAuthenticates(s: Fixture): Promise<void> {
  for (let n = 0; n < 3; n++) expect((await s.do("e")).accepted).toBe(true);
  await expectError(s.server.client({ apiKey: "wf_test_no_no_00000000" }).claim(s.event("e")), { kind: "UNAUTHENTICATED" });
  expect(s.effects).toBe(1);
}

async function brokersRedeliver(s: Fixture): Promise<void> {
  const results = await Promise.all(
    Array.from({ length: 3 }, () => s.server.client().do(s.event("e"), s.countEffect, { waitMs: 20_000 })),
  );
  expect([s.effects, ...results.map((r) => r.accepted)]).toEqual([1, true, true, true]);
}

/** Redelivers two failed events, as from a dead-letter queue. Each must run a second time. */
async function redriveRuns(s: Fixture): Promise<void> {
  s.policy({ hold: true });
  await expect(s.do("dead-lettered", retryable(failed))).rejects.not.toBeInstanceOf(WarifuError);
  expect(await s.do("dead-lettered")).toMatchObject({ decision: "GRANTED" }); // the retryable failure released it
  await expect(s.do("parked", failed)).rejects.toBe(failed);
  s.server.clock.advance(leaseMs);
  expect(await s.do("parked")).toMatchObject({ decision: "IN_DOUBT" });
  s.server.resolveRetry(s.consumer, "parked");
  expect(await s.do("parked")).toMatchObject({ decision: "GRANTED" });
  expect(s.effects).toBe(4);
}
