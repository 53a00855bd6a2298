/**
 * Tests failing open: when the server is unavailable, the client runs the handler unprotected, without a grant. It logs the run
 * in a local journal, and reconciles it by reporting it to the server later. `client.unprotected()` counts the runs whose
 * handlers are running (`open`), and those that have yet to be reconciled (`waiting`). A `local` decision is the client's own.
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import type { Handler } from "../../src/api/call.js";
import type { Client } from "../../src/client.js";
import { WarifuError } from "../../src/api/error.js";
import type { Claim, Completion, Grant, UnprotectedGrant, WarifuEvent } from "../../src/api/event.js";
import * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import { memoryJournal } from "../../src/journal/journal.js";
import type { ClientOptions } from "../../src/api/options.js";
import { reject, retryable } from "../../src/do/handler-error.js";
import type { FakeServer } from "./fake.js";
import {
  eventWithDigest, event, setupFailOpen, useFakeTime, leaseMs, advanceTime, rpcError, recoverAndReconcile, setup, windowMs,
} from "./fake.js";

beforeEach(useFakeTime);
afterEach(() => vi.useRealTimers());

const attemptId = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11";
const mustNotRun: Handler = () => {
  throw new Error("the handler ran");
};

/** Claims the event, asserts that the client fails open, and returns the grant. */
async function claimUnprotected(client: Client, e: WarifuEvent, options = {}): Promise<UnprotectedGrant> {
  const claim = await client.claim(e, options);
  if (claim.decision !== "UNPROTECTED" || claim.grant === undefined) throw new Error(JSON.stringify(claim.decision));
  expect(claim).toMatchObject({ accepted: false, local: false });
  return claim.grant;
}

async function failureOf(work: Promise<unknown>): Promise<WarifuError> {
  const e: unknown = await work.then(() => undefined, (error: unknown) => error);
  if (!(e instanceof WarifuError)) throw new Error(`no WarifuError: ${String(e)}`);
  return e;
}

test.each(["MISMATCH", "IN_DOUBT", "TOO_OLD", "IN_PROGRESS"] as const)("the decision %s does not fail open", async (decision) => {
  const { client, fake } = await setupFailOpen();
  fake.editClaim = (r) => {
    r.decision = pb.Decision[decision];
    delete r.grant;
  };
  expect(await client.do(event("e"), mustNotRun)).toMatchObject({ decision, accepted: false, local: false });
});

test.each([
  ["times out", { timeoutMs: 1000 }, "UNAVAILABLE"],
  ["aborts", { signal: true }, "CANCELED"],
] as const)("a caller that %s does not fail open", async (_, options, kind) => {
  const { client, fake } = await setupFailOpen();
  fake.before = (__, signal) => new Promise(
    (_resolve, fail) => { signal.addEventListener("abort", () => { fail(new Error("over")); }); },
  );
  const caller = new AbortController();
  const work = failureOf(client.do(event("e"), mustNotRun, "signal" in options ? { signal: caller.signal } : options));
  await advanceTime(1000);
  caller.abort();
  expect((await work).kind).toBe(kind);
  expect(client.unprotected()).toMatchObject({ open: 0, waiting: 0 });
});

