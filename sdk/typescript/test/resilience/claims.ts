/**
 * Scenarios about claims, leases and retention, which scenarios.ts runs with a new fixture each. `s.claim(id, decision)`
 * claims an event under a new attempt and asserts the decision.
 */

import { expect } from "vitest";
import { createScheme } from "../../src/digest/index.js";
import type { WarifuEvent } from "../../src/index.js";
import { textOf } from "../../src/index.js";
import type { Fixture } from "./fixture.js";
import { leaseMs, containing, expectError } from "./fixture.js";

const hour = 3_600_000;

export const claims: Readonly<Record<string, (s: Fixture) => Promise<void>>> = {
  "A rejected claimant cannot release the owner's lock": onlyTheOwnerCanRelease,
  "A takeover never overwrites a completed result": takeoverKeepsResults,
  "An omitted lease gets the default": omittedLeaseGetsDefault,
  "Leases expire exactly on time": leaseExpiresAtDeadline,
  "The consumer's policy governs lease expiry": policyGovernsLeaseExpiry,
  "A dead worker blocks its event for one lease": deadWorkerBlocksForOneLease,
  "A missing key is an error": missingKeyIsAnError,
  "JSON member order does not affect digests": equivalentJsonHasOneDigest,
  "All components compute the same digest": equivalentJsonHasOneDigest,
  "Events can be looked up and forgotten individually": forgetAffectsOneEvent,
  "Completions survive a crash": completionSurvivesCrash,
  "An abandoned attempt does not block retries": releasedEventIsGrantedAgain,
  "Duplicates can extend retention": retentionSlides,
  "Duplicates do not block their batch": duplicatesDoNotBlockBatch,
  "Only a durable completion causes a duplicate": failedRecordIsNotADuplicate,
  "Events can be inspected": lookupReportsAttemptsAndTimes,
  "A crash blocks an event for one lease": deadWorkerBlocksForOneLease,
  "A late release cannot affect a newer grant": lateReleaseChangesNothing,
  "A forgotten event can be claimed again": forgetAffectsOneEvent,
  "Expired records are ignored, even before a sweep": expiredRecordIsIgnored,
  "Responses include the record's expiry": responsesIncludeExpiry,
};

async function onlyTheOwnerCanRelease(s: Fixture): Promise<void> {
  const owner = await s.expectGrant("e");
  await s.claim("e", "IN_PROGRESS");
  await expectError(s.client.release({ ...owner, attemptId: "0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a01" }), { kind: "STALE" });
  await expectError(s.client.release({ ...owner, fence: owner.fence + 1n }), { kind: "STALE" });
  await s.claim("e", "IN_PROGRESS");
  await s.client.complete(owner, { body: "the owner's" });
  expect(await s.replayedBody("e")).toBe("the owner's");
}

async function takeoverKeepsResults(s: Fixture): Promise<void> {
  const late = await s.expectGrant("e");
  s.server.clock.advance(leaseMs);
  await s.client.complete(late, { body: "first" }); // no takeover yet
  expect(await s.replayedBody("e")).toBe("first");
  const first = await s.expectGrant("f");
  s.server.clock.advance(leaseMs);
  await s.claimAndComplete("f", "second");
  await expectError(s.client.complete(first, { body: "first" }), { kind: "STALE", state: "COMPLETED" });
  expect(await s.replayedBody("f")).toBe("second");
}

async function omittedLeaseGetsDefault(s: Fixture): Promise<void> {
  for (const [id, options] of [["e", {}], ["zero", { leaseMs: 0, waitMs: 0 }]] as const) {
    await s.expectGrant(id, options);
    s.server.clock.advance(leaseMs - 0.001);
    await s.claim(id, "IN_PROGRESS");
  }
}

