/** What becomes of unprotected runs when the server answers again, and when the client is closed. */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { Breaker } from "../../src/transport/breaker.js";
import { RetryBudget } from "../../src/retry/retry-budget.js";
import type { Client } from "../../src/client.js";
import { CallRunner } from "../../src/retry/retry.js";
import type { Completion } from "../../src/api/event.js";
import * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import type { ItemError } from "../../src/gen/warifu/v1/error_pb.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import type { Journal, JournalEntry } from "../../src/journal/journal.js";
import { memoryJournal } from "../../src/journal/journal.js";
import { configOf } from "../../src/api/options.js";
import type { Policy } from "../../src/api/policy.js";
import { ReconcilePass } from "../../src/fail-open/reconcile-round.js";
import { Abandoner } from "../../src/failure-policy/abandoner.js";
import { RunLog } from "../../src/journal/run-log.js";
import { connectRPC } from "../../src/transport/rpc.js";
import type { Reconciled } from "../../src/api/settlement.js";
import type { ActiveGrant } from "../../src/fail-open/unprotected-runs.js";
import { UnprotectedRuns, grantOf, activeGrantOf } from "../../src/fail-open/unprotected-runs.js";
import { Fake, event, failingOpen, fakeTime, itemError, pass, rpcError, settleAll, setup } from "./fake.js";
import { MapJournal } from "./map.js";

beforeEach(fakeTime);
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

const policy: Policy = {
  consumer: "billing",
  version: "1",
  declared: true,
  onUnavailable: "FAIL_OPEN",
  hold: false,
  leaseDefaultMs: 0,
  leaseMaxMs: 0,
  holdMaxMs: 0,
  windowMs: 0,
  retentionMs: 0,
  attemptsMax: 0,
  resultBytesMax: 0,
  digestRequired: false,
  acceptNoCommonScheme: false,
};

/** Makes n unprotected runs. */
async function runDown(client: Client, n: number, completion: Completion = {}): Promise<void> {
  await Promise.all(
    Array.from({ length: n }, async (_, i) => {
      const r = await client.do(event(String(i)), () => completion);
      expect(r.decision).toBe("UNPROTECTED");
    }),
  );
}

test("what the caller of a run changes later is not sent", async () => {
  const { client, fake } = await failingOpen();
  fake.down();
  const result = await client.do(event("e"), () => ({ body: "as it was", metadata: { kept: "yes" } }));
  if (result.decision !== "UNPROTECTED") throw new Error(result.decision);
  await pass(50); // it was sent for the first time, in vain
  result.stored.body.fill(0);
  Object.assign(result.stored.metadata, { kept: "no" });
  await settleAll(client, fake);
  expect(fake.runs[0]?.completion).toMatchObject({ result: new TextEncoder().encode("as it was"), metadata: { kept: "yes" } });
  await client.close();
});

test("a policy that is handed out is not the one that claims go by", async () => {
  const { client, fake } = await failingOpen();
  Object.assign(await client.policy("billing"), { onUnavailable: "FAIL_CLOSED" });
  fake.down();
  expect(await client.do(event("e"), () => undefined)).toMatchObject({ decision: "UNPROTECTED" });
  await settleAll(client, fake);
  await client.close();
});

test("what became of each run is told, and how many wait", async () => {
  const told: Reconciled[] = [];
  const { client, fake } = await failingOpen({ onReconciled: (r) => { told.push(r); } });
  fake.down();
  const began = new Date();
  await runDown(client, 3);
  await expect(client.do(event("failed"), () => { throw new Error("oops"); })).rejects.toThrow("oops");
  await pass(120_000);
  expect(client.unprotected()).toMatchObject({ waiting: 4, open: 0, oldest: began, settled: {} });
  expect(client.unprotected().bytes).toBeGreaterThan(0);
  fake.keep("1", {});
  fake.keep("2", { state: pb.State.IN_PROGRESS });
  const asked = fake.asked("Reconcile");
  expect(asked).toBeGreaterThan(20); // the longest pause is 5 s, half of it chance
  expect(asked).toBeLessThan(120_000 / 2500 + 20);
  await settleAll(client, fake);
  const want = ["RECORDED", "RAN_TWICE", "MAY_RUN_TWICE", "UNKNOWN_RUN"] as const;
  expect(told.map((r) => r.settlement)).toEqual(want);
  told.forEach((r, i) => {
    expect(r).toMatchObject({ consumer: "billing", eventId: i < 3 ? String(i) : "failed", ran: i < 3, at: began });
    expect("findingId" in r && r.findingId !== "").toBe(i === 1 || i === 2);
  });
  const settled = Object.fromEntries(want.map((s) => [s, 1]));
  expect(client.unprotected()).toMatchObject({ waiting: 0, bytes: 0, oldest: undefined, settled });
});