describe("the handler's outcome decides what is journaled and reconciled", () => {
  const body: Completion = { body: "42", contentType: "text/plain", metadata: { k: "v" } };
  const oops = new Error("oops");
  // Columns: name, handler, the reported evidence (undefined if no run is reported), the reported outcome, and the error of `do`.
  test.each<[string, Handler, pb.Evidence | undefined, pb.Outcome | undefined, unknown]>([
    ["succeeded", () => body, pb.Evidence.RAN, pb.Outcome.SUCCEEDED, undefined],
    ["rejected", () => { throw reject(body); }, pb.Evidence.RAN, pb.Outcome.REJECTED, undefined],
    ["retryable", () => { throw retryable(oops); }, undefined, undefined, expect.anything()],
    ["failed", () => { throw oops; }, pb.Evidence.MAY_HAVE_RUN, undefined, oops],
  ])("%s", async (_, handler, evidence, outcome, error) => {
    const { client, fake } = await setupFailOpen();
    fake.down();
    let grant: Grant | undefined;
    const start = Date.now();
    const work = client.do(eventWithDigest("e", "three"), (g, signal) => {
      grant = g;
      return handler(g, signal);
    });
    if (error === undefined) {
      expect(await work).toMatchObject({ decision: "UNPROTECTED", accepted: true, stored: { body: new TextEncoder().encode("42") } });
    } else if (error instanceof Error) await expect(work).rejects.toBe(error);
    else await expect(work).rejects.toMatchObject(error as object);
    expect(Object.keys(grant ?? {}).sort()).toEqual(["attemptId", "consumer", "eventId", "unprotected"]);
    await recoverAndReconcile(client, fake);
    const [run, ...others] = fake.reconciledRuns;
    expect(others).toEqual([]);
    expect(run?.evidence).toBe(evidence);
    if (run === undefined) return;
    expect(run).toMatchObject({ consumer: "billing", eventId: "e", attemptId: grant?.attemptId });
    expect(run.digests).toHaveLength(1);
    expect(Number(run.ranAt?.seconds) * 1000 + Number(run.ranAt?.nanos) / 1e6).toBe(start);
    expect(run.completion?.outcome).toBe(outcome);
    if (outcome !== undefined) expect(run.completion).toMatchObject({ contentType: "text/plain", metadata: { k: "v" }, result: new TextEncoder().encode("42") });
  });
});

describe("an unprotected grant from claim is reconciled according to how it ends", () => {
  test.each<[string, (client: Client, grant: UnprotectedGrant) => Promise<void>, pb.Evidence | undefined]>([
    ["completed", (c, g) => c.complete(g), pb.Evidence.RAN],
    // eslint-disable-next-line @typescript-eslint/no-unsafe-argument -- simulates a grant that was stored as JSON
    ["completed from a JSON copy of the grant", (c, g) => c.complete(JSON.parse(JSON.stringify(g))), pb.Evidence.RAN],
    ["released", (c, g) => c.release(g), undefined],
    ["never ended", () => Promise.resolve(), pb.Evidence.MAY_HAVE_RUN],
  ])("%s", async (name, end, evidence) => {
    const { client, fake } = await setupFailOpen();
    fake.down();
    const grant = await claimUnprotected(client, event("e"));
    expect(client.unprotected().open).toBe(1);
    await end(client, grant);
    if (name !== "never ended") {
      for (const again of [client.complete(grant), client.release(grant)]) expect((await failureOf(again)).kind).toBe("STALE");
    }
    fake.up();
    await client.close();
    expect(fake.reconciledRuns.map((r) => r.evidence)).toEqual(evidence === undefined ? [] : [evidence]);
  });
});

test("a body above the consumer's limit is omitted from local replays and from reconciliation", async () => {
  const { client, fake } = setup({ failurePolicy: "FAIL_OPEN" });
  fake.policy = () => pb.OnUnavailable.FAIL_OPEN;
  fake.resultBytesMax = 10;
  await client.policy("billing");
  fake.down();
  for (const [id, body] of [["fits", "0123456789"], ["large", "0123456789a"]] as const) {
    expect(await client.do(event(id), () => ({ body }))).toMatchObject({ decision: "UNPROTECTED", accepted: true });
    const left = id === "fits" ? { omitted: "NONE", body: new TextEncoder().encode(body) } : { omitted: "TOO_LARGE", body: new Uint8Array() };
    expect(await client.claim(event(id))).toMatchObject({ decision: "DUPLICATE", local: true, stored: left });
  }
  await recoverAndReconcile(client, fake);
  const [fits, large] = fake.reconciledRuns.map((r) => r.completion);
  expect(fits).toMatchObject({ resultOmitted: pb.ResultOmitted.UNSPECIFIED, resultSha256: new Uint8Array() });
  expect(large).toMatchObject({ resultOmitted: pb.ResultOmitted.TOO_LARGE, result: new Uint8Array() });
  expect(large?.resultSha256).toHaveLength(32);
});

// `record` claims and completes an event in one call. It runs no handler, so the client cannot know whether the caller acted.
test("a one-shot record during an outage is reconciled as MAY_HAVE_RUN", async () => {
  const { client, fake } = await setupFailOpen();
  fake.down();
  const claim = await client.record(event("e"), { body: "x" });
  expect(claim).toMatchObject({ decision: "UNPROTECTED", accepted: false, grant: undefined });
  await recoverAndReconcile(client, fake);
  expect(fake.reconciledRuns.map((r) => [r.evidence, r.completion])).toEqual([[pb.Evidence.MAY_HAVE_RUN, undefined]]);
});

