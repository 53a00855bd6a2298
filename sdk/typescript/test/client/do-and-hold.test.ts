/** Tests `do` and `hold`: how handler errors are classified, how leases are renewed, and how completions are retried. */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import type { Handler } from "../../src/index.js";
import { disposition, dispositionOf, isRetryable, reject, retryable, RetryableError, WarifuError } from "../../src/index.js";
import { nextRoundDelay } from "../../src/do/do.js";
import type * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import {
  runTimersUntil, event, failTimes, leaseMs, serverError, Harness, flushPending, errorFrom, unavailable,
} from "./harness.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const handlerError = new Error("handler failed");
const internal = (): Error => serverError(Reason.INTERNAL, {}, Code.Internal);

/** Returns a handler that takes `ms`. */
function sleepingHandler(ms: number): Handler {
  return async () => { await sleep(ms); };
}

function rejectionOf(work: Promise<unknown>): Promise<unknown> {
  return runTimersUntil(work.then(() => { throw new Error("expected an error"); }, (e: unknown) => e));
}

describe("a handler's error releases the claim only if it is marked retryable", () => {
  // Columns: name, what the handler throws, the event's state afterwards, and whether the caller's error is retryable.
  test.each([
    ["a plain error", () => handlerError, "IN_PROGRESS", false],
    ["retryable", () => retryable(handlerError), "RELEASED", true],
    ["retryable as a cause", () => new Error("outer", { cause: retryable(handlerError) }), "RELEASED", true],
    ["retryable inside an AggregateError", () => new AggregateError([handlerError, retryable(handlerError)]), "RELEASED", true],
    ["a thrown string", () => "thrown", "IN_PROGRESS", false],
  ])("%s", async (_, createError, state, retryableWanted) => {
    const harness = new Harness();
    const error = createError();
    const got = await rejectionOf(harness.client.do(event("e"), () => { throw error; }));
    expect(harness.state("e")).toBe(state);
    expect(isRetryable(got)).toBe(retryableWanted);
    if (error instanceof RetryableError) expect(got).toMatchObject({
      name: "RetryableError", cause: handlerError, stack: error.stack,
    });
    else expect(got).toBe(error);
    expect(dispositionOf(got, 0)).toEqual({ kind: "NACK", delayMs: 1000 });
    await harness.client.close();
  });

  test("one retryable or reject error object can be thrown for many events", async () => {
    const harness = new Harness();
    const outOfStock = retryable("out of stock");
    const handler: Handler = () => { throw outOfStock; };
    await Promise.all(["a", "b"].map((id) => rejectionOf(harness.client.do(event(id), handler))));
    await rejectionOf(harness.client.do(event("c"), handler));
    expect(["a", "b", "c"].map((id) => harness.state(id))).toEqual(["RELEASED", "RELEASED", "RELEASED"]);
    const rejection = reject({ body: "no" });
    for (const id of ["d", "e"]) expect(await harness.client.do(event(id), () => { throw rejection; })).toMatchObject({
      stored: { outcome: "REJECTED" },
    });
    await harness.client.close();
  });

  const same = (e: unknown): unknown => e;
  const wrapped = (e: unknown): unknown => new Error("outer", { cause: e });
  // Columns: name, the inner handler's error, what the outer handler throws for it, and the outer event's state.
  test.each([
    ["retryable, wrapped", retryable(handlerError), wrapped, "IN_PROGRESS"],
    ["retryable, rethrown", retryable(handlerError), same, "IN_PROGRESS"],
    ["retryable as a cause, rethrown", wrapped(retryable(handlerError)), same, "IN_PROGRESS"],
    ["a plain error, wrapped", handlerError, wrapped, "IN_PROGRESS"],
    [
      "retryable, in an AggregateError", retryable(handlerError), (e: unknown) => new AggregateError([e, handlerError]),
      "IN_PROGRESS",
    ],
    ["the outer handler marks it retryable itself", retryable(handlerError), retryable, "RELEASED"],
    [
      "the outer handler adds its own retryable error", handlerError,
      (e: unknown) => new AggregateError([e, retryable(handlerError)]), "RELEASED",
    ],
    ["the outer handler rejects", retryable(handlerError), () => reject({ body: "outer" }), "COMPLETED"],
  ])("a mark from a nested do does not apply to the outer one: %s", async (_, inner, outer, state) => {
    const harness = new Harness();
    const result = await runTimersUntil(
      harness.client.do(event("outer"), async () => {
        const error = await harness.client.do(event("inner"), () => { throw inner; }).catch((e: unknown) => e);
        expect(isRetryable(error)).toBe(isRetryable(inner));
        throw outer(error);
      }).catch((e: unknown) => e),
    );
    expect(harness.state("outer")).toBe(state);
    expect(isRetryable(result)).toBe(state === "RELEASED");
    await harness.client.close();
  });

  test("a retryable abort reason of a nested call does not release the outer claim", async () => {
    const harness = new Harness();
    const signal = AbortSignal.abort(retryable(handlerError));
    const error = await rejectionOf(harness.client.do(event("outer"), async () => {
      await harness.client.claim(event("inner"), { signal });
    }));
    expect(error).toMatchObject({ kind: "CANCELED", cause: { name: "RetryableError" } });
    expect(isRetryable(error)).toBe(false);
    expect(harness.state("outer")).toBe("IN_PROGRESS"); // the handler may have had an effect
    await harness.client.close();
  });

  test("an INVALID error about another event does not dead-letter the handler's message", async () => {
    const harness = new Harness();
    const error = await rejectionOf(harness.client.do(event("e"), async () => {
      await harness.client.claim({ consumer: "?", id: "other" });
    }));
    expect(error).toMatchObject({ kind: "INVALID" });
    expect(dispositionOf(error, 0)).toEqual({ kind: "NACK", delayMs: 1000 });
    const directError = await errorFrom(harness.client.claim({ consumer: "?", id: "other" }));
    expect(dispositionOf(directError)).toEqual({ kind: "DEAD_LETTER" });
    expect(dispositionOf(new Error("while claiming", { cause: directError }))).toEqual({ kind: "DEAD_LETTER" });
    await harness.client.close();
  });
});

