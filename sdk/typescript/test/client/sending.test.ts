/** How calls travel together, are sent again, and are given up. */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { Batcher } from "../../src/batch/batch.js";
import { Breaker } from "../../src/transport/breaker.js";
import { RetryBudget } from "../../src/retry/retry-budget.js";
import { leaseClock } from "../../src/runtime/clock.js";
import { CallRunner } from "../../src/retry/retry.js";
import type { ProtectedGrant } from "../../src/index.js";
import { writeBatchClaimRequest } from "../../src/gen/warifu/v1/claim_wire.js";
import * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import { configOf } from "../../src/api/options.js";
import { connectRPC } from "../../src/transport/rpc.js";
import { unbounded } from "../../src/runtime/call-scope.js";
import { Writer } from "../../src/encoding/protobuf.js";
import { attemptOf, claimRequest, prepareCompletion, sizeOfClaim } from "../../src/transport/request.js";
import { Failure } from "../../src/transport/errors.js";
import { ended, event, failing, like, refusal, Scene, settle, thrown, unavailable } from "./scene.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const own = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11";

/** Answers nobody until it is let go. */
function held(scene: Scene): () => void {
  let go: () => void = () => undefined;
  const gate = new Promise<void>((resolve) => (go = resolve));
  scene.before = () => gate;
  return go;
}

function sizes(scene: Scene): number[] {
  // Only batches are sent there.
  return scene.requests.filter((r) => r.name === "BatchClaim").map((r) => (r.message as pb.BatchClaimRequest).items.length);
}