describe("during an outage, the cache of completed events decides claims", () => {
  const done: Completion = { body: "42", contentType: "text/plain", metadata: { k: "v" } };
  const large: Completion = { body: new Uint8Array((64 << 10) + 1) };
  const sampleEvent = eventWithDigest("e", "three");
  const completeWith = (c: Completion) => async (client: Client): Promise<void> => {
    const own = { ...c, ...(c.body instanceof Uint8Array && { body: c.body.slice() }), metadata: { ...c.metadata } };
    await client.do(sampleEvent, () => own);
    if (own.body instanceof Uint8Array) own.body.fill(1); // the cache must hold a copy
    own.metadata = { k: "changed" };
  };
  const completeElsewhere = async (client: Client, fake: FakeServer): Promise<void> => {
    const digest = String(sampleEvent.digests[0]?.value);
    await client.record(eventWithDigest("e", "three"), done);
    fake.putRecord("e", { digest, done: fake.records.get("e")?.done });
    expect(await client.claim(sampleEvent)).toMatchObject({ decision: "DUPLICATE", local: false });
  };
  const claimAndRelease = async (client: Client): Promise<void> => {
    const claim = await client.claim(sampleEvent);
    if (claim.decision === "GRANTED") await client.release(claim.grant);
  };
  type Case = {
    /** Runs while the server is up. */
    readonly before?: (client: Client, fake: FakeServer) => Promise<unknown>;
    /** Runs while the server is down. */
    readonly down?: (client: Client) => Promise<unknown>;
    /** The event to claim, if it is not `sampleEvent`. */
    readonly e?: WarifuEvent;
    readonly afterMs?: number;
    readonly options?: ClientOptions;
    readonly want: Claim["decision"];
    readonly body?: string;
    readonly omitted?: string;
  };
  const cases: Record<string, Case> = {
    "completed with do": { before: completeWith(done), want: "DUPLICATE", body: "42" },
    "completed with record": { before: (c) => c.record(sampleEvent, done), want: "DUPLICATE", body: "42" },
    "completed by another attempt": { before: completeElsewhere, want: "DUPLICATE", body: "42" },
    "rejected": { before: completeWith({ outcome: "REJECTED" }), want: "DUPLICATE" },
    "a body too large to cache": { before: completeWith(large), want: "DUPLICATE", omitted: "BATCH_BUDGET" },
    "other content": { before: completeWith(done), e: eventWithDigest("e", "four"), want: "MISMATCH" },
    "no common scheme": { before: completeWith(done), e: event("e"), want: "MISMATCH" },
    "another event": { before: completeWith(done), e: eventWithDigest("f", "three"), want: "UNPROTECTED" },
    "at the end of the redelivery window": { before: completeWith(done), afterMs: windowMs, want: "UNPROTECTED" },
    "just before the end of the window": { before: completeWith(done), afterMs: windowMs - 1000, want: "DUPLICATE", body: "42" },
    "released": { before: claimAndRelease, want: "UNPROTECTED" },
    "cache disabled": { before: completeWith(done), options: { memoryBytes: 0 }, want: "UNPROTECTED" },
    "completed unprotected": { down: completeWith(done), want: "DUPLICATE", body: "42" },
    "completed unprotected, other content": { down: completeWith(done), e: eventWithDigest("e", "four"), want: "MISMATCH" },
  };
  test.each(Object.entries(cases))(
    "%s",
    async (_, { before, down, e: claimed = sampleEvent, afterMs = 0, options = {}, want, body = "", omitted = "NONE" }) => {
      const { client, fake } = await setupFailOpen(options);
      await before?.(client, fake);
      fake.down();
      await down?.(client);
      if (afterMs > 0) vi.setSystemTime(Date.now() + afterMs); // as after a machine sleeps
      await client.policy("billing");
      for (let n = 0; n < 2; n++) {
        const claim = await client.claim(claimed);
        expect(claim).toMatchObject({ decision: want, accepted: want === "DUPLICATE", local: want !== "UNPROTECTED" });
        if (claim.decision === "DUPLICATE") {
          expect(new TextDecoder().decode(claim.stored.body)).toBe(body);
          expect(claim.stored.omitted).toBe(omitted);
          if (body !== "") expect(claim.stored).toMatchObject({
            contentType: "text/plain", metadata: { k: "v" }, outcome: "SUCCEEDED",
          });
          claim.stored.body.fill(0); // must not affect the second claim
        }
        if (claim.decision === "UNPROTECTED" && claim.grant !== undefined) await client.release(claim.grant);
      }
    },
  );
});