describe("handlers", () => {
  test.each(["IN_PROGRESS", "MISMATCH", "TOO_OLD", "IN_DOUBT"] as const)("do not run after the decision %s", async (decision) => {
    const harness = new Harness();
    const digests = (n: number) => [{ scheme: "raw/v1", value: new Uint8Array([n]) }];
    // Under the HOLD policy, an expired lease gives IN_DOUBT.
    harness.server.consumer("billing", { hold: true });
    await harness.client.claim({ ...event("e"), digests: digests(1) });
    if (decision === "IN_DOUBT") await vi.advanceTimersByTimeAsync(leaseMs);
    const time = decision === "TOO_OLD" ? { time: new Date(Date.now() - 400 * 86_400_000) } : {};
    const delivery = {
      ...event(decision === "TOO_OLD" ? "old" : "e"), digests: digests(decision === "MISMATCH" ? 2 : 1), ...time,
    };
    const result = await runTimersUntil(harness.client.do(delivery, () => { throw new Error("the handler ran"); }));
    expect(result).toMatchObject({ decision, accepted: false });
    const kinds = { IN_PROGRESS: "NACK", MISMATCH: "DEAD_LETTER", TOO_OLD: "DEAD_LETTER", IN_DOUBT: "PARK" } as const;
    expect(disposition(result).kind).toBe(kinds[decision]);
    await harness.client.close();
  });

  test("see their caller's abort in the signal, and still complete", async () => {
    const harness = new Harness();
    const caller = new AbortController();
    const result = await runTimersUntil(harness.client.do(event("e"), async (_, signal) => {
      caller.abort("gone");
      expect(signal).toMatchObject({ aborted: true, reason: "gone" });
      await sleepingHandler(3 * leaseMs)({} as never, signal); // the lease is still renewed
      return { body: "done" };
    }, { signal: caller.signal }));
    expect(result).toMatchObject({ decision: "GRANTED", accepted: true });
    expect(harness.requestCount("Extend")).toBeGreaterThan(3);
    await harness.client.close();
  });

  test.each([
    ["its caller has aborted", 0, "CANCELED"],
    ["its lease has expired", leaseMs, "UNAVAILABLE"],
  ])("do not run if the grant arrives after %s, and the grant is released", async (_, delayMs, kind) => {
    const harness = new Harness({ retry: { tries: 1 }, tryTimeoutMs: 2 * leaseMs });
    const caller = new AbortController();
    harness.afterRequest = async (r) => {
      if (r.name !== "BatchClaim") return;
      if (delayMs === 0) caller.abort("gone");
      else await vi.advanceTimersByTimeAsync(delayMs);
    };
    expect(
      await errorFrom(harness.client.do(event("e"), () => { throw new Error("the handler ran"); }, { signal: caller.signal })),
    ).toMatchObject({ kind });
    await runTimersUntil(harness.client.close());
    expect(harness.state("e")).toBe("RELEASED");
  });

  test("finish and complete during close, which rejects new calls", async () => {
    const harness = new Harness();
    const working = harness.client.do(event("e"), sleepingHandler(5000));
    await flushPending();
    const closing = harness.client.close();
    expect(harness.client.close()).toBe(closing);
    expect(await errorFrom(harness.client.claim(event("f")))).toMatchObject({ kind: "CLOSED" });
    await runTimersUntil(closing);
    expect(harness.state("e")).toBe("COMPLETED");
    await working;
    expect(vi.getTimerCount()).toBe(0);
  });

  test("that return an invalid completion get INVALID with applied set, and leave no timer", async () => {
    const harness = new Harness();
    expect(await errorFrom(harness.client.do(event("e"), () => ({ contentType: "\ud800" })))).toMatchObject({
      kind: "INVALID", applied: true,
    });
    await harness.client.close();
    expect(vi.getTimerCount()).toBe(0);
  });
});