describe("batches", () => {
  test("calls that are made at the same time travel together, and a lone one at once", async () => {
    const scene = new Scene({ batching: { senders: 1 } });
    const go = held(scene);
    const first = scene.client.claim(event("0"));
    await settle();
    const others = Array.from({ length: 9 }, (_, n) => scene.client.claim(event(String(n + 1))));
    await settle();
    expect(sizes(scene)).toEqual([1]);
    go();
    const claims = await Promise.all([first, ...others]);
    expect(claims.map((c) => c.decision === "GRANTED" && c.grant.eventId)).toEqual(Array.from({ length: 10 }, (_, n) => String(n)));
    expect(sizes(scene)).toEqual([1, 9]);
    await scene.client.close();
  });

  test("they are bounded by items, by bytes, and by senders", async () => {
    const scene = new Scene({ batching: { senders: 2, itemsMax: 4 } });
    const go = held(scene);
    const many = Array.from({ length: 12 }, (_, n) => scene.client.claim(event(String(n))));
    await settle();
    expect(sizes(scene)).toEqual([4, 4]);
    go();
    await Promise.all(many);
    expect(sizes(scene)).toEqual([4, 4, 4]);
    const body = new Uint8Array(250 << 10);
    await Promise.all(Array.from({ length: 5 }, (_, n) => scene.client.record(event(`l${n}`), { body })));
    expect(sizes(scene).slice(3)).toEqual([3, 2]);
    await scene.client.close();
  });

  test("items are answered one by one", async () => {
    const scene = new Scene();
    await scene.granted("busy");
    const [good, busy, bad, text] = await Promise.all([
      scene.client.claim(event("good")),
      scene.client.claim(event("busy")),
      thrown(scene.client.claim(event(""))),
      thrown(scene.client.claim(event("\udc00"))),
    ]);
    expect([good.decision, busy.decision]).toEqual(["GRANTED", "IN_PROGRESS"]);
    expect(bad).toMatchObject({ kind: "INVALID", field: "items[2].event_id" });
    expect(text).toMatchObject({ kind: "INVALID", field: "event_id" });
    await scene.client.close();
  });

  test("one item cannot spoil the others", async () => {
    const scene = new Scene();
    const grant = await scene.granted("e");
    // What JavaScript's callers may say.
    const wrong = (change: object): ProtectedGrant => ({ ...grant, ...change });
    const value = "5" as unknown as Uint8Array;
    const spoiled = await Promise.all([
      thrown(scene.client.complete(wrong({ fence: 1 }))),
      thrown(scene.client.complete(wrong({ fence: 2n ** 63n }))),
      thrown(scene.client.complete(wrong({ fence: "1.5" }))),
      thrown(scene.client.complete(wrong({ eventId: 7 }))),
      thrown(scene.client.complete(grant, { body: 5 as unknown as string })),
      thrown(scene.client.complete(grant, { metadata: { a: 1 as unknown as string } })),
      thrown(scene.client.claim({ ...event("f"), digests: [{ scheme: "raw/v1", value }] })),
      thrown(scene.client.complete(grant, { body: new Uint16Array([256]) as unknown as Uint8Array })),
      thrown(scene.client.complete(grant, { body: new DataView(new ArrayBuffer(1)) as unknown as Uint8Array })),
      thrown(scene.client.claim({ ...event("f"), time: new Date(NaN) })),
      thrown(scene.client.claim(event("f"), { leaseMs: NaN })),
      scene.client.claim(event("g"), { leaseMs: 1000.3, waitMs: 0 }),
      scene.client.extend(grant, { leaseMs: 60_000.7 }),
      scene.client.complete(grant, { body: "done" }),
    ]);
    const fields = ["fence", "fence", "fence", "event_id", "completion.result", "completion.metadata", "digests.value"]
      .concat("completion.result", "completion.result", "event_time", "lease");
    expect(spoiled.slice(0, 11)).toEqual(fields.map((field) => like({ kind: "INVALID", field, notApplied: true })));
    expect(scene.state("e")).toBe("COMPLETED");
    await scene.client.close();
  });

  test("what is changed after the call is not sent", async () => {
    const scene = new Scene({ batching: { senders: 1 } });
    const go = held(scene);
    void scene.client.claim(event("first"));
    await settle();
    const value = new Uint8Array([1]);
    const changing = { consumer: "billing", id: "e", digests: [{ scheme: "raw/v1", value }] };
    const body = new Uint8Array([1]);
    const claim = scene.client.record(changing, { body });
    changing.id = "other";
    value[0] = 2;
    body[0] = 2;
    go();
    await claim;
    const again = await scene.client.claim({ ...event("e"), digests: [{ scheme: "raw/v1", value: new Uint8Array([1]) }] });
    expect(again).toMatchObject({ decision: "DUPLICATE", stored: { body: new Uint8Array([1]) } });
    await scene.client.close();
  });

  test.each([
    { name: "queued", sent: false, mine: false, notApplied: true, state: "ABSENT" },
    { name: "sent", sent: true, mine: false, notApplied: false, state: "RELEASED" },
    { name: "sent with the caller's attempt ID", sent: true, mine: true, notApplied: false, state: "IN_PROGRESS" },
  ])("a caller leaves at once: $name", async ({ sent, mine, notApplied, state }) => {
    const scene = new Scene({ batching: { senders: 1 } });
    const go = held(scene);
    const other = sent ? undefined : scene.client.claim(event("other"));
    await settle();
    const caller = new AbortController();
    const left = thrown(scene.client.claim(event("e"), { signal: caller.signal, ...(mine && { attemptId: own }) }));
    await settle();
    caller.abort("gone");
    expect(await left).toMatchObject({ kind: "CANCELED", notApplied, cause: "gone" });
    go();
    await other;
    await scene.client.close(); // waits for senders of callers that left
    expect(scene.state("e")).toBe(state);
  });

  test("the time of a call bounds all of it, and leaves the question open", async () => {
    const scene = new Scene();
    scene.before = (r) => r.hang();
    expect(await thrown(scene.client.claim(event("e"), { timeoutMs: 700 }))).toMatchObject({ kind: "UNAVAILABLE", notApplied: false });
    expect(await thrown(scene.client.claim(event("e"), { signal: AbortSignal.abort(1) }))).toMatchObject({ kind: "CANCELED", notApplied: true });
    await ended(scene.client.close());
  });

  test("the queue is bounded", async () => {
    const scene = new Scene();
    const config = configOf({ transport: scene.server.transport, batching: { senders: 1 } });
    const core = new CallRunner(config, connectRPC(scene.server.transport, ""), new RetryBudget(2000, 0), new Breaker());
    const batcher = new Batcher<number, object, object>(core, { op: "complete", send: () => new Promise(() => undefined), read: (_, { reply }) => reply });
    void batcher.do(unbounded, 0, 1);
    await settle(); // it is sent, and never answered
    for (let n = 0; n < 1 << 16; n++) void batcher.do(unbounded, n, 1);
    const one = await batcher.do(unbounded, 0, 1);
    expect(one).toMatchObject({ kind: "OVERLOADED", notApplied: true, detail: "the client's queue is full" });
  });

  test("estimates are never below the encoded size, and not far above the longest", async () => {
    const id = "é🎉\u0800".repeat(100);
    const digests = Array.from({ length: 8 }, (_, n) => ({ scheme: `s${n}`.padEnd(64, "ü"), value: new Uint8Array(64) }));
    const e = { consumer: "c".repeat(128), id, digests, time: new Date() };
    for (const contentType of ["t", "t".repeat(255), "é".repeat(5000)]) {
      const draft = await prepareCompletion("claim", { body: new Uint8Array(1000), contentType, metadata: { a: "🎉", é: "" } });
      if (draft instanceof Failure) throw draft.error();
      const attempt = { ...attemptOf({ leaseMs: 3_600_001, waitMs: 1001, traceId: "1".repeat(32) }), failClosed: true };
      const worker = "w".repeat(128);
      const w = new Writer();
      writeBatchClaimRequest(w, { items: [claimRequest(e, attempt, draft, worker)] });
      const size = w.finish().length;
      expect(sizeOfClaim(e, attempt, draft, worker)).toBeGreaterThanOrEqual(size);
      expect(sizeOfClaim(e, attempt, draft, worker)).toBeLessThan(size + 6000);
    }
  });
});