test.each([
  ["items", 602, 0, 500],
  ["bytes", 12, 200 << 10, 5],
])("requests are bounded in %s, and nothing is left out", async (_, runs, bytes, most) => {
  const { client, fake } = await failingOpen();
  fake.down();
  await runDown(client, runs, { body: new Uint8Array(bytes) });
  await settleAll(client, fake);
  expect(new Set(fake.runs.map((r) => r.eventId)).size).toBe(runs);
  expect(fake.runs).toHaveLength(runs);
  expect(Math.max(...fake.sent)).toBeLessThanOrEqual(most);
});

describe("what the server does not settle stays, or is told of when it never will be", () => {
  test.each<[string, ItemError, { always?: boolean; dropped?: string; omitted?: pb.ResultOmitted }]>([
    ["store away", itemError("unavailable", Reason.STORE_UNAVAILABLE), {}],
    ["quota", itemError("resource_exhausted", Reason.QUOTA_EXCEEDED, "items"), {}],
    ["overloaded", itemError("resource_exhausted", Reason.OVERLOADED), {}],
    ["bug", itemError("internal", Reason.INTERNAL), {}],
    ["a clock ahead", itemError("invalid_argument", Reason.INVALID_FIELD, "items[1].ran_at"), {}],
    ["invalid", itemError("invalid_argument", Reason.INVALID_FIELD, "items[1].event_id"), { always: true, dropped: "INVALID" }],
    ["other consumers", itemError("permission_denied", Reason.PERMISSION_DENIED), {}],
    ["suspended", itemError("permission_denied", Reason.TENANT_SUSPENDED), {}],
    ["not declared yet", itemError("not_found", Reason.UNKNOWN_CONSUMER), {}],
    ["attempt ended", itemError("failed_precondition", Reason.ATTEMPT_ENDED), { always: true, dropped: "ATTEMPT_ENDED" }],
    ["result too large", itemError("invalid_argument", Reason.INVALID_FIELD, "items[1].completion.result"), { omitted: pb.ResultOmitted.UNPROTECTED }],
    ["bad metadata", itemError("invalid_argument", Reason.INVALID_FIELD, "items[1].completion.metadata"), { always: true, dropped: "INVALID" }],
  ])("%s", async (_, error, { always = false, dropped, omitted = pb.ResultOmitted.UNSPECIFIED }) => {
    const told: Reconciled[] = [];
    const { client, fake } = await failingOpen({ onReconciled: (r) => { told.push(r); } });
    fake.down();
    let times = 0;
    fake.run = (item) => (item.eventId === "1" && (always || times++ === 0) ? error : undefined);
    await runDown(client, 3, { body: "x", outcome: "REJECTED" });
    await settleAll(client, fake);
    expect(told).toHaveLength(3);
    const last = told.find((r) => r.eventId === "1");
    expect(last).toMatchObject(dropped === undefined ? { settlement: "RECORDED" } : { settlement: "NOT_SETTLED", error: { kind: dropped } });
    expect(client.unprotected().settled.NOT_SETTLED).toBe(dropped === undefined ? undefined : 1);
    const sent = fake.runs.find((r) => r.eventId === "1");
    if (dropped !== undefined) return;
    expect(sent?.completion).toMatchObject({ outcome: pb.Outcome.REJECTED, resultOmitted: omitted });
    expect(sent?.completion?.result).toHaveLength(omitted === pb.ResultOmitted.UNSPECIFIED ? 1 : 0);
  });
});

describe("an answer about another run settles nothing", () => {
  const first = (r: pb.ReconcileResponse): pb.ReconcileAnswer => {
    const result = r.results[0]?.result;
    if (result?.case !== "reconcile") throw new Error("no answer");
    return result.value;
  };
  test.each<[string, (r: pb.ReconcileResponse) => void]>([
    ["version", (r) => { r.protocolVersion = 2; }],
    ["count", (r) => { r.results = []; }],
    ["none", (r) => { Object.assign(r.results[0] ?? {}, { result: { case: undefined } }); }],
    ["event", (r) => { first(r).eventId = "other"; }],
    ["consumer", (r) => { first(r).consumer = "other"; }],
    ["attempt", (r) => { first(r).attemptId = "other"; }],
    ["settlement", (r) => { first(r).settlement = pb.Settlement.UNSPECIFIED; }],
  ])("%s", async (_, edit) => {
    const { client, fake } = await failingOpen();
    fake.down();
    await runDown(client, 1);
    fake.editReconcile = edit;
    fake.up();
    await pass(20_000);
    expect(client.unprotected().waiting).toBe(1);
    expect(fake.runs.length).toBeGreaterThan(0);
    fake.editReconcile = () => undefined;
    await settleAll(client, fake);
  });

  test("a settlement of a newer server is one", async () => {
    const told: Reconciled[] = [];
    const { client, fake } = await failingOpen({ onReconciled: (r) => { told.push(r); } });
    fake.down();
    await runDown(client, 1);
    fake.editReconcile = (r) => { Object.assign(first(r), { settlement: 99 }); };
    await settleAll(client, fake);
    expect(told.map((r) => r.settlement)).toEqual(["OTHER"]);
  });
});