describe("leases", () => {
  test("heartbeats start after a third of the lease, and stop with the handler", async () => {
    const harness = new Harness();
    const working = harness.client.do(event("e"), sleepingHandler(2 * leaseMs));
    // Jitter puts the first heartbeat between 0.8 and 1.2 times that third.
    await vi.advanceTimersByTimeAsync((leaseMs / 3) * 0.8 - 50);
    expect(harness.requestCount("Extend")).toBe(0);
    await vi.advanceTimersByTimeAsync((leaseMs / 3) * 0.4 + 100);
    expect(harness.requestCount("Extend")).toBe(1);
    await runTimersUntil(working);
    const sent = harness.requestCount("Extend");
    await vi.advanceTimersByTimeAsync(3 * leaseMs);
    expect(harness.requestCount("Extend")).toBe(sent);
    await harness.client.close();
    expect(vi.getTimerCount()).toBe(0);
  });

  // The lease is 30 s. Columns: name, the fault, and the time by which the handler's signal must abort.
  test.each([
    [
      "the server reports it as stale", (harness: Harness) => { harness.server.resolveRetry("billing", "e"); },
      (leaseMs / 3) * 1.2,
    ],
    ["heartbeats hang", (harness: Harness) => { harness.beforeRequest = (r) => r.hang(); }, leaseMs - 1000],
    ["heartbeats fail", (harness: Harness) => { harness.beforeRequest = () => { throw unavailable(true); }; }, leaseMs - 1000],
    [
      "responses have the wrong protocol version",
      (harness: Harness) => { harness.editReply = (r) => Object.assign(r as object, { protocolVersion: 9 }); }, leaseMs - 1000,
    ],
  ])("a lease is lost when %s", async (_, injectFault, lostWithinMs) => {
    const harness = new Harness();
    const start = Date.now();
    let lostAfter = 0;
    const error = await rejectionOf(harness.client.do(event("e"), async (_, signal) => {
      injectFault(harness);
      await new Promise((resolve) => { signal.addEventListener("abort", resolve); });
      lostAfter = Date.now() - start;
      expect(signal.reason).toMatchObject({ kind: "LEASE_LOST", op: "extend" });
      throw signal.reason;
    }));
    expect(error).toBeInstanceOf(WarifuError);
    // The handler rethrew it, so it counts as a handler error.
    expect(dispositionOf(error, 0)).toEqual({ kind: "NACK", delayMs: 1000 });
    expect(lostAfter).toBeLessThanOrEqual(lostWithinMs + 60);
    expect(lostAfter).toBeGreaterThan(7000); // the first heartbeat is sent after 8 s at the earliest
    harness.beforeRequest = () => undefined;
    await runTimersUntil(harness.client.close());
    expect(vi.getTimerCount()).toBe(0);
  });

  test("a lease is lost a second before the end of its last confirmed extension", async () => {
    const harness = new Harness({ tryTimeoutMs: 60_000 });
    let last = 0;
    harness.beforeRequest = (r) => {
      if (r.name !== "Extend") return undefined;
      if (harness.requestCount("Extend") > 2) return r.hang();
      last = Date.now();
      return undefined;
    };
    const grant = await harness.claimGrant("e");
    const lease = harness.client.hold(grant);
    await runTimersUntil(new Promise((resolve) => { lease.signal.addEventListener("abort", resolve); }));
    expect(Date.now() - last).toBeGreaterThanOrEqual(leaseMs - 1000);
    expect(Date.now() - last).toBeLessThan(leaseMs - 900);
    expect([lease.alive, lease.grant.leaseUntilMs > grant.leaseUntilMs]).toEqual([false, true]);
    await lease[Symbol.asyncDispose]();
    await runTimersUntil(harness.client.close());
  });

  test("a grant without a lease deadline is lost immediately", async () => {
    const harness = new Harness();
    // Plain JavaScript can pass this.
    const grant = { ...(await harness.claimGrant("e")), leaseUntilMs: undefined as unknown as number };
    const lease = harness.client.hold(grant);
    expect([lease.alive, lease.signal.aborted]).toEqual([false, true]);
    await lease.release();
    await harness.client.close();
    expect(vi.getTimerCount()).toBe(0);
  });

  test("hold forwards its caller's abort, stops renewing on close, and never completes by itself", async () => {
    const harness = new Harness();
    const caller = new AbortController();
    const lease = harness.client.hold(await harness.claimGrant("e"), { signal: caller.signal });
    caller.abort("gone");
    expect(lease.signal).toMatchObject({ aborted: true, reason: "gone" });
    await vi.advanceTimersByTimeAsync(leaseMs);
    expect([harness.state("e"), lease.alive]).toEqual(["IN_PROGRESS", true]);
    await harness.client.close();
    const sent = harness.requestCount("Extend");
    await vi.advanceTimersByTimeAsync(2 * leaseMs);
    expect([harness.requestCount("Extend"), lease.alive, vi.getTimerCount()]).toEqual([sent, false, 0]);
    expect(await errorFrom(lease.complete())).toMatchObject({ kind: "CLOSED" });
  });

  test("a logger that throws does not prevent the completion", async () => {
    const failingLog = vi.fn(() => { throw new Error("the log's disk is full"); });
    const harness = new Harness({ logger: { debug: failingLog, warn: failingLog } });
    harness.beforeRequest = ({ name }) => { if (name === "Extend") throw unavailable(true); };
    await expect(
      runTimersUntil(harness.client.do(event("e"), sleepingHandler(leaseMs * 0.8))),
    ).resolves.toMatchObject({ accepted: true });
    expect(failingLog).toHaveBeenCalled();
    expect(harness.state("e")).toBe("COMPLETED");
    await harness.client.close();
  });

  test("complete does not wait for a heartbeat in flight", async () => {
    const harness = new Harness();
    const lease = harness.client.hold(await harness.claimGrant("e"));
    harness.beforeRequest = (r) => (r.name === "Extend" ? r.hang() : undefined);
    while (harness.requestCount("Extend") === 0) await vi.advanceTimersByTimeAsync(100);
    expect(harness.requestCount("Extend")).toBe(1);
    await lease.complete({ body: "done" }); // resolves without advancing time
    expect(harness.state("e")).toBe("COMPLETED");
    expect(harness.warnings).toEqual([]); // the heartbeat was canceled, which is not a failure
    await runTimersUntil(harness.client.close());
  });
});