async function leaseExpiresAtDeadline(s: Fixture): Promise<void> {
  await s.expectGrant("e", { leaseMs: 1000 });
  s.server.clock.advance(1000); // a lease with zero time left has expired
  await s.expectGrant("e");
  for (const invalidMs of [-1000, NaN, 0.5]) {
    await expectError(s.client.claim(s.event("f"), { leaseMs: invalidMs }), { kind: "INVALID", field: containing("lease") });
    await expectError(
      s.client.extend(await s.expectGrant(`g ${invalidMs}`), { leaseMs: invalidMs }),
      { kind: "INVALID", field: containing("lease") },
    );
  }
  await expectError(s.client.claim(s.event("f"), { waitMs: NaN }), { kind: "INVALID", field: "wait" });
}

async function policyGovernsLeaseExpiry(s: Fixture): Promise<void> {
  // With `hold`, an expired lease leaves the event in doubt for an operator. By default, another attempt takes over.
  s.policy({ hold: true });
  await s.expectGrant("withdrawal");
  s.server.clock.advance(leaseMs);
  await s.claim("withdrawal", "IN_DOUBT");
  s.policy({});
  await s.expectGrant("e");
  s.server.clock.advance(leaseMs);
  expect(await s.expectGrant("e")).toMatchObject({ takeover: "LEASE_LAPSED" });
}

async function deadWorkerBlocksForOneLease(s: Fixture): Promise<void> {
  await s.expectGrant("e"); // its worker dies
  s.server.clock.advance(leaseMs);
  const { expiresAt } = await s.claim("e", "GRANTED");
  // The record is kept for much longer than the lease that blocked the event.
  expect(expiresAt!.getTime() - s.server.clock.now().getTime()).toBeGreaterThan(24 * hour);
}

async function missingKeyIsAnError(s: Fixture): Promise<void> {
  // The empty ID is sent twice, to show that it is not deduplicated like a real one.
  for (const e of [s.event(""), s.event(""), { consumer: "", id: "e" }]) {
    await expectError(s.client.do(e, s.countEffect), { kind: "INVALID" });
  }
  expect(s.effects).toBe(0);
}

/** Sends an equivalent order and a different order through every kind of claim call. */
async function equivalentJsonHasOneDigest(s: Fixture): Promise<void> {
  const scheme = createScheme({ schema: "order", version: 1, exclude: ["/sent_at"] });
  const order = async (body: string): Promise<WarifuEvent> => ({ ...s.event("e"), digests: [await scheme.json(body)] });
  const first = await s.client.claim(await order('{"item":"snack","pieces":7,"sent_at":1}'));
  if (first.decision !== "GRANTED") throw new Error(first.decision);
  await s.client.complete(first.grant, { body: "first" });
  const paths: Readonly<Record<string, (e: WarifuEvent) => Promise<{ readonly decision: string }>>> = {
    "in a batch": (e) => s.client.claim(e),
    alone: (e) => s.client.claim(e, { waitMs: 1 }),
    record: (e) => s.client.record(e, {}),
    do: (e) => s.client.do(e, s.countEffect),
  };
  for (const [path, claim] of Object.entries(paths)) {
    const same = await claim(await order('{"sent_at":2, "pieces":7.0, "item":"sn\\u0061ck"}'));
    const other = await claim(await order('{"item":"snack","pieces":8,"sent_at":1}'));
    expect([path, same.decision, other.decision]).toEqual([path, "DUPLICATE", "MISMATCH"]);
  }
  expect(s.effects).toBe(0);
}

async function forgetAffectsOneEvent(s: Fixture): Promise<void> {
  const old = await s.claimAndComplete("e", "wrong");
  await s.claimAndComplete("other", "right");
  const kept = await s.client.lookup(s.consumer, "e");
  expect(textOf(kept.stored!)).toBe("wrong");
  s.server.forget(s.consumer, "e");
  expect((await s.expectGrant("e")).fence).toBeGreaterThan(old.fence);
  await s.claim("other", "DUPLICATE");
}

async function completionSurvivesCrash(s: Fixture): Promise<void> {
  await s.claimAndComplete("e", "x");
  s.server.crash();
  expect(await s.replayedBody("e")).toBe("x");
  s.server.restart();
  expect(await s.replayedBody("e")).toBe("x");
}

