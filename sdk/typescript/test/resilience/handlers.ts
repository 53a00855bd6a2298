/** Scenarios about handlers, concurrent callers and operators. */

import { expect } from "vitest";
import type { WarifuEvent } from "../../src/index.js";
import { reject, retryable, textOf, WarifuError } from "../../src/index.js";
import { waitUntil } from "../time.js";
import type { Scene } from "./scene.js";
import { leaseMs, refused } from "./scene.js";

export const handlers: Readonly<Record<string, (s: Scene) => Promise<void>>> = {
  "A failed handler runs again": failedRunsAgain,
  "Retryable and permanent failures are distinct": retryableAndTerminal,
  "Different content is a typed conflict": conflictIsTyped,
  "Waits are bounded": waitsAreBounded,
  "A crash before the record is in doubt": crashAfterEffectIsInDoubt,
  "A disconnect loses no completion": callerLeaves,
  "Oversized results do not rerun": tooLargeIsDone,
  "One concurrent caller runs; the others wait or fail": waitOrFail,
  "Batching does not change decisions": batchIsAsSingle,
  "The test server matches the real one": testServerIsTheProduct,
  "Broker redeliveries are deduplicated": brokersRedeliver,
  "Redriven messages are not dropped": redriveRuns,
};

const failed = new Error("failed");

async function failedRunsAgain(s: Scene): Promise<void> {
  await expect(s.do("e", retryable(failed))).rejects.toMatchObject({ cause: failed });
  expect(await s.do("e")).toMatchObject({ decision: "GRANTED", accepted: true });
  expect(s.effects).toBe(2);
}

async function retryableAndTerminal(s: Scene): Promise<void> {
  await expect(s.do("retryable", retryable(failed))).rejects.toThrow();
  await s.granted("retryable"); // at once
  await expect(s.do("unknown", failed)).rejects.toBe(failed);
  await s.claim("unknown", "IN_PROGRESS"); // until its lease ends
  for (const decision of ["GRANTED", "DUPLICATE"]) { // for good
    const result = await s.do("terminal", reject({ body: "no" }));
    expect(result).toMatchObject({ decision, accepted: true, stored: { outcome: "REJECTED" } });
    if ("stored" in result) expect(textOf(result.stored)).toBe("no");
  }
  expect(s.effects).toBe(3);
}

async function conflictIsTyped(s: Scene): Promise<void> {
  const of = (text: string): WarifuEvent => ({ ...s.event("e"), digests: [{ scheme: "raw/v1", value: new TextEncoder().encode(text) }] });
  expect((await s.client.claim(of("four"))).decision).toBe("GRANTED");
  const answer = { decision: "MISMATCH", accepted: false, local: false, expiresAt: undefined };
  expect(await s.client.claim(of("five"))).toEqual(answer); // and nothing of what is stored
  expect(await s.client.do(of("five"), s.count)).toEqual(answer);
  expect(s.effects).toBe(0);
}

async function waitsAreBounded(s: Scene): Promise<void> {
  await s.granted("e");
  await refused(s.client.claim(s.event("e"), { waitMs: 20_000, timeoutMs: 50 }), { kind: "UNAVAILABLE" });
  const leaving = new AbortController();
  const waiting = s.client.claim(s.event("e"), { waitMs: 20_000, signal: leaving.signal });
  leaving.abort(failed);
  await refused(waiting, { kind: "CANCELED", cause: failed });
  await refused(s.client.claim(s.event("e"), { waitMs: 3_600_000 }), { kind: "INVALID" });
}

async function crashAfterEffectIsInDoubt(s: Scene): Promise<void> {
  s.policy({ hold: true });
  await expect(s.do("e", failed)).rejects.toBe(failed); // after its effect, as far as anybody knows
  s.server.clock.advance(leaseMs);
  expect(await s.do("e")).toMatchObject({ decision: "IN_DOUBT", accepted: false });
  s.server.resolveDone(s.consumer, "e", { body: "as the bank says" });
  expect(await s.stored("e")).toBe("as the bank says");
  expect(await s.do("e")).toMatchObject({ decision: "DUPLICATE", accepted: true });
  expect(s.effects).toBe(1);
}