test("do without a handler is INVALID and claims nothing", async () => {
  const harness = new Harness();
  const missingHandler = undefined as unknown as () => void; // plain JavaScript can pass this
  await expect(harness.client.do(event("e"), missingHandler)).rejects.toMatchObject({ kind: "INVALID", field: "handler" });
  expect(harness.state("e")).toBe("ABSENT");
  await harness.client.close();
});

describe("completions", () => {
  const transientErrors: Readonly<Record<string, () => Error>> = {
    internal,
    "unknown, from a proxy": () => new ConnectError("from a proxy", Code.Unknown),
    "unavailable, from a proxy": () => new ConnectError("from a proxy", Code.Unavailable),
  };
  describe.each(Object.entries(transientErrors))("the error %s", (_, error) => {
    test.each([0, leaseMs / 2, 2 * leaseMs])(
      "for %d ms makes do resend the completion, at most until the lease expires",
      async (outageMs) => {
        const harness = new Harness();
        let start = 0;
        const result = await runTimersUntil(harness.client.do(event("e"), () => {
          start = Date.now();
          const failOnce = failTimes(1, error);
          harness.beforeRequest = () => {
            if (Date.now() - start < outageMs) throw error();
            failOnce();
          };
        }).catch((e: unknown) => e));
        if (outageMs > leaseMs) expect(result).toMatchObject({ applied: true, outcomeUnknown: true });
        else expect(result).toMatchObject({ decision: "GRANTED", accepted: true });
        expect(Date.now() - start).toBeLessThanOrEqual(leaseMs + 50);
        expect(harness.requestCount("BatchComplete")).toBeLessThanOrEqual(leaseMs / 1000 + 16);
        expect(harness.requestCount("BatchComplete")).toBeGreaterThan(1);
        harness.beforeRequest = () => undefined;
        await runTimersUntil(harness.client.close());
      },
    );
  });

  // Columns: name, the error of the later tries, the final error's kind, and whether its outcome is unknown.
  // `applied` means that the handler has run.
  test.each([
    ["then unavailable", () => unavailable(true), "UNAVAILABLE", true],
    ["then denied", () => serverError(Reason.PERMISSION_DENIED, { notApplied: true }), "PERMISSION_DENIED", true],
    ["then a STALE response", undefined, "STALE", false],
  ])("after one INTERNAL error, the outcome stays unknown until the server decides: %s", async (_, laterError, kind, unknown) => {
    const harness = new Harness({ retry: { tries: 1 } });
    const error = await errorFrom(harness.client.do(event("e"), () => {
      harness.server.resolveRetry("billing", "e");
      void harness.server.client().claim(event("e")); // another attempt takes over
      const failOnce = failTimes(1, internal);
      harness.beforeRequest = () => {
        failOnce();
        if (laterError !== undefined) throw laterError();
      };
    }));
    expect(error).toMatchObject({ kind, applied: true, outcomeUnknown: unknown });
    harness.beforeRequest = () => undefined;
    await runTimersUntil(harness.client.close());
  });

  test("a completion is resent after a response for the wrong event", async () => {
    const harness = new Harness();
    // `failOnce` serves as a counter here, so that only the first response is changed.
    const failOnce = failTimes(1, internal);
    harness.editReply = (reply, name) => {
      if (name !== "BatchComplete") return;
      try {
        failOnce();
      } catch {
        Object.assign((reply as pb.BatchCompleteResponse).results[0]!.result.value!, { eventId: "another" });
      }
    };
    expect(await runTimersUntil(harness.client.do(event("e"), () => undefined))).toMatchObject({ accepted: true });
    expect(harness.requestCount("BatchComplete")).toBe(2);
    await harness.client.close();
  });

  test.each(["PERMISSION_DENIED", "UNAUTHENTICATED"] as const)("a completion is not resent after %s", async (reason) => {
    const harness = new Harness();
    const error = await errorFrom(harness.client.do(event("e"), () => {
      harness.beforeRequest = () => { throw serverError(Reason[reason], { notApplied: true }); };
    }));
    expect(error).toMatchObject({ kind: reason, applied: true, notApplied: false }); // it stays pending
    expect(harness.requestCount("BatchComplete")).toBe(1);
    harness.beforeRequest = () => undefined;
    await harness.client.close();
  });

  test("other calls are not resent after INTERNAL", async () => {
    const harness = new Harness();
    const grant = await harness.claimGrant("e");
    harness.beforeRequest = () => { throw internal(); };
    for (const call of [harness.client.extend(grant), harness.client.release(grant), harness.client.claim(event("f"))]) {
      expect(await errorFrom(call)).toMatchObject({ kind: "INTERNAL" });
    }
    expect(harness.requests.length).toBe(1 + 3); // the first claim, and one request for each call
    await harness.client.close();
  });

  test("the delay between completion rounds is at least half its bound, and ends before the deadline", () => {
    // The arguments are the round, the jitter, the server's retry delay and the time left. The bound doubles from 2 s to 8 s,
    // but is at most half of the time left, and at least 1 s. Without jitter, the delay is half of the bound.
    expect([0, 1, 2, 3, 99].map((round) => nextRoundDelay(round, 0, 0, 60_000))).toEqual([1000, 2000, 4000, 4000, 4000]);
    expect(nextRoundDelay(0, 0.999, 0, 60_000)).toBeCloseTo(2000, -1);
    expect(nextRoundDelay(5, 0, 0, 3000)).toBe(750);
    expect(nextRoundDelay(5, 0, 0, 500)).toBeUndefined();
    expect(nextRoundDelay(0, 0, 7000, 60_000)).toBe(7000);
    expect(nextRoundDelay(0, 0, 7000, 7000)).toBeUndefined();
  });
});