test("a server that is back is met soon, by whatever it answers first", async () => {
  vi.spyOn(Math, "random").mockReturnValue(0.999); // the longest pauses
  const { client, fake } = await failingOpen();
  fake.down();
  await runDown(client, 1);
  await pass(60_000);
  fake.up();
  for (let n = 0; n < 20; n++) {
    await client.claim(event(`x${String(n)}`)); // unprotected, or granted
    await pass(100);
  }
  expect(client.unprotected().waiting).toBe(0);
});

describe("one run holds up no other, and is settled in the end", () => {
  test.each<[string, ItemError | undefined, number, number, number, number]>([
    ["quota", itemError("resource_exhausted", Reason.QUOTA_EXCEEDED, "items"), 40, 1, 5000, 30],
    ["store away for many", itemError("unavailable", Reason.STORE_UNAVAILABLE), 507, 501, 5000, 60],
    ["a bug that fails all", undefined, 40, 1, 60_000, 60],
  ])("%s", async (_, item, runs, stuck, afterMs, most) => {
    const { client, fake } = await failingOpen();
    fake.down();
    await runDown(client, runs);
    let poisoned = false;
    fake.run = ({ eventId }) => {
      if (Number(eventId) >= stuck) return undefined;
      poisoned = true;
      return item;
    };
    fake.after = (rpc) => {
      if (rpc !== "Reconcile" || item !== undefined || !poisoned) return;
      poisoned = false;
      throw rpcError(Code.Internal, Reason.INTERNAL);
    };
    fake.up();
    await pass(afterMs + 5000);
    expect(client.unprotected().waiting).toBe(stuck);
    const before = fake.asked("Reconcile");
    await pass(60_000);
    expect(fake.asked("Reconcile") - before).toBeLessThanOrEqual(most);
    expect(fake.asked("Reconcile") - before).toBeGreaterThan(6);
    fake.run = () => undefined;
    fake.after = () => undefined;
    await settleAll(client, fake);
  });
});

test("runs that end late are not forgotten, by who reconciles nor by close", async () => {
  const { client, fake } = await failingOpen();
  fake.down();
  const [early, earlier] = await Promise.all(["early", "earlier"].map((id) => client.claim(event(id))));
  await runDown(client, 3);
  fake.up();
  await pass(10_000);
  expect(client.unprotected()).toMatchObject({ waiting: 0, open: 2 });
  if (early?.decision !== "UNPROTECTED" || early.grant === undefined) throw new Error(early?.decision);
  await client.complete(early.grant);
  await pass(10_000);
  expect(client.unprotected()).toMatchObject({ waiting: 0, open: 1 });
  expect(earlier?.decision).toBe("UNPROTECTED");
  await client.close();
  expect(fake.runs).toHaveLength(5);
});

test("a pass that did not see the first run says nothing of the journal as a whole", async () => {
  const fake = new Fake();
  const config = configOf({ transport: fake.transport });
  const core = new CallRunner(config, connectRPC(fake.transport, ""), new RetryBudget(1, 0), new Breaker());
  const unprotected = new UnprotectedRuns(new RunLog(memoryJournal()));
  const begin = (id: string): Promise<ActiveGrant> => unprotected.begin(activeGrantOf(event(id), `attempt-${id}`, policy), undefined);
  const end = (h: ActiveGrant): void => { unprotected.runs.endUnknown(unprotected.take(grantOf(h))?.run ?? expect.fail()); };
  const [early, late] = [await begin("early"), await begin("late")];
  end(late);
  const reconcile = new ReconcilePass(core, unprotected, new Abandoner(core));
  const steps = [await reconcile.round(core.closing.signal)];
  end(early); // behind the back of this pass
  for (let n = 0; n < 4; n++) steps.push(await reconcile.round(core.closing.signal));
  const did = steps.map((s) => `${s.more ? "more" : "end"}${s.progressed ? ", settled" : ""}`);
  expect(did).toEqual(["more, settled", "more", "more, settled", "more", "end"]);
  expect(fake.runs.map((r) => r.eventId)).toEqual(["late", "early"]);
});

test.each<[string, () => unknown]>([
  ["throws", () => { throw new Error("oops"); }],
  ["rejects", () => Promise.reject(new Error("oops"))],
])("who is told and %s hurts nobody else", async (_, fail) => {
  let told = 0;
  const { client, fake } = await failingOpen({ onReconciled: () => { told++; return fail(); } });
  fake.down();
  await runDown(client, 2);
  await settleAll(client, fake);
  await client.close();
  expect([told, fake.runs.length]).toEqual([2, 2]);
});