async function callerLeaves(s: Scene): Promise<void> {
  const leaving = new AbortController();
  const result = await s.client.do(s.event("e"), (_, signal) => {
    leaving.abort(failed);
    expect([signal.aborted, signal.reason]).toEqual([true, failed]);
    return { body: "done" };
  }, { signal: leaving.signal });
  expect(result).toMatchObject({ decision: "GRANTED", accepted: true });
  expect(await s.stored("e")).toBe("done");
}

async function tooLargeIsDone(s: Scene): Promise<void> {
  s.policy({ resultBytesMax: 3 });
  for (const decision of ["GRANTED", "DUPLICATE"]) {
    expect(await s.do("e")).toMatchObject({ decision, accepted: true, stored: { omitted: "TOO_LARGE" } });
  }
  expect(s.effects).toBe(1);
}

async function waitOrFail(s: Scene): Promise<void> {
  const holder = await s.granted("e");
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

/** One event of each decision, together and alone: a claim that may wait travels alone. */
async function batchIsAsSingle(s: Scene): Promise<void> {
  s.policy({ hold: true });
  await s.granted("doubt");
  s.server.clock.advance(leaseMs);
  await s.done("done", "x");
  await s.granted("held");
  const time = new Date(s.server.clock.now().getTime() - 100 * 3_600_000);
  const digests = [{ scheme: "raw/v1", value: new Uint8Array([1]) }];
  const ask = async (waitMs?: number): Promise<readonly string[]> => {
    const events: readonly WarifuEvent[] = [
      s.event("doubt"), s.event("done"), s.event("held"), { ...s.event("old"), time }, { ...s.event("held"), digests },
      s.event(`new-${String(waitMs)}`),
    ];
    const sent = s.server.requests("claim");
    const answers = await Promise.all(events.map((e) => s.client.claim(e, waitMs === undefined ? {} : { waitMs })));
    expect(s.server.requests("claim") - sent < events.length, "together").toBe(waitMs === undefined);
    return answers.map((a) => `${a.decision} ${String(a.accepted)} ${a.decision === "DUPLICATE" ? textOf(a.stored) : ""}`);
  };
  const want = ["IN_DOUBT false ", "DUPLICATE true x", "IN_PROGRESS false ", "TOO_OLD false ", "MISMATCH false ", "GRANTED false "];
  expect(await ask()).toEqual(want);
  expect(await ask(1)).toEqual(want);
}

/** A server for tests honours keys, content and clocks. */
async function testServerIsTheProduct(s: Scene): Promise<void> {
  for (let n = 0; n < 3; n++) expect((await s.do("e")).accepted).toBe(true);
  await refused(s.server.client({ apiKey: "wf_test_no_no_00000000" }).claim(s.event("e")), { kind: "UNAUTHENTICATED" });
  expect(s.effects).toBe(1);
}

async function brokersRedeliver(s: Scene): Promise<void> {
  const results = await Promise.all(
    Array.from({ length: 3 }, () => s.server.client().do(s.event("e"), s.count, { waitMs: 20_000 })),
  );
  expect([s.effects, ...results.map((r) => r.accepted)]).toEqual([1, true, true, true]);
}

async function redriveRuns(s: Scene): Promise<void> {
  s.policy({ hold: true });
  await expect(s.do("dead-lettered", retryable(failed))).rejects.not.toBeInstanceOf(WarifuError);
  expect(await s.do("dead-lettered")).toMatchObject({ decision: "GRANTED" }); // within the window
  await expect(s.do("parked", failed)).rejects.toBe(failed);
  s.server.clock.advance(leaseMs);
  expect(await s.do("parked")).toMatchObject({ decision: "IN_DOUBT" });
  s.server.resolveRetry(s.consumer, "parked");
  expect(await s.do("parked")).toMatchObject({ decision: "GRANTED" });
  expect(s.effects).toBe(4);
}
