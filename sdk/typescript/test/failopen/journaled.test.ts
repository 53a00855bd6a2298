/**
 * A handler that ran without a grant during an outage stays in the client's journal until it is reconciled with the server.
 * Until then, the client decides the claims of its event locally, whatever the policy and the cache.
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { OnUnavailable } from "../../src/gen/warifu/v1/claim_pb.js";
import type { JournalEntry } from "../../src/journal/journal.js";
import type { ClientOptions } from "../../src/api/options.js";
import {
  eventWithDigest, event, setupFailOpen, useFakeTime, advanceTime, refreshMs, recoverAndReconcile, setup,
} from "./fake.js";
import { ArrayJournal } from "./array-journal.js";

beforeEach(useFakeTime);
afterEach(() => vi.useRealTimers());

const paid = eventWithDigest("e", "three");
const duplicate = { decision: "DUPLICATE", local: true, stored: { body: new TextEncoder().encode("42") } };

function rejectReconcile(rpc: string): void {
  if (rpc === "Reconcile") throw new ConnectError("busy", Code.ResourceExhausted);
}

// Columns: name, the consumer's policy after the restart (undefined if it arrives late), client options, and the downtime.
test.each<[string, OnUnavailable | undefined, ClientOptions, number]>([
  ["policy not fetched", undefined, {}, 0],
  ["the policy is now FAIL_CLOSED", OnUnavailable.FAIL_CLOSED, {}, 0],
  ["the client is now FAIL_CLOSED", OnUnavailable.FAIL_OPEN, { failurePolicy: "FAIL_CLOSED" }, 0],
  ["no cache", OnUnavailable.FAIL_OPEN, { memoryBytes: 0 }, 0],
  ["stopped for 3 days", OnUnavailable.FAIL_OPEN, {}, 72 * 3_600_000],
])("after a restart, a journaled run is a local duplicate: %s", async (_, policy, options, stoppedMs) => {
  const entries: JournalEntry[] = [];
  const first = await setupFailOpen({ journal: new ArrayJournal(entries) });
  first.fake.down();
  await first.client.do(paid, () => ({ body: "42" }));
  vi.setSystemTime(Date.now() + stoppedMs);

  const { client, fake } = setup({ ...options, journal: new ArrayJournal([...entries]) });
  fake.before = rejectReconcile;
  fake.policy = () => policy ?? sleep(1000).then(() => OnUnavailable.FAIL_OPEN);
  if (policy !== undefined) await client.policy("billing");
  const replayed = await client.do(paid, () => expect.unreachable());
  if (replayed.decision !== "DUPLICATE") expect.unreachable();
  replayed.stored.body.fill(0); // the caller owns it
  expect(await client.claim(paid)).toMatchObject(duplicate);
  expect(await client.claim(paid, { waitMs: 1000 })).toMatchObject(duplicate);
  expect(await client.record(paid, {})).toMatchObject(duplicate);
  expect(await client.claim(eventWithDigest("e", "four"))).toMatchObject({ decision: "MISMATCH", local: true });
  // Without a common digest scheme, only the policy can decide.
  expect(await client.claim(event("e"))).toMatchObject({ decision: policy === undefined ? "IN_PROGRESS" : "MISMATCH" });
  await recoverAndReconcile(client, fake);
  expect(await client.claim(paid)).toMatchObject({ ...duplicate, local: false });
});

test("a run still blocks and then deduplicates its event when the policy becomes FAIL_CLOSED", async () => {
  const { client, fake } = await setupFailOpen({ memoryBytes: 0 });
  fake.down();
  await client.do(paid, async () => {
    fake.before = rejectReconcile;
    fake.policy = () => OnUnavailable.FAIL_CLOSED;
    await advanceTime(2 * refreshMs);
    expect(await client.claim(paid)).toMatchObject({ decision: "IN_PROGRESS", local: true });
    return { body: "42" };
  });
  expect(await client.claim(paid)).toMatchObject(duplicate);
});

test("a grant that arrives after an unprotected run is released, and the claim is a duplicate", async () => {
  const { client, fake } = await setupFailOpen();
  // A claim with `waitMs` uses the Claim RPC. While that is in flight, a batched delivery fails open and runs the handler.
  fake.before = async (rpc) => {
    rejectReconcile(rpc);
    if (rpc === "BatchClaim") throw new ConnectError("down", Code.Unavailable);
    if (rpc === "Claim") await client.do(paid, () => ({ body: "42" }));
  };
  expect(await client.claim(paid, { waitMs: 1000 })).toMatchObject(duplicate);
  expect(fake.requestCount("Release")).toBe(1);
});