describe("during an outage, an event that this client is handling does not run concurrently", () => {
  // Columns: name, whether the first claim is granted, the delay, how the first grant ends, and the second decision.
  test.each<[string, boolean, number, "complete" | "release" | undefined, Claim["decision"]]>([
    ["granted", true, 0, undefined, "IN_PROGRESS"],
    ["granted, lease nearly expired", true, leaseMs - 1, undefined, "IN_PROGRESS"],
    ["granted, lease expired", true, leaseMs, undefined, "UNPROTECTED"],
    ["unprotected", false, 3_600_000, undefined, "IN_PROGRESS"],
    ["unprotected, released", false, 0, "release", "UNPROTECTED"],
    ["unprotected, completed", false, 0, "complete", "DUPLICATE"],
  ])("%s", async (_, granted, waitMs, end, want) => {
    const { client, fake } = await setupFailOpen();
    if (!granted) fake.down();
    const first = await client.claim(event("e"));
    expect(first.decision).toBe(granted ? "GRANTED" : "UNPROTECTED");
    fake.down();
    if (waitMs < leaseMs * 2) await advanceTime(waitMs);
    else vi.setSystemTime(Date.now() + waitMs);
    if (end !== undefined && first.decision === "UNPROTECTED" && first.grant !== undefined) await client[end](first.grant);
    const claim = await client.claim(event("e"));
    expect(claim).toMatchObject({ decision: want, local: want !== "UNPROTECTED", accepted: want === "DUPLICATE" });
    if (claim.decision !== "IN_PROGRESS") return;
    expect(claim.retryAfterMs).toBeGreaterThan(0);
    expect(claim.retryAfterMs).toBeLessThanOrEqual(5000);
  });

  test("an extended grant blocks the event until it is released", async () => {
    const { client, fake } = await setupFailOpen();
    const claim = await client.claim(event("e"));
    if (claim.decision !== "GRANTED") throw new Error(claim.decision);
    const longer = await client.extend(claim.grant, { leaseMs: 3_600_000 });
    vi.setSystemTime(Date.now() + 1_800_000); // as after a machine sleeps
    fake.down();
    expect((await client.claim(event("e"))).decision).toBe("IN_PROGRESS");
    fake.up();
    await client.release(longer);
    fake.down();
    expect((await client.claim(event("e"))).decision).toBe("UNPROTECTED");
  });
});

test("one of 200 concurrent deliveries runs during an outage", async () => {
  const { client, fake } = await setupFailOpen();
  fake.down();
  let ran = 0;
  const results = await Promise.all(Array.from({ length: 200 }, () => client.do(event("e"), () => { ran++; })));
  expect(ran).toBe(1);
  expect(new Set(results.map((r) => r.decision))).toEqual(new Set(["UNPROTECTED", "IN_PROGRESS"]));
  expect(results.filter((r) => r.accepted)).toHaveLength(1);
});

describe("a caller-supplied attempt ID", () => {
  test("opens one run per event, however often it claims", async () => {
    const { client, fake } = await setupFailOpen();
    fake.down();
    const grants = await Promise.all(Array.from({ length: 50 }, () => claimUnprotected(client, event("e"), { attemptId })));
    expect(new Set(grants.map((g) => g.attemptId))).toEqual(new Set([attemptId]));
    expect(client.unprotected()).toMatchObject({ open: 1, waiting: 0 });
    expect(await client.record(event("e"), {}, { attemptId })).toMatchObject({ decision: "UNPROTECTED", grant: undefined });
    const other = await claimUnprotected(client, event("f"), { attemptId });
    expect(client.unprotected()).toMatchObject({ open: 2, waiting: 0 });
    await client.complete(grants[0] ?? other);
    await client.complete(other);
    expect(client.unprotected()).toMatchObject({ open: 0, waiting: 2 });
    expect(await client.claim(event("e"), { attemptId })).toMatchObject({ decision: "DUPLICATE", ownAttempt: true, local: true });
  });

  test("is tracked separately for two events", async () => {
    const { client, fake } = await setupFailOpen();
    const claims = await Promise.all(["e", "f"].map((id) => client.claim(event(id), { attemptId })));
    for (const claim of claims) if (claim.decision === "GRANTED" && claim.grant.eventId === "e") await client.complete(claim.grant);
    fake.down();
    expect((await client.claim(event("e"))).decision).toBe("DUPLICATE");
    expect((await client.claim(event("f"))).decision).toBe("IN_PROGRESS");
  });
});