describe("resends", () => {
  test("a lost reply is asked for again with the same attempt ID", async () => {
    const scene = new Scene();
    scene.after = failing(2, () => unavailable(false));
    const grant = await ended(scene.granted("e"));
    expect(scene.attempts).toEqual([grant.attemptId, grant.attemptId, grant.attemptId]);
    expect(grant.attempt).toBe(1);
    await scene.client.close();
  });

  test("a record whose body is too large is sent again with the same attempt ID", async () => {
    const scene = new Scene();
    const body = new Uint8Array(300 << 10);
    const claim = scene.client.record(event("e"), { body });
    body.fill(1); // by the time that it is known to be too large
    expect(await claim).toMatchObject({ decision: "GRANTED" });
    expect(new Set(scene.attempts).size).toBe(1);
    const sent = scene.claims.at(-1)?.record;
    expect(sent).toMatchObject({ resultOmitted: pb.ResultOmitted.TOO_LARGE });
    expect(sent?.resultSha256).toEqual(new Uint8Array(await crypto.subtle.digest("SHA-256", new Uint8Array(300 << 10))));
    await scene.client.close();
  });

  test("a try that hangs is given up, and the call goes on", async () => {
    const scene = new Scene();
    let first = true;
    scene.before = (r) => {
      if (!first) return;
      first = false;
      return r.hang();
    };
    const began = Date.now();
    await ended(scene.granted("e"));
    expect(Date.now() - began).toBeGreaterThanOrEqual(5000);
    expect(Date.now() - began).toBeLessThan(5200);
    await scene.client.close();
  });

  test.each([
    ["claim", (s: Scene) => s.client.claim(event("e"))],
    ["lookup", (s: Scene) => s.client.lookup("billing", "e")],
    ["lone claim", (s: Scene) => s.client.claim(event("e"), { waitMs: 1 })],
  ])("tries are bounded: %s", async (name, call) => {
    const scene = new Scene({ retry: { tries: 4 } });
    scene.before = () => { throw unavailable(true); };
    const error = await thrown(call(scene));
    expect(error).toMatchObject({ kind: "UNAVAILABLE", reason: "STORE_UNAVAILABLE", notApplied: true, requestId: "req-1" });
    expect(scene.requests.length).toBe(4);
    if (name !== "lookup") expect(error.onUnavailable).toBe("FAIL_CLOSED");
    await ended(scene.client.close());
  });

  test("the back-off is a share of what doubles, up to its bound", async () => {
    vi.spyOn(Math, "random").mockReturnValue(0.5);
    const scene = new Scene({ retry: { tries: 5, delayMinMs: 1000, delayMaxMs: 3000 } });
    const at: number[] = [];
    scene.before = () => {
      at.push(Date.now());
      throw unavailable(true);
    };
    await thrown(scene.client.claim(event("e")));
    expect(at.slice(1).map((ms, n) => ms - (at[n] ?? 0))).toEqual([500, 1000, 1500, 1500]);
    await scene.client.close();
  });

  test("what the server asks for is waited for, and more than a call's patience is not", async () => {
    vi.spyOn(Math, "random").mockReturnValue(0);
    const scene = new Scene();
    scene.before = failing(1, () => refusal(Reason.OVERLOADED, { retryAfter: { $typeName: "google.protobuf.Duration", seconds: 1n, nanos: 1 } }));
    const began = Date.now();
    await ended(scene.granted("e"));
    expect(Date.now() - began).toBeGreaterThanOrEqual(1000);
    scene.before = () => { throw refusal(Reason.OVERLOADED, { retryAfter: { $typeName: "google.protobuf.Duration", seconds: 5n, nanos: 0 } }); };
    const sent = scene.requests.length;
    expect(await thrown(scene.client.claim(event("f")))).toMatchObject({ kind: "OVERLOADED", retryAfterMs: 5000 });
    expect(scene.requests.length).toBe(sent + 1);
    await scene.client.close();
  });

  test("a request times out after five seconds by default", async () => {
    const scene = new Scene();
    await scene.client.claim(event("e"));
    expect(scene.requests[0]?.timeoutMs).toBe(5000);
    await scene.client.close();
  });

  test("nobody sleeps longer than the call may last", async () => {
    vi.spyOn(Math, "random").mockReturnValue(0.9);
    const scene = new Scene({ retry: { delayMinMs: 2000, delayMaxMs: 2000 } });
    scene.before = () => { throw unavailable(true); };
    const began = Date.now();
    expect(await thrown(scene.client.claim(event("e"), { timeoutMs: 1000 }))).toMatchObject({ kind: "UNAVAILABLE", notApplied: true });
    expect(Date.now() - began).toBeLessThan(100);
    await scene.client.close();
  });

  test("one unknown send makes the call unknown until it is answered", async () => {
    const scene = new Scene();
    let sends = 0;
    scene.before = () => { throw unavailable(++sends > 1); };
    expect(await thrown(scene.client.claim(event("e")))).toMatchObject({ kind: "UNAVAILABLE", notApplied: false });
    sends = 0;
    scene.before = () => { throw ++sends === 1 ? unavailable(false) : refusal(Reason.PERMISSION_DENIED, { notApplied: true }); };
    expect(await thrown(scene.client.claim(event("f")))).toMatchObject({ kind: "PERMISSION_DENIED", outcomeUnknown: true });
    await scene.client.close();
  });

  test("a caller that leaves while it backs off leaves no timer behind close", async () => {
    const scene = new Scene({ retry: { delayMinMs: 60_000, delayMaxMs: 60_000 } });
    scene.before = () => { throw unavailable(true); };
    const caller = new AbortController();
    const left = thrown(scene.client.claim(event("e"), { signal: caller.signal }));
    await settle();
    expect(vi.getTimerCount()).toBeGreaterThan(0);
    caller.abort();
    expect(await left).toMatchObject({ kind: "CANCELED" });
    await scene.client.close();
    expect(vi.getTimerCount()).toBe(0);
  });

  test("a caller that leaves while it backs off is told so, and what is known", async () => {
    vi.spyOn(Math, "random").mockReturnValue(0.9);
    const scene = new Scene({ retry: { delayMinMs: 2000 } });
    scene.before = () => { throw unavailable(false); };
    const caller = new AbortController();
    const left = thrown(scene.client.claim(event("e"), { signal: caller.signal }));
    await settle();
    caller.abort("gone");
    expect(await left).toMatchObject({ kind: "CANCELED", cause: "gone", outcomeUnknown: true, reason: "STORE_UNAVAILABLE" });
    expect(scene.requests.length).toBe(1);
    await scene.client.close();
  });

  test("resends have a budget, which successes fill", async () => {
    const scene = new Scene({ batching: { itemsMax: 1, senders: 64 }, failurePolicy: "FAIL_CLOSED" });
    scene.before = () => { throw unavailable(true); };
    await ended(Promise.all(Array.from({ length: 40 }, (_, n) => thrown(scene.client.claim(event(String(n)))))));
    expect(scene.count("BatchClaim")).toBe(50);
    await scene.client.close();
  });

  test("those that failed together meet again", async () => {
    const scene = new Scene();
    scene.before = failing(1, () => unavailable(true));
    await ended(Promise.all(Array.from({ length: 8 }, (_, n) => scene.client.claim(event(String(n))))));
    expect(sizes(scene)).toEqual([8, 8]);
    await scene.client.close();
  });

  test.each([
    ["INVALID_FIELD", "INVALID", false], ["INVALID_PAGE_TOKEN", "INVALID", false], ["NOT_FOUND", "INVALID", false],
    ["ALREADY_EXISTS", "INVALID", false], ["CONFLICT", "INVALID", false], ["QUOTA_EXCEEDED", "QUOTA_EXCEEDED", false],
    ["UNAUTHENTICATED", "UNAUTHENTICATED", false], ["PERMISSION_DENIED", "PERMISSION_DENIED", false],
    ["TENANT_SUSPENDED", "PERMISSION_DENIED", false], ["PRECONDITION", "PERMISSION_DENIED", false],
    ["UNKNOWN_CONSUMER", "UNKNOWN_CONSUMER", false], ["ATTEMPT_ENDED", "ATTEMPT_ENDED", false],
    ["STORE_UNAVAILABLE", "UNAVAILABLE", true], ["OUTCOME_UNKNOWN", "UNAVAILABLE", true], ["SHUTTING_DOWN", "UNAVAILABLE", true],
    ["DEADLINE_EXCEEDED", "UNAVAILABLE", true], ["CANCELED", "UNAVAILABLE", true], ["CLOCK_SUSPECT", "UNAVAILABLE", false],
    ["RESTORED", "UNAVAILABLE", false], ["STORE_FULL", "UNAVAILABLE", false], ["OVERLOADED", "OVERLOADED", true],
    ["INTERNAL", "INTERNAL", false],
  ] as const)("the reason %s means %s", async (reason, kind, again) => {
    const scene = new Scene({ retry: { tries: 2 } });
    scene.before = () => { throw refusal(Reason[reason], {}, Code.Unknown); };
    expect(await thrown(scene.client.lookup("billing", "e"))).toMatchObject({ kind, reason, detail: "told by the server" });
    expect(scene.requests.length).toBe(again ? 2 : 1);
    await scene.client.close();
  });

  test("every reason of the contract has a meaning here", () => {
    // As many as the rows above, and UNSPECIFIED.
    expect(Object.values(Reason).filter((r) => typeof r === "number").length).toBe(23);
  });

  test.each([
    [Code.Unavailable, "UNAVAILABLE", true], [Code.DeadlineExceeded, "UNAVAILABLE", true], [Code.Canceled, "UNAVAILABLE", true],
    [Code.Aborted, "UNAVAILABLE", true], [Code.ResourceExhausted, "OVERLOADED", true], [Code.Unauthenticated, "UNAUTHENTICATED", false],
    [Code.PermissionDenied, "PERMISSION_DENIED", false], [Code.InvalidArgument, "INVALID", false], [Code.FailedPrecondition, "INVALID", false],
    [Code.OutOfRange, "INVALID", false], [Code.Internal, "INTERNAL", false], [Code.DataLoss, "INTERNAL", false], [Code.Unknown, "REPLY", false],
    [Code.Unimplemented, "REPLY", false], [Code.NotFound, "REPLY", false], [Code.AlreadyExists, "REPLY", false],
  ] as const)("an error without a reason means its code: %s", async (code, kind, again) => {
    const scene = new Scene({ retry: { tries: 2 } });
    scene.before = () => { throw new ConnectError("from a proxy", code); };
    expect(await thrown(scene.client.lookup("billing", "e"))).toMatchObject({ kind, reason: "", notApplied: false });
    expect(scene.requests.length).toBe(again ? 2 : 1);
    await scene.client.close();
  });
});