test("what the server asks for is heeded, within reason", async () => {
  const { client, fake } = await failingOpen();
  fake.down();
  await runDown(client, 1);
  fake.before = (rpc) => {
    if (rpc === "Reconcile") throw rpcError(Code.ResourceExhausted, Reason.QUOTA_EXCEEDED, { retryAfterMs: 86_400_000 });
  };
  await pass(10_000);
  const asked = fake.asked("Reconcile");
  fake.up();
  await pass(40_000);
  expect(fake.asked("Reconcile")).toBe(asked);
  await pass(20_000);
  expect(client.unprotected().waiting).toBe(0);
});

describe("close", () => {
  test("reconciles what it can", async () => {
    const { client, fake } = await failingOpen();
    fake.down();
    await runDown(client, 30, { body: new Uint8Array(100 << 10) }); // several requests
    setTimeout(() => { fake.up(); }, 2000);
    const began = Date.now();
    const closed = Promise.all([client.close(), client.close()]);
    await pass(5000);
    await closed;
    expect(fake.runs).toHaveLength(30);
    expect(Date.now() - began).toBeLessThanOrEqual(5000);
  });

  test.each<[string, (rpc: string, signal: AbortSignal) => Promise<void>]>([
    ["refuses at once", () => Promise.reject(new ConnectError("down", Code.Unavailable))],
    ["hangs", (_, signal) => new Promise((__, no) => { signal.addEventListener("abort", () => { no(new Error("over")); }); })],
  ])("says what is lost with a server that %s", async (_, before) => {
    const { client, fake } = await failingOpen({ closeTimeoutMs: 3000, tryTimeoutMs: 1000 });
    fake.down();
    await runDown(client, 2);
    await client.claim(event("open"));
    fake.before = before;
    const began = Date.now();
    const errors = [client.close(), client.close()].map((c) => c.then(() => undefined, (e: unknown) => e));
    let took = Infinity;
    void errors[0]?.then(() => { took = Date.now() - began; });
    await pass(6000);
    const [error, again] = await Promise.all(errors);
    expect(error).toMatchObject({
      name: "WarifuError", op: "journal", kind: "JOURNAL", reason: "NOT_RECONCILED", cause: { op: "reconcile", kind: "UNAVAILABLE" },
    });
    expect(String(error)).toContain("3 unprotected runs are not reconciled; they are lost");
    expect(again).toBe(error);
    expect(took).toBeLessThanOrEqual(3000);
  });

  test("says where they are kept, and the next client reconciles them", async () => {
    const shelf: JournalEntry[] = [];
    const { client, fake } = await failingOpen({ journal: new MapJournal(shelf), closeTimeoutMs: 1 });
    fake.down();
    await runDown(client, 3, { body: "42" });
    await client.claim(event("open"));
    const closed = client.close().catch((e: unknown) => e);
    await pass(1000);
    expect(String(await closed)).toContain("4 unprotected runs are not reconciled; they are kept in a shelf");

    // One that finds nobody catches its duplicates.
    const second = setup({ journal: new MapJournal(shelf), failurePolicy: "FAIL_OPEN", closeTimeoutMs: 1 });
    second.fake.policy = () => Promise.reject(new ConnectError("down", Code.Unavailable));
    second.fake.down();
    const claim = await second.client.claim(event("0"));
    expect(claim).toMatchObject({ decision: "DUPLICATE", local: true, stored: { body: new TextEncoder().encode("42"), omitted: "NONE" } });
    const again = second.client.close().catch((e: unknown) => e);
    await pass(1000);
    expect(String(await again)).toContain("4 unprotected runs");

    const told: Reconciled[] = [];
    const next = setup({ journal: new MapJournal(shelf), onReconciled: (r) => { told.push(r); } });
    await settleAll(next.client, next.fake); // without a call of anybody's
    await next.client.close();
    expect(told).toHaveLength(4);
    expect(next.fake.runs.filter((r) => new TextDecoder().decode(r.completion?.result) === "42")).toHaveLength(3);
    expect(shelf).toEqual([]);
  });

  test("waits for the journal, and gives it back", async () => {
    let closed = 0;
    const journal: Journal = { ...memoryJournal(), close: () => { closed++; return Promise.resolve(); } };
    const { client } = await failingOpen({ journal });
    await client.close();
    await client.close();
    expect(closed).toBe(1);
    expect(client.unprotected().broken).toBe(true);
  });

  test("says that the journal could not be closed", async () => {
    const { client } = await failingOpen({ journal: { ...memoryJournal(), close: () => Promise.reject(new Error("disk")) } });
    await expect(client.close()).rejects.toMatchObject({ reason: "BROKEN", cause: { message: "disk" } });
  });
});