describe("an UNPROTECTED decision from the server runs the handler unless the client is FAIL_CLOSED", () => {
  // Columns: the client's failure policy (AS_DECLARED follows the consumer's), whether it has the consumer's policy, and
  // whether the handler runs.
  test.each([
    ["AS_DECLARED", true, true],
    ["AS_DECLARED", false, true],
    ["FAIL_CLOSED", true, false],
    ["FAIL_OPEN", false, true],
  ] as const)("client %s, policy known %s: runs %s", async (failurePolicy, known, runs) => {
    const { client, fake } = setup({ failurePolicy });
    fake.policy = () => {
      if (!known) throw rpcError(Code.Unavailable, Reason.STORE_UNAVAILABLE);
      return pb.OnUnavailable.FAIL_OPEN;
    };
    if (known) await client.policy("billing");
    fake.editClaim = (r) => {
      r.decision = pb.Decision.UNPROTECTED;
      r.accepted = false;
      delete r.grant;
    };
    let ran = false;
    const work = client.do(event("e"), (grant) => { ran = grant.unprotected; });
    if (runs) expect(await work).toMatchObject({ decision: "UNPROTECTED", accepted: true });
    else expect(await failureOf(work)).toMatchObject({ kind: "UNAVAILABLE", onUnavailable: "FAIL_CLOSED" });
    expect(ran).toBe(runs);
    expect(fake.failClosedClaims.has("e")).toBe(failurePolicy === "FAIL_CLOSED");
  });
});

test("a full journal fails closed, also in its requests to the server, until space is freed", async () => {
  const { client, fake } = await setupFailOpen({ journal: memoryJournal({ bytesMax: 64 << 10 }) });
  fake.down();
  // Fill the journal with open runs.
  const grants: UnprotectedGrant[] = [];
  let full: WarifuError | undefined;
  while (full === undefined && grants.length < 1000) {
    const claim = client.claim(event(String(grants.length)));
    full = await claim.then((c) => {
      if (c.decision === "UNPROTECTED" && c.grant !== undefined) grants.push(c.grant);
      return undefined;
    }, (e: unknown) => e instanceof WarifuError ? e : undefined);
  }
  expect(full).toMatchObject({ kind: "UNAVAILABLE", onUnavailable: "FAIL_CLOSED", detail: expect.stringContaining("FULL") as string });
  expect(grants.length).toBeGreaterThan(2);
  const stats = client.unprotected();
  expect(stats).toMatchObject({ refused: 1, open: grants.length, bytesMax: 64 << 10, broken: false });
  expect(stats.bytes).toBeLessThanOrEqual(stats.bytesMax);
  expect((await failureOf(client.do(event("late"), mustNotRun))).kind).toBe("UNAVAILABLE");
  fake.up();
  await advanceTime(10_000); // the breaker probes
  expect((await client.claim(event("while full"))).decision).toBe("GRANTED");
  expect(fake.failClosedClaims.has("while full")).toBe(true);
  // Releasing the runs frees their space.
  for (const grant of grants) await client.release(grant);
  fake.down();
  await claimUnprotected(client, event("room again"));
  fake.up();
  await advanceTime(10_000);
  expect((await client.claim(event("afterwards"))).decision).toBe("GRANTED");
  expect(fake.failClosedClaims.has("afterwards")).toBe(false);
});

test("a claim whose response was lost is not released while its unprotected run is open", async () => {
  const { client, fake } = await setupFailOpen();
  fake.after = (rpc) => {
    if (rpc === "Claim") throw new ConnectError("reset by peer", Code.Unavailable);
  };
  const grant = await claimUnprotected(client, event("e"), { waitMs: 1000 });
  await advanceTime(1000);
  expect([fake.stateOf("e"), fake.requestCount("Release")]).toEqual([pb.State.IN_PROGRESS, 0]);
  await client.complete(grant);
  await recoverAndReconcile(client, fake);
  expect(fake.stateOf("e")).toBe(pb.State.COMPLETED);
});