describe("lone claims", () => {
  test("what was waited for uses none of the lease up, and is believed within reason", async () => {
    const scene = new Scene();
    const sentAt = leaseClock();
    let waited = { seconds: 7n, nanos: 0 };
    scene.after = async () => { await vi.advanceTimersByTimeAsync(8000); };
    scene.edit = (reply) => // alone
      Object.assign((reply as pb.ClaimResponse).grant!, { waited, leaseRemaining: { seconds: 30n, nanos: 0 } });
    const grant = await scene.granted("e", { waitMs: 10_000 });
    expect(grant.leaseUntilMs - sentAt).toBeCloseTo(37_000, -1);
    for (const [seconds, most] of [[3600n, 8000], [-5n, 0]] as const) {
      waited = { seconds, nanos: 0 };
      const again = leaseClock();
      const g = await scene.granted(`f${seconds}`, { waitMs: 10_000 });
      expect(g.leaseUntilMs - again).toBeCloseTo(30_000 + most, -1);
    }
    scene.edit = () => undefined;
    await scene.client.close();
  });

  test.each([
    { name: "lost", own: false, older: false, state: "RELEASED" },
    { name: "lost by an older server", own: false, older: true, state: "RELEASED" },
    { name: "lost, with the caller's attempt ID", own: true, older: false, state: "IN_PROGRESS" },
  ])("a grant without a caller is given back: $name", async ({ own: mine, older, state }) => {
    const scene = new Scene({ retry: { tries: 1 } });
    if (older) scene.reconcile = () => { throw refusal(Reason.INVALID_FIELD); };
    scene.after = (r) => { if (r.name === "Claim") throw unavailable(false); };
    const error = await thrown(scene.client.claim(event("e"), { waitMs: 1000, ...(mine && { attemptId: own }) }));
    expect(error).toMatchObject({ kind: "UNAVAILABLE", outcomeUnknown: true });
    await ended(scene.client.close());
    expect(scene.state("e")).toBe(state);
    expect(scene.claims).toHaveLength(older ? 2 : 1);
    if (!older) return;
    expect(scene.claims.at(-1)?.onUnavailable).toBe(pb.OnUnavailable.FAIL_CLOSED); // nobody will run
    expect(scene.claims.at(-1)?.wait).toBeUndefined();
  });

  test("a body that did not fit into a common reply is fetched", async () => {
    const scene = new Scene();
    const bodies = [1, 2, 3].map((n) => new Uint8Array(250 << 10).fill(n));
    await Promise.all(bodies.map((body, n) => scene.client.record(event(String(n)), { body })));
    scene.edit = (reply, name) => {
      if (name !== "BatchClaim") return;
      for (const { result } of (reply as pb.BatchClaimResponse).results) { // of that name
        if (result.case === "claim") Object.assign(result.value.result!, { result: new Uint8Array(), resultOmitted: pb.ResultOmitted.BATCH_BUDGET });
      }
    };
    const all = await Promise.all(bodies.map((_, n) => scene.client.claim(event(String(n)))));
    expect(all.map((c) => c.decision === "DUPLICATE" && [c.stored.omitted, c.stored.body[0]])).toEqual([["NONE", 1], ["NONE", 2], ["NONE", 3]]);
    scene.before = (r) => { if (r.name === "Claim") throw refusal(Reason.PERMISSION_DENIED, { notApplied: true }); };
    expect(await scene.client.claim(event("0"))).toMatchObject({ decision: "DUPLICATE", stored: { omitted: "BATCH_BUDGET" } });
    expect(scene.warned).toEqual(["warifu: cannot fetch a stored result"]);
    scene.before = (r) => { if (r.name === "Claim") scene.server.forget("billing", "0"); };
    expect(await scene.client.claim(event("0"))).toMatchObject({ decision: "GRANTED" });
    await scene.client.close();
  });

  test("a wait that no timer takes is refused by the server and not cut short", async () => {
    const scene = new Scene();
    expect(await thrown(scene.client.claim(event("e"), { waitMs: 2 ** 40 }))).toMatchObject({ kind: "INVALID", field: "wait" });
    expect(scene.requests[0]?.timeoutMs).toBe(2 ** 31 - 1);
    await scene.client.close();
  });
});

