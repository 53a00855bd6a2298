/** Scenarios about claims, leases and retention. */

import { expect } from "vitest";
import { createScheme } from "../../src/digest/index.js";
import type { WarifuEvent } from "../../src/index.js";
import { textOf } from "../../src/index.js";
import type { Scene } from "./scene.js";
import { leaseMs, like, refused } from "./scene.js";

const hour = 3_600_000;

export const claims: Readonly<Record<string, (s: Scene) => Promise<void>>> = {
  "A rejected claimant cannot release the owner's lock": onlyTheOwnerReleases,
  "A takeover never overwrites a completed result": takeoverKeepsResults,
  "An omitted lease gets the default": noLeaseIsTheDefault,
  "Leases expire exactly on time": leaseEndsWhenItEnds,
  "The consumer's policy governs lease expiry": leaseLossIsPolicy,
  "A dead worker blocks its event for one lease": deadWorkerHoldsForALease,
  "A missing key is an error": missingKeyIsAnError,
  "JSON member order does not affect digests": oneFingerprint,
  "All components compute the same digest": oneFingerprint,
  "Events can be looked up and forgotten individually": lookedUpAndForgotten,
  "Completions survive a crash": doneOutlivesACrash,
  "An abandoned attempt does not block retries": givenUpBlocksNothing,
  "Duplicates can extend retention": retentionSlides,
  "Duplicates do not block their batch": duplicatesHoldUpNothing,
  "Only a durable completion causes a duplicate": notDoneIsNoDuplicate,
  "Events can be inspected": everyEventCanBeLookedAt,
  "A crash blocks an event for one lease": deadWorkerHoldsForALease,
  "A late release cannot affect a newer grant": lateReleaseChangesNothing,
  "A forgotten event can be claimed again": lookedUpAndForgotten,
  "Expired records are ignored, even before a sweep": expiredIsGone,
  "Responses include the record's expiry": answersSayUntilWhen,
};

async function onlyTheOwnerReleases(s: Scene): Promise<void> {
  const owner = await s.granted("e");
  await s.claim("e", "IN_PROGRESS");
  await refused(s.client.release({ ...owner, attemptId: "0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a01" }), { kind: "STALE" });
  await refused(s.client.release({ ...owner, fence: owner.fence + 1n }), { kind: "STALE" });
  await s.claim("e", "IN_PROGRESS");
  await s.client.complete(owner, { body: "the owner's" });
  expect(await s.stored("e")).toBe("the owner's");
}

async function takeoverKeepsResults(s: Scene): Promise<void> {
  const late = await s.granted("e");
  s.server.clock.advance(leaseMs);
  await s.client.complete(late, { body: "first" }); // nobody has taken over
  expect(await s.stored("e")).toBe("first");
  const first = await s.granted("f");
  s.server.clock.advance(leaseMs);
  await s.done("f", "second");
  await refused(s.client.complete(first, { body: "first" }), { kind: "STALE", state: "COMPLETED" });
  expect(await s.stored("f")).toBe("second");
}

async function noLeaseIsTheDefault(s: Scene): Promise<void> {
  for (const [id, options] of [["e", {}], ["zero", { leaseMs: 0, waitMs: 0 }]] as const) {
    await s.granted(id, options);
    s.server.clock.advance(leaseMs - 0.001);
    await s.claim(id, "IN_PROGRESS");
  }
}

async function leaseEndsWhenItEnds(s: Scene): Promise<void> {
  await s.granted("e", { leaseMs: 1000 });
  s.server.clock.advance(1000); // half open: nothing remains, and that is not "unset"
  await s.granted("e");
  for (const none of [-1000, NaN, 0.5]) {
    await refused(s.client.claim(s.event("f"), { leaseMs: none }), { kind: "INVALID", field: like("lease") });
    await refused(s.client.extend(await s.granted(`g ${none}`), { leaseMs: none }), { kind: "INVALID", field: like("lease") });
  }
  await refused(s.client.claim(s.event("f"), { waitMs: NaN }), { kind: "INVALID", field: "wait" });
}

async function leaseLossIsPolicy(s: Scene): Promise<void> {
  s.policy({ hold: true });
  await s.granted("withdrawal");
  s.server.clock.advance(leaseMs);
  await s.claim("withdrawal", "IN_DOUBT");
  s.policy({});
  await s.granted("e");
  s.server.clock.advance(leaseMs);
  expect(await s.granted("e")).toMatchObject({ takeover: "LEASE_LAPSED" });
}

async function deadWorkerHoldsForALease(s: Scene): Promise<void> {
  await s.granted("e"); // and dies
  s.server.clock.advance(leaseMs);
  const { expiresAt } = await s.claim("e", "GRANTED");
  expect(expiresAt!.getTime() - s.server.clock.now().getTime()).toBeGreaterThan(24 * hour);
}

async function missingKeyIsAnError(s: Scene): Promise<void> {
  // Two of them share nothing.
  for (const e of [s.event(""), s.event(""), { consumer: "", id: "e" }]) {
    await refused(s.client.do(e, s.count), { kind: "INVALID" });
  }
  expect(s.effects).toBe(0);
}