test("an unprotected run is a local duplicate until it is reconciled", async () => {
  const { client, fake } = await setupFailOpen();
  fake.down();
  await client.do(event("e"), () => undefined);
  fake.failOnly("Reconcile");
  await advanceTime(10_000);
  expect(await client.do(event("e"), mustNotRun)).toMatchObject({ decision: "DUPLICATE", accepted: true, local: true });
  await recoverAndReconcile(client, fake);
  expect(await client.claim(event("e"))).toMatchObject({ decision: "DUPLICATE", local: false });
});

// A server whose store is down journals each claim that it lets run unprotected. These claims would not run.
test("claims for locally known events request FAIL_CLOSED, so that the server journals no false run", async () => {
  const { client, fake } = await setupFailOpen();
  await client.do(event("done"), () => undefined);
  await client.claim(event("held"));
  fake.after = () => { throw rpcError(Code.Unavailable, Reason.STORE_UNAVAILABLE); };
  for (const [id, want] of [["done", "DUPLICATE"], ["held", "IN_PROGRESS"], ["new", "UNPROTECTED"]] as const) {
    expect((await client.claim(event(id))).decision).toBe(want);
    expect(fake.failClosedClaims.has(id)).toBe(want !== "UNPROTECTED");
  }
});

test("while the server is up, only unreconciled events are decided locally", async () => {
  const { client, fake } = await setupFailOpen();
  await client.do(event("done"), () => undefined);
  await client.claim(event("held"));
  fake.down();
  await client.do(event("alone"), () => undefined);
  fake.failOnly("Reconcile");
  await advanceTime(10_000); // the breaker probes
  await client.claim(event("probe"));
  for (const [id, local] of [["done", false], ["held", false], ["alone", true]] as const) {
    const claim = await client.claim(event(id));
    expect([id, claim.local, ["DUPLICATE", "IN_PROGRESS"].includes(claim.decision)]).toEqual([id, local, true]);
  }
  fake.records.delete("done"); // as if an operator forgot it
  expect((await client.claim(event("done"))).decision).toBe("GRANTED");
  await recoverAndReconcile(client, fake);
  expect(await client.claim(event("alone"))).toMatchObject({ local: false, decision: "DUPLICATE" });
});

test("a caller that aborts during the journal write does not run the handler", async () => {
  let finishPut = (): void => undefined;
  const slow = { ...memoryJournal(), put: () => new Promise<void>((resolve) => { finishPut = resolve; }) };
  const { client, fake } = await setupFailOpen({ journal: slow });
  fake.down();
  const caller = new AbortController();
  const work = failureOf(client.do(event("e"), mustNotRun, { signal: caller.signal }));
  await advanceTime(0);
  expect(client.unprotected()).toMatchObject({ open: 0, waiting: 0 });
  caller.abort();
  expect((await work).kind).toBe("CANCELED");
  finishPut();
  await advanceTime(0);
  expect(client.unprotected()).toMatchObject({ open: 0, waiting: 0, bytes: 0, refused: 0 });
});

test("a completion that cannot be journaled fails, and can be retried", async () => {
  const journal = memoryJournal();
  let broken = false;
  const { client, fake } = await setupFailOpen({
    journal: { ...journal, put: () => broken ? Promise.reject(new Error("disk")) : Promise.resolve() },
  });
  fake.down();
  const grant = await claimUnprotected(client, event("e"));
  broken = true;
  const e = await failureOf(client.complete(grant));
  expect([e.op, e.kind, e.message.includes("disk")]).toEqual(["complete", "UNAVAILABLE", true]);
  expect((await failureOf(client.claim(event("f")))).onUnavailable).toBe("FAIL_CLOSED");
  expect(client.unprotected()).toMatchObject({ open: 1, broken: true, refused: 1 });
  await expect(client.do(event("g"), mustNotRun)).rejects.toThrow("disk");
  broken = false;
  await client.complete(grant);
  await recoverAndReconcile(client, fake);
  expect(fake.reconciledRuns.map((r) => r.evidence)).toEqual([pb.Evidence.RAN]);
});
