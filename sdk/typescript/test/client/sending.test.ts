/** Tests how the client batches, retries, hedges and cancels calls. */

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
import {
  runTimersUntil, event, failTimes, errorWith, serverError, Harness, flushPending, errorFrom, unavailable,
} from "./harness.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const callerAttemptId = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11";

/** Blocks every request until the returned function is called. */
function blockRequests(harness: Harness): () => void {
  let unblock: () => void = () => undefined;
  const gate = new Promise<void>((resolve) => (unblock = resolve));
  harness.beforeRequest = () => gate;
  return unblock;
}

function batchSizes(harness: Harness): number[] {
  // The method name determines the message's type.
  return harness.requests.filter((r) => r.name === "BatchClaim").map((r) => (r.message as pb.BatchClaimRequest).items.length);
}

describe("batches", () => {
  test("a single call is sent immediately, and calls that queue behind it share a batch", async () => {
    const harness = new Harness({ batching: { senders: 1 } });
    const unblock = blockRequests(harness);
    const first = harness.client.claim(event("0"));
    await flushPending();
    const others = Array.from({ length: 9 }, (_, n) => harness.client.claim(event(String(n + 1))));
    await flushPending();
    expect(batchSizes(harness)).toEqual([1]);
    unblock();
    const claims = await Promise.all([first, ...others]);
    expect(claims.map((c) => c.decision === "GRANTED" && c.grant.eventId)).toEqual(Array.from({ length: 10 }, (_, n) => String(n)));
    expect(batchSizes(harness)).toEqual([1, 9]);
    await harness.client.close();
  });

  test("are limited by items, bytes and concurrent senders", async () => {
    const harness = new Harness({ batching: { senders: 2, itemsMax: 4 } });
    const unblock = blockRequests(harness);
    const many = Array.from({ length: 12 }, (_, n) => harness.client.claim(event(String(n))));
    await flushPending();
    expect(batchSizes(harness)).toEqual([4, 4]);
    unblock();
    await Promise.all(many);
    expect(batchSizes(harness)).toEqual([4, 4, 4]);
    const body = new Uint8Array(250 << 10);
    await Promise.all(Array.from({ length: 5 }, (_, n) => harness.client.record(event(`l${n}`), { body })));
    expect(batchSizes(harness).slice(3)).toEqual([3, 2]); // a batch of just under 1 MiB holds three bodies of 250 KiB
    await harness.client.close();
  });

  test("each item gets its own decision or error", async () => {
    const harness = new Harness();
    await harness.claimGrant("busy");
    const [good, busy, bad, text] = await Promise.all([
      harness.client.claim(event("good")),
      harness.client.claim(event("busy")),
      errorFrom(harness.client.claim(event(""))),
      errorFrom(harness.client.claim(event("\udc00"))),
    ]);
    expect([good.decision, busy.decision]).toEqual(["GRANTED", "IN_PROGRESS"]);
    expect(bad).toMatchObject({ kind: "INVALID", field: "items[2].event_id" });
    expect(text).toMatchObject({ kind: "INVALID", field: "event_id" });
    await harness.client.close();
  });

  test("an item with a wrong type fails locally, without affecting the others", async () => {
    const harness = new Harness();
    const grant = await harness.claimGrant("e");
    // Plain JavaScript can pass these.
    const grantWith = (change: object): ProtectedGrant => ({ ...grant, ...change });
    const value = "5" as unknown as Uint8Array;
    const outcomes = await Promise.all([
      errorFrom(harness.client.complete(grantWith({ fence: 1 }))),
      errorFrom(harness.client.complete(grantWith({ fence: 2n ** 63n }))),
      errorFrom(harness.client.complete(grantWith({ fence: "1.5" }))),
      errorFrom(harness.client.complete(grantWith({ eventId: 7 }))),
      errorFrom(harness.client.record(event("f"), { body: 5 as unknown as string })),
      errorFrom(harness.client.record(event("f"), { metadata: { a: 1 as unknown as string } })),
      errorFrom(harness.client.claim({ ...event("f"), digests: [{ scheme: "raw/v1", value }] })),
      errorFrom(harness.client.record(event("f"), { body: new Uint16Array([256]) as unknown as Uint8Array })),
      errorFrom(harness.client.record(event("f"), { body: new DataView(new ArrayBuffer(1)) as unknown as Uint8Array })),
      errorFrom(harness.client.claim({ ...event("f"), time: new Date(NaN) })),
      errorFrom(harness.client.claim(event("f"), { leaseMs: NaN })),
      harness.client.claim(event("g"), { leaseMs: 1000.3, waitMs: 0 }),
      harness.client.extend(grant, { leaseMs: 60_000.7 }),
      harness.client.complete(grant, { body: "done" }),
    ]);
    // These are the invalid fields of the first 11 calls. The last three calls are valid.
    const fields = ["fence", "fence", "fence", "event_id", "completion.result", "completion.metadata", "digests.value"]
      .concat("completion.result", "completion.result", "event_time", "lease");
    expect(outcomes.slice(0, 11)).toEqual(fields.map((field) => errorWith({ kind: "INVALID", field, notApplied: true })));
    expect(harness.state("e")).toBe("COMPLETED");
    await harness.client.close();
  });

  test("mutating the arguments after the call does not change what is sent", async () => {
    const harness = new Harness({ batching: { senders: 1 } });
    const unblock = blockRequests(harness);
    void harness.client.claim(event("first"));
    await flushPending();
    const value = new Uint8Array([1]);
    const changing = { consumer: "billing", id: "e", digests: [{ scheme: "raw/v1", value }] };
    const body = new Uint8Array([1]);
    const claim = harness.client.record(changing, { body });
    changing.id = "other";
    value[0] = 2;
    body[0] = 2;
    unblock();
    await claim;
    const again = await harness.client.claim({ ...event("e"), digests: [{ scheme: "raw/v1", value: new Uint8Array([1]) }] });
    expect(again).toMatchObject({ decision: "DUPLICATE", stored: { body: new Uint8Array([1]) } });
    await harness.client.close();
  });

  // `mine` means that the caller chose the attempt ID. `notApplied` means that the error rules out any change on the server.
  test.each([
    { name: "queued", sent: false, mine: false, notApplied: true, state: "ABSENT" },
    { name: "sent", sent: true, mine: false, notApplied: false, state: "RELEASED" },
    { name: "sent with the caller's attempt ID", sent: true, mine: true, notApplied: false, state: "IN_PROGRESS" },
  ])(
    "an abort returns immediately, and releases a grant unless the caller chose the attempt ID: $name",
    async ({ sent, mine, notApplied, state }) => {
      const harness = new Harness({ batching: { senders: 1 } });
      const unblock = blockRequests(harness);
      const other = sent ? undefined : harness.client.claim(event("other"));
      await flushPending();
      const caller = new AbortController();
      const aborted = errorFrom(
        harness.client.claim(event("e"), { signal: caller.signal, ...(mine && { attemptId: callerAttemptId }) }),
      );
      await flushPending();
      caller.abort("gone");
      expect(await aborted).toMatchObject({ kind: "CANCELED", notApplied, cause: "gone" });
      unblock();
      await other;
      await harness.client.close(); // waits for the aborted call's request
      expect(harness.state("e")).toBe(state);
    },
  );

  test("a timeout in flight has an unknown outcome, and an already aborted call is not applied", async () => {
    const harness = new Harness();
    harness.beforeRequest = (r) => r.hang();
    expect(await errorFrom(harness.client.claim(event("e"), { timeoutMs: 700 }))).toMatchObject({
      kind: "UNAVAILABLE", notApplied: false,
    });
    expect(await errorFrom(harness.client.claim(event("e"), { signal: AbortSignal.abort(1) }))).toMatchObject({
      kind: "CANCELED", notApplied: true,
    });
    await runTimersUntil(harness.client.close());
  });

  test("a full queue rejects a call as OVERLOADED", async () => {
    const harness = new Harness();
    const config = configOf({ transport: harness.server.transport, batching: { senders: 1 } });
    const runner = new CallRunner(config, connectRPC(harness.server.transport, ""), new RetryBudget(2000, 0), new Breaker());
    const batcher = new Batcher<number, object, object>(
      runner, { op: "complete", send: () => new Promise(() => undefined), read: (_, { reply }) => reply },
    );
    void batcher.do(unbounded, 0, 1);
    await flushPending(); // it occupies the only sender forever
    for (let n = 0; n < 1 << 16; n++) void batcher.do(unbounded, n, 1);
    const one = await batcher.do(unbounded, 0, 1);
    expect(one).toMatchObject({ kind: "OVERLOADED", notApplied: true, detail: "the client's queue is full" });
  });

  test("a claim's size estimate is at least its encoded size, and not far above it", async () => {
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

// The argument of `unavailable` is notApplied: true if the request certainly changed nothing, and false if that is unknown.
describe("resends", () => {
  test("a claim whose response is lost is resent with the same attempt ID", async () => {
    const harness = new Harness();
    harness.afterRequest = failTimes(2, () => unavailable(false));
    const grant = await runTimersUntil(harness.claimGrant("e"));
    expect(harness.attemptIds).toEqual([grant.attemptId, grant.attemptId, grant.attemptId]);
    expect(grant.attempt).toBe(1);
    await harness.client.close();
  });

  test("a record whose body is too large is sent again with the same attempt ID", async () => {
    const harness = new Harness();
    const body = new Uint8Array(300 << 10);
    const claim = harness.client.record(event("e"), { body });
    body.fill(1); // before the client learns that it is too large
    expect(await claim).toMatchObject({ decision: "GRANTED" });
    expect(new Set(harness.attemptIds).size).toBe(1);
    const sent = harness.claims.at(-1)?.record;
    expect(sent).toMatchObject({ resultOmitted: pb.ResultOmitted.TOO_LARGE });
    expect(sent?.resultSha256).toEqual(new Uint8Array(await crypto.subtle.digest("SHA-256", new Uint8Array(300 << 10))));
    await harness.client.close();
  });

  test("a try that hangs times out after 5 s, and the next one succeeds", async () => {
    const harness = new Harness();
    let first = true;
    harness.beforeRequest = (r) => {
      if (!first) return;
      first = false;
      return r.hang();
    };
    const start = Date.now();
    await runTimersUntil(harness.claimGrant("e"));
    expect(Date.now() - start).toBeGreaterThanOrEqual(5000);
    expect(Date.now() - start).toBeLessThan(5200);
    await harness.client.close();
  });

  test.each([
    ["claim", (harness: Harness) => harness.client.claim(event("e"))],
    ["lookup", (harness: Harness) => harness.client.lookup("billing", "e")],
    ["unbatched claim", (harness: Harness) => harness.client.claim(event("e"), { waitMs: 1 })],
  ])("tries are bounded: %s", async (name, call) => {
    const harness = new Harness({ retry: { tries: 4 } });
    harness.beforeRequest = () => { throw unavailable(true); };
    const error = await errorFrom(call(harness));
    expect(error).toMatchObject({ kind: "UNAVAILABLE", reason: "STORE_UNAVAILABLE", notApplied: true, requestId: "req-1" });
    expect(harness.requests.length).toBe(4);
    if (name !== "lookup") expect(error.onUnavailable).toBe("FAIL_CLOSED");
    await runTimersUntil(harness.client.close());
  });

  test("the backoff is a random fraction of a delay that doubles up to its limit", async () => {
    vi.spyOn(Math, "random").mockReturnValue(0.5);
    const harness = new Harness({ retry: { tries: 5, delayMinMs: 1000, delayMaxMs: 3000 } });
    const sentAtMs: number[] = [];
    harness.beforeRequest = () => {
      sentAtMs.push(Date.now());
      throw unavailable(true);
    };
    await errorFrom(harness.client.claim(event("e")));
    expect(sentAtMs.slice(1).map((ms, n) => ms - (sentAtMs[n] ?? 0))).toEqual([500, 1000, 1500, 1500]);
    await harness.client.close();
  });

  test("the server's retry delay is honored, but one above delayMaxMs fails the call", async () => {
    vi.spyOn(Math, "random").mockReturnValue(0);
    const harness = new Harness();
    harness.beforeRequest = failTimes(
      1, () => serverError(Reason.OVERLOADED, { retryAfter: { $typeName: "google.protobuf.Duration", seconds: 1n, nanos: 1 } }),
    );
    const start = Date.now();
    await runTimersUntil(harness.claimGrant("e"));
    expect(Date.now() - start).toBeGreaterThanOrEqual(1000);
    harness.beforeRequest = () => {
      throw serverError(Reason.OVERLOADED, { retryAfter: { $typeName: "google.protobuf.Duration", seconds: 5n, nanos: 0 } });
    };
    const sent = harness.requests.length;
    expect(await errorFrom(harness.client.claim(event("f")))).toMatchObject({ kind: "OVERLOADED", retryAfterMs: 5000 });
    expect(harness.requests.length).toBe(sent + 1);
    await harness.client.close();
  });

  test("a request times out after five seconds by default", async () => {
    const harness = new Harness();
    await harness.client.claim(event("e"));
    expect(harness.requests[0]?.timeoutMs).toBe(5000);
    await harness.client.close();
  });

  test("a call fails immediately if its backoff would exceed its timeout", async () => {
    vi.spyOn(Math, "random").mockReturnValue(0.9);
    const harness = new Harness({ retry: { delayMinMs: 2000, delayMaxMs: 2000 } });
    harness.beforeRequest = () => { throw unavailable(true); };
    const start = Date.now();
    expect(await errorFrom(harness.client.claim(event("e"), { timeoutMs: 1000 }))).toMatchObject({
      kind: "UNAVAILABLE", notApplied: true,
    });
    expect(Date.now() - start).toBeLessThan(100);
    await harness.client.close();
  });

  test("one try with an unknown outcome makes the call's outcome unknown, despite later errors", async () => {
    const harness = new Harness();
    let sends = 0;
    harness.beforeRequest = () => { throw unavailable(++sends > 1); };
    expect(await errorFrom(harness.client.claim(event("e")))).toMatchObject({ kind: "UNAVAILABLE", notApplied: false });
    sends = 0;
    harness.beforeRequest = () => {
      throw ++sends === 1 ? unavailable(false) : serverError(Reason.PERMISSION_DENIED, { notApplied: true });
    };
    expect(await errorFrom(harness.client.claim(event("f")))).toMatchObject({ kind: "PERMISSION_DENIED", outcomeUnknown: true });
    await harness.client.close();
  });

  test("an abort during backoff leaves no timer after close", async () => {
    const harness = new Harness({ retry: { delayMinMs: 60_000, delayMaxMs: 60_000 } });
    harness.beforeRequest = () => { throw unavailable(true); };
    const caller = new AbortController();
    const aborted = errorFrom(harness.client.claim(event("e"), { signal: caller.signal }));
    await flushPending();
    expect(vi.getTimerCount()).toBeGreaterThan(0);
    caller.abort();
    expect(await aborted).toMatchObject({ kind: "CANCELED" });
    await harness.client.close();
    expect(vi.getTimerCount()).toBe(0);
  });

  test("an abort during backoff is CANCELED, and keeps the last try's reason and unknown outcome", async () => {
    vi.spyOn(Math, "random").mockReturnValue(0.9);
    const harness = new Harness({ retry: { delayMinMs: 2000 } });
    harness.beforeRequest = () => { throw unavailable(false); };
    const caller = new AbortController();
    const aborted = errorFrom(harness.client.claim(event("e"), { signal: caller.signal }));
    await flushPending();
    caller.abort("gone");
    expect(await aborted).toMatchObject({ kind: "CANCELED", cause: "gone", outcomeUnknown: true, reason: "STORE_UNAVAILABLE" });
    expect(harness.requests.length).toBe(1);
    await harness.client.close();
  });

  test("the retry budget allows 10 resends for 40 failing claims", async () => {
    const harness = new Harness({ batching: { itemsMax: 1, senders: 64 }, failurePolicy: "FAIL_CLOSED" });
    harness.beforeRequest = () => { throw unavailable(true); };
    await runTimersUntil(Promise.all(Array.from({ length: 40 }, (_, n) => errorFrom(harness.client.claim(event(String(n)))))));
    expect(harness.requestCount("BatchClaim")).toBe(50); // 40 first tries and 10 resends
    await harness.client.close();
  });

  test("items that failed in one batch are resent in one batch", async () => {
    const harness = new Harness();
    harness.beforeRequest = failTimes(1, () => unavailable(true));
    await runTimersUntil(Promise.all(Array.from({ length: 8 }, (_, n) => harness.client.claim(event(String(n))))));
    expect(batchSizes(harness)).toEqual([8, 8]);
    await harness.client.close();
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
  ] as const)("the reason %s maps to the kind %s, and is retried only if transient", async (reason, kind, again) => {
    const harness = new Harness({ retry: { tries: 2 } });
    harness.beforeRequest = () => { throw serverError(Reason[reason], {}, Code.Unknown); };
    expect(await errorFrom(harness.client.lookup("billing", "e"))).toMatchObject({ kind, reason, detail: "told by the server" });
    expect(harness.requests.length).toBe(again ? 2 : 1);
    await harness.client.close();
  });

  test("the table above covers every reason", () => {
    // The rows above, plus UNSPECIFIED.
    expect(Object.values(Reason).filter((r) => typeof r === "number").length).toBe(23);
  });

  test.each([
    [Code.Unavailable, "UNAVAILABLE", true], [Code.DeadlineExceeded, "UNAVAILABLE", true], [Code.Canceled, "UNAVAILABLE", true],
    [Code.Aborted, "UNAVAILABLE", true], [Code.ResourceExhausted, "OVERLOADED", true], [Code.Unauthenticated, "UNAUTHENTICATED", false],
    [Code.PermissionDenied, "PERMISSION_DENIED", false], [Code.InvalidArgument, "INVALID", false], [Code.FailedPrecondition, "INVALID", false],
    [Code.OutOfRange, "INVALID", false], [Code.Internal, "INTERNAL", false], [Code.DataLoss, "INTERNAL", false], [Code.Unknown, "REPLY", false],
    [Code.Unimplemented, "REPLY", false], [Code.NotFound, "REPLY", false], [Code.AlreadyExists, "REPLY", false],
  ] as const)("an error without a reason is classified by its code: %s", async (code, kind, again) => {
    const harness = new Harness({ retry: { tries: 2 } });
    harness.beforeRequest = () => { throw new ConnectError("from a proxy", code); };
    expect(await errorFrom(harness.client.lookup("billing", "e"))).toMatchObject({ kind, reason: "", notApplied: false });
    expect(harness.requests.length).toBe(again ? 2 : 1);
    await harness.client.close();
  });
});

describe("unbatched claims", () => {
  test("the server's reported wait moves the lease deadline, by at most the elapsed time", async () => {
    const harness = new Harness();
    const sentAt = leaseClock();
    let waited = { seconds: 7n, nanos: 0 };
    harness.afterRequest = async () => { await vi.advanceTimersByTimeAsync(8000); };
    harness.editReply = (reply) => // an unbatched response
      Object.assign((reply as pb.ClaimResponse).grant!, { waited, leaseRemaining: { seconds: 30n, nanos: 0 } });
    const grant = await harness.claimGrant("e", { waitMs: 10_000 });
    // The deadline is the reported wait of 7 s plus the lease of 30 s. Each call really takes 8 s.
    expect(grant.leaseUntilMs - sentAt).toBeCloseTo(37_000, -1);
    for (const [seconds, creditedMs] of [[3600n, 8000], [-5n, 0]] as const) {
      waited = { seconds, nanos: 0 };
      const again = leaseClock();
      const g = await harness.claimGrant(`f${seconds}`, { waitMs: 10_000 });
      expect(g.leaseUntilMs - again).toBeCloseTo(30_000 + creditedMs, -1);
    }
    harness.editReply = () => undefined;
    await harness.client.close();
  });

  test.each([
    { name: "lost", own: false, state: "RELEASED" },
    { name: "lost, with the caller's attempt ID", own: true, state: "IN_PROGRESS" },
  ])(
    "a grant whose response is lost is released, unless the caller chose the attempt ID: $name",
    async ({ own: mine, state }) => {
      const harness = new Harness({ retry: { tries: 1 } });
      harness.afterRequest = (r) => { if (r.name === "Claim") throw unavailable(false); };
      const error = await errorFrom(
        harness.client.claim(event("e"), { waitMs: 1000, ...(mine && { attemptId: callerAttemptId }) }),
      );
      expect(error).toMatchObject({ kind: "UNAVAILABLE", outcomeUnknown: true });
      await runTimersUntil(harness.client.close());
      expect(harness.state("e")).toBe(state);
      expect(harness.claims).toHaveLength(1);
    },
  );

  test("a body that was omitted from a batch response is fetched separately", async () => {
    const harness = new Harness();
    const bodies = [1, 2, 3].map((n) => new Uint8Array(250 << 10).fill(n));
    await Promise.all(bodies.map((body, n) => harness.client.record(event(String(n)), { body })));
    harness.editReply = (reply, name) => {
      if (name !== "BatchClaim") return;
      for (const { result } of (reply as pb.BatchClaimResponse).results) {
        if (result.case === "claim") Object.assign(result.value.result!, { result: new Uint8Array(), resultOmitted: pb.ResultOmitted.BATCH_BUDGET });
      }
    };
    const all = await Promise.all(bodies.map((_, n) => harness.client.claim(event(String(n)))));
    expect(all.map((c) => c.decision === "DUPLICATE" && [c.stored.omitted, c.stored.body[0]])).toEqual([["NONE", 1], ["NONE", 2], ["NONE", 3]]);
    // If the fetch fails, the duplicate is returned without its body.
    harness.beforeRequest = (r) => { if (r.name === "Claim") throw serverError(Reason.PERMISSION_DENIED, { notApplied: true }); };
    expect(await harness.client.claim(event("0"))).toMatchObject({ decision: "DUPLICATE", stored: { omitted: "BATCH_BUDGET" } });
    expect(harness.warnings).toEqual(["warifu: cannot fetch a stored result"]);
    // If the record has disappeared in the meantime, the fetch's grant is returned.
    harness.beforeRequest = (r) => { if (r.name === "Claim") harness.server.forget("billing", "0"); };
    expect(await harness.client.claim(event("0"))).toMatchObject({ decision: "GRANTED" });
    await harness.client.close();
  });

  test("a wait beyond the longest timer reaches the server, which rejects it", async () => {
    const harness = new Harness();
    expect(await errorFrom(harness.client.claim(event("e"), { waitMs: 2 ** 40 }))).toMatchObject({
      kind: "INVALID", field: "wait",
    });
    expect(harness.requests[0]?.timeoutMs).toBe(2 ** 31 - 1);
    await harness.client.close();
  });
});

describe("hedging", () => {
  test("a slow lookup is sent again, and the losing request is canceled", async () => {
    const harness = new Harness({ hedgingMs: 100 });
    let n = 0;
    harness.beforeRequest = (r) => (++n === 1 ? r.hang() : undefined);
    const start = Date.now();
    expect(await runTimersUntil(harness.client.lookup("billing", "e"))).toMatchObject({ state: "ABSENT" });
    expect(Date.now() - start).toBeLessThan(200);
    expect(harness.requests.map((r) => r.signal?.aborted)).toEqual([true, true]);
    await harness.client.close();
  });

  test.each([
    ["a success", 0, 1],
    ["a failure", 1, 1],
  ])("%s before the hedging delay is not hedged", async (_, failures, sends) => {
    const harness = new Harness({ hedgingMs: 100, retry: { tries: 1 } });
    harness.beforeRequest = failTimes(failures, () => serverError(Reason.PERMISSION_DENIED));
    const result = await runTimersUntil(harness.client.lookup("billing", "e").catch(() => "failed"));
    expect(result === "failed").toBe(failures > 0);
    await vi.advanceTimersByTimeAsync(1000);
    expect(harness.requests.length).toBe(sends);
    await harness.client.close();
  });

  test("the call fails if both requests fail, and an abort cancels both", async () => {
    const harness = new Harness({ hedgingMs: 100, retry: { tries: 1 } });
    harness.beforeRequest = async () => {
      await vi.advanceTimersByTimeAsync(150);
      throw serverError(Reason.INTERNAL);
    };
    expect(await errorFrom(harness.client.lookup("billing", "e"))).toMatchObject({ kind: "INTERNAL" });
    harness.beforeRequest = (r) => r.hang();
    const caller = new AbortController();
    const aborted = errorFrom(harness.client.lookup("billing", "e", { signal: caller.signal }));
    await vi.advanceTimersByTimeAsync(150);
    caller.abort();
    expect(await aborted).toMatchObject({ kind: "CANCELED" });
    expect(harness.requests.slice(-2).every((r) => r.signal?.aborted)).toBe(true);
    await harness.client.close();
  });
});