/** Two spellings of an order, and another order, on every path that an event can take to the server. */
async function oneFingerprint(s: Scene): Promise<void> {
  const scheme = createScheme({ schema: "order", version: 1, exclude: ["/sent_at"] });
  const order = async (body: string): Promise<WarifuEvent> => ({ ...s.event("e"), digests: [await scheme.json(body)] });
  const first = await s.client.claim(await order('{"item":"snack","pieces":7,"sent_at":1}'));
  if (first.decision !== "GRANTED") throw new Error(first.decision);
  await s.client.complete(first.grant, { body: "first" });
  const paths: Readonly<Record<string, (e: WarifuEvent) => Promise<{ readonly decision: string }>>> = {
    "in a batch": (e) => s.client.claim(e),
    alone: (e) => s.client.claim(e, { waitMs: 1 }),
    record: (e) => s.client.record(e, {}),
    do: (e) => s.client.do(e, s.count),
  };
  for (const [path, ask] of Object.entries(paths)) {
    const same = await ask(await order('{"sent_at":2, "pieces":7.0, "item":"sn\\u0061ck"}'));
    const other = await ask(await order('{"item":"snack","pieces":8,"sent_at":1}'));
    expect([path, same.decision, other.decision]).toEqual([path, "DUPLICATE", "MISMATCH"]);
  }
  expect(s.effects).toBe(0);
}

async function lookedUpAndForgotten(s: Scene): Promise<void> {
  const old = await s.done("e", "wrong");
  await s.done("other", "right");
  const kept = await s.client.lookup(s.consumer, "e");
  expect(textOf(kept.stored!)).toBe("wrong");
  s.server.forget(s.consumer, "e");
  expect((await s.granted("e")).fence).toBeGreaterThan(old.fence);
  await s.claim("other", "DUPLICATE");
}

async function doneOutlivesACrash(s: Scene): Promise<void> {
  await s.done("e", "x");
  s.server.crash();
  expect(await s.stored("e")).toBe("x");
  s.server.restart();
  expect(await s.stored("e")).toBe("x");
}

async function givenUpBlocksNothing(s: Scene): Promise<void> {
  await s.client.release(await s.granted("e"));
  await s.granted("e");
}

async function retentionSlides(s: Scene): Promise<void> {
  const keptMs = 48 * hour;
  for (const [id, sliding] of [["slides", true], ["stays", false]] as const) {
    s.policy({ windowMs: keptMs / 2, retentionMs: keptMs, sliding });
    await s.done(id, "x");
    for (let n = 0; n < 2; n++) {
      s.server.clock.advance((keptMs * 3) / 8);
      await s.claim(id, "DUPLICATE");
    }
    s.server.clock.advance((keptMs * 3) / 8);
    await s.claim(id, sliding ? "DUPLICATE" : "GRANTED");
  }
}

async function duplicatesHoldUpNothing(s: Scene): Promise<void> {
  await s.done("dup", "x");
  await Promise.all(
    Array.from({ length: 100 }, (_, n) => (n % 10 === 0 ? s.claim(`fresh-${n}`, "GRANTED") : s.claim("dup", "DUPLICATE"))),
  );
}

async function notDoneIsNoDuplicate(s: Scene): Promise<void> {
  const link = s.server.newLink();
  const client = link.client({ retry: { tries: 1 } });
  link.unavailable(1, "claim");
  await refused(client.record(s.event("e"), {}), { kind: "UNAVAILABLE" });
  const outage = s.server.storeOutage();
  await refused(client.record(s.event("e"), {}), { kind: "UNAVAILABLE" });
  outage.end();
  await s.granted("e");
}

/** What is kept says who had the event, when and how often. */
async function everyEventCanBeLookedAt(s: Scene): Promise<void> {
  const began = s.server.clock.now();
  await s.granted("e");
  s.server.clock.advance(leaseMs);
  const second = await s.done("e", "done");
  const got = await s.client.lookup(s.consumer, "e");
  expect(got).toMatchObject({
    state: "COMPLETED", attemptId: second.attemptId, fence: second.fence, attempt: 2, takeover: "LEASE_LAPSED",
    claimedAt: began, grantedAt: new Date(began.getTime() + leaseMs), stored: { completedAt: s.server.clock.now() },
  });
  expect(textOf(got.stored!)).toBe("done");
}

async function lateReleaseChangesNothing(s: Scene): Promise<void> {
  const late = await s.granted("e");
  s.server.clock.advance(leaseMs);
  const newer = await s.granted("e");
  await refused(s.client.release(late), { kind: "STALE" });
  await s.claim("e", "IN_PROGRESS");
  await s.client.complete(newer, { body: "newer" });
  await refused(s.client.release(late), { kind: "STALE" });
  expect(await s.stored("e")).toBe("newer");
}

async function expiredIsGone(s: Scene): Promise<void> {
  s.policy({ windowMs: hour, retentionMs: 2 * hour });
  const { expiresAt, grant } = await s.claim("e", "GRANTED");
  await s.client.complete(grant);
  s.server.clock.set(new Date(expiresAt!.getTime() - 1));
  await s.claim("e", "DUPLICATE");
  s.server.clock.set(expiresAt!);
  const again = await s.granted("e");
  expect(again.attempt).toBe(1);
  expect(again.fence).toBeGreaterThan(grant.fence);
}

async function answersSayUntilWhen(s: Scene): Promise<void> {
  const { expiresAt, grant } = await s.claim("e", "GRANTED");
  const want = new Date(s.server.clock.now().getTime() + 48 * hour);
  await s.client.complete(grant);
  expect([expiresAt, (await s.claim("e", "DUPLICATE")).expiresAt]).toEqual([want, want]);
}