describe("hedging", () => {
  test("a read is asked for once more, and the other request is ended", async () => {
    const scene = new Scene({ hedgingMs: 100 });
    let n = 0;
    scene.before = (r) => (++n === 1 ? r.hang() : undefined);
    const began = Date.now();
    expect(await ended(scene.client.lookup("billing", "e"))).toMatchObject({ state: "ABSENT" });
    expect(Date.now() - began).toBeLessThan(200);
    expect(scene.requests.map((r) => r.signal?.aborted)).toEqual([true, true]);
    await scene.client.close();
  });

  test.each([
    ["an answer in time", 0, 1],
    ["a failure in time", 1, 1],
  ])("%s is not asked for again", async (_, failures, sends) => {
    const scene = new Scene({ hedgingMs: 100, retry: { tries: 1 } });
    scene.before = failing(failures, () => refusal(Reason.PERMISSION_DENIED));
    const result = await ended(scene.client.lookup("billing", "e").catch(() => "failed"));
    expect(result === "failed").toBe(failures > 0);
    await vi.advanceTimersByTimeAsync(1000);
    expect(scene.requests.length).toBe(sends);
    await scene.client.close();
  });

  test("where both fail that is the failure, and a caller that leaves ends both", async () => {
    const scene = new Scene({ hedgingMs: 100, retry: { tries: 1 } });
    scene.before = async () => {
      await vi.advanceTimersByTimeAsync(150);
      throw refusal(Reason.INTERNAL);
    };
    expect(await thrown(scene.client.lookup("billing", "e"))).toMatchObject({ kind: "INTERNAL" });
    scene.before = (r) => r.hang();
    const caller = new AbortController();
    const left = thrown(scene.client.lookup("billing", "e", { signal: caller.signal }));
    await vi.advanceTimersByTimeAsync(150);
    caller.abort();
    expect(await left).toMatchObject({ kind: "CANCELED" });
    expect(scene.requests.slice(-2).every((r) => r.signal?.aborted)).toBe(true);
    await scene.client.close();
  });
});