async function releasedEventIsGrantedAgain(s: Fixture): Promise<void> {
  await s.client.release(await s.expectGrant("e"));
  await s.expectGrant("e");
}

async function retentionSlides(s: Fixture): Promise<void> {
  const keptMs = 48 * hour;
  for (const [id, sliding] of [["slides", true], ["stays", false]] as const) {
    s.policy({ windowMs: keptMs / 2, retentionMs: keptMs, sliding });
    await s.claimAndComplete(id, "x");
    // Deliveries come 18, 36 and 54 hours after the completion. Only a sliding retention of 48 hours covers the last one.
    for (let n = 0; n < 2; n++) {
      s.server.clock.advance((keptMs * 3) / 8);
      await s.claim(id, "DUPLICATE");
    }
    s.server.clock.advance((keptMs * 3) / 8);
    await s.claim(id, sliding ? "DUPLICATE" : "GRANTED");
  }
}

async function duplicatesDoNotBlockBatch(s: Fixture): Promise<void> {
  await s.claimAndComplete("dup", "x");
  await Promise.all(
    Array.from({ length: 100 }, (_, n) => (n % 10 === 0 ? s.claim(`fresh-${n}`, "GRANTED") : s.claim("dup", "DUPLICATE"))),
  );
}

async function failedRecordIsNotADuplicate(s: Fixture): Promise<void> {
  const link = s.server.newLink();
  const client = link.client({ retry: { tries: 1 } });
  link.unavailable(1, "claim");
  await expectError(client.record(s.event("e"), {}), { kind: "UNAVAILABLE" });
  const outage = s.server.storeOutage();
  await expectError(client.record(s.event("e"), {}), { kind: "UNAVAILABLE" });
  outage.end();
  await s.expectGrant("e");
}

async function lookupReportsAttemptsAndTimes(s: Fixture): Promise<void> {
  const start = s.server.clock.now();
  await s.expectGrant("e");
  s.server.clock.advance(leaseMs);
  const second = await s.claimAndComplete("e", "done");
  const got = await s.client.lookup(s.consumer, "e");
  expect(got).toMatchObject({
    state: "COMPLETED", attemptId: second.attemptId, fence: second.fence, attempt: 2, takeover: "LEASE_LAPSED",
    claimedAt: start, grantedAt: new Date(start.getTime() + leaseMs), stored: { completedAt: s.server.clock.now() },
  });
  expect(textOf(got.stored!)).toBe("done");
}

async function lateReleaseChangesNothing(s: Fixture): Promise<void> {
  const late = await s.expectGrant("e");
  s.server.clock.advance(leaseMs);
  const newer = await s.expectGrant("e");
  await expectError(s.client.release(late), { kind: "STALE" });
  await s.claim("e", "IN_PROGRESS");
  await s.client.complete(newer, { body: "newer" });
  await expectError(s.client.release(late), { kind: "STALE" });
  expect(await s.replayedBody("e")).toBe("newer");
}

async function expiredRecordIsIgnored(s: Fixture): Promise<void> {
  s.policy({ windowMs: hour, retentionMs: 2 * hour });
  const { expiresAt, grant } = await s.claim("e", "GRANTED");
  await s.client.complete(grant);
  s.server.clock.set(new Date(expiresAt!.getTime() - 1));
  await s.claim("e", "DUPLICATE");
  s.server.clock.set(expiresAt!);
  const again = await s.expectGrant("e");
  expect(again.attempt).toBe(1);
  expect(again.fence).toBeGreaterThan(grant.fence);
}

async function responsesIncludeExpiry(s: Fixture): Promise<void> {
  const { expiresAt, grant } = await s.claim("e", "GRANTED");
  // The default retention is 48 hours.
  const want = new Date(s.server.clock.now().getTime() + 48 * hour);
  await s.client.complete(grant);
  expect([expiresAt, (await s.claim("e", "DUPLICATE")).expiresAt]).toEqual([want, want]);
}
