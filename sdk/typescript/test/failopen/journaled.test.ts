/** An unreconciled run decides the claims of its event, whatever the policy and the cache. */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { OnUnavailable } from "../../src/gen/warifu/v1/claim_pb.js";
import type { JournalEntry } from "../../src/journal/journal.js";
import type { ClientOptions } from "../../src/api/options.js";
import { digested, event, failingOpen, fakeTime, pass, refreshMs, settleAll, setup } from "./fake.js";
import { MapJournal } from "./map.js";

beforeEach(fakeTime);
afterEach(() => vi.useRealTimers());

const paid = digested("e", "three");
const duplicate = { decision: "DUPLICATE", local: true, stored: { body: new TextEncoder().encode("42") } };

function withoutReconcile(rpc: string): void {
  if (rpc === "Reconcile") throw new ConnectError("busy", Code.ResourceExhausted);
}

test.each<[string, OnUnavailable | undefined, ClientOptions, number]>([
  ["policy not fetched", undefined, {}, 0],
  ["policy now closed", OnUnavailable.FAIL_CLOSED, {}, 0],
  ["client now closed", OnUnavailable.FAIL_OPEN, { failurePolicy: "FAIL_CLOSED" }, 0],
  ["no cache", OnUnavailable.FAIL_OPEN, { memoryBytes: 0 }, 0],
  ["stopped for 3 days", OnUnavailable.FAIL_OPEN, {}, 72 * 3_600_000],
])("after a restart: %s", async (_, policy, options, stoppedMs) => {
  const entries: JournalEntry[] = [];
  const first = await failingOpen({ journal: new MapJournal(entries) });
  first.fake.down();
  await first.client.do(paid, () => ({ body: "42" }));
  vi.setSystemTime(Date.now() + stoppedMs);

  const { client, fake } = setup({ ...options, journal: new MapJournal([...entries]) });
  fake.before = withoutReconcile;
  fake.policy = () => policy ?? sleep(1000).then(() => OnUnavailable.FAIL_OPEN);
  if (policy !== undefined) await client.policy("billing");
  const replayed = await client.do(paid, () => expect.unreachable());
  if (replayed.decision !== "DUPLICATE") expect.unreachable();
  replayed.stored.body.fill(0); // the caller owns it
  expect(await client.claim(paid)).toMatchObject(duplicate);
  expect(await client.claim(paid, { waitMs: 1000 })).toMatchObject(duplicate);
  expect(await client.record(paid, {})).toMatchObject(duplicate);
  expect(await client.claim(digested("e", "four"))).toMatchObject({ decision: "MISMATCH", local: true });
  // Without a common digest scheme, only the policy can decide.
  expect(await client.claim(event("e"))).toMatchObject({ decision: policy === undefined ? "IN_PROGRESS" : "MISMATCH" });
  await settleAll(client, fake);
  expect(await client.claim(paid)).toMatchObject({ ...duplicate, local: false });
});

test("after a policy change during the run", async () => {
  const { client, fake } = await failingOpen({ memoryBytes: 0 });
  fake.down();
  await client.do(paid, async () => {
    fake.before = withoutReconcile;
    fake.policy = () => OnUnavailable.FAIL_CLOSED;
    await pass(2 * refreshMs);
    expect(await client.claim(paid)).toMatchObject({ decision: "IN_PROGRESS", local: true });
    return { body: "42" };
  });
  expect(await client.claim(paid)).toMatchObject(duplicate);
});

test("when the run happens while another claim is in flight", async () => {
  const { client, fake } = await failingOpen();
  fake.before = async (rpc) => {
    withoutReconcile(rpc);
    if (rpc === "BatchClaim") throw new ConnectError("down", Code.Unavailable);
    if (rpc === "Claim") await client.do(paid, () => ({ body: "42" }));
  };
  expect(await client.claim(paid, { waitMs: 1000 })).toMatchObject(duplicate);
  expect(fake.asked("Release")).toBe(1);
});
