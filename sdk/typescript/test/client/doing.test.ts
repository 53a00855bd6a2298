/** `do` and `hold`: handlers, their leases, their verdicts, and completions that nobody may lose. */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import type { Handler } from "../../src/index.js";
import { disposition, dispositionOf, isRetryable, reject, retryable, RetryableError, WarifuError } from "../../src/index.js";
import { nextRoundDelay } from "../../src/do/do.js";
import type * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import { ended, event, failing, leaseMs, refusal, Scene, settle, thrown, unavailable } from "./scene.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const fault = new Error("handler failed");
const internal = (): Error => refusal(Reason.INTERNAL, {}, Code.Internal);

/** A handler that takes as long as this. */
function takes(ms: number): Handler {
  return async () => { await sleep(ms); };
}

function caught(work: Promise<unknown>): Promise<unknown> {
  return ended(work.then(() => { throw new Error("it did not throw"); }, (e: unknown) => e));
}

describe("verdicts", () => {
  test.each([
    ["an error", () => fault, "IN_PROGRESS", false],
    ["retryable", () => retryable(fault), "RELEASED", true],
    ["retryable as a cause", () => new Error("outer", { cause: retryable(fault) }), "RELEASED", true],
    ["retryable among others", () => new AggregateError([fault, retryable(fault)]), "RELEASED", true],
    ["a text", () => "thrown", "IN_PROGRESS", false],
  ])("%s", async (_, make, state, again) => {
    const scene = new Scene();
    const error = make();
    const got = await caught(scene.client.do(event("e"), () => { throw error; }));
    expect(scene.state("e")).toBe(state);
    expect(isRetryable(got)).toBe(again);
    if (error instanceof RetryableError) expect(got).toMatchObject({ name: "RetryableError", cause: fault, stack: error.stack });
    else expect(got).toBe(error);
    expect(dispositionOf(got, 0)).toEqual({ kind: "NACK", delayMs: 1000 });
    await scene.client.close();
  });

  test("a mark that is a constant of the program works for every event", async () => {
    const scene = new Scene();
    const outOfStock = retryable("out of stock");
    const handler: Handler = () => { throw outOfStock; };
    await Promise.all(["a", "b"].map((id) => caught(scene.client.do(event(id), handler))));
    await caught(scene.client.do(event("c"), handler));
    expect(["a", "b", "c"].map((id) => scene.state(id))).toEqual(["RELEASED", "RELEASED", "RELEASED"]);
    const no = reject({ body: "no" });
    for (const id of ["d", "e"]) expect(await scene.client.do(event(id), () => { throw no; })).toMatchObject({ stored: { outcome: "REJECTED" } });
    await scene.client.close();
  });

  const same = (e: unknown): unknown => e;
  const wrapped = (e: unknown): unknown => new Error("outer", { cause: e });
  test.each([
    ["retryable", retryable(fault), wrapped, "IN_PROGRESS"],
    ["retryable, as it is", retryable(fault), same, "IN_PROGRESS"],
    ["retryable within", wrapped(retryable(fault)), same, "IN_PROGRESS"],
    ["neither", fault, wrapped, "IN_PROGRESS"],
    ["joined", retryable(fault), (e: unknown) => new AggregateError([e, fault]), "IN_PROGRESS"],
    ["own words: retryable", retryable(fault), retryable, "RELEASED"],
    ["own words: retryable beside it", fault, (e: unknown) => new AggregateError([e, retryable(fault)]), "RELEASED"],
    ["own words: rejected", retryable(fault), () => reject({ body: "outer" }), "COMPLETED"],
  ])("they belong to their own do: %s", async (_, inner, outer, state) => {
    const scene = new Scene();
    const result = await ended(
      scene.client.do(event("outer"), async () => {
        const error = await scene.client.do(event("inner"), () => { throw inner; }).catch((e: unknown) => e);
        expect(isRetryable(error)).toBe(isRetryable(inner));
        throw outer(error);
      }).catch((e: unknown) => e),
    );
    expect(scene.state("outer")).toBe(state);
    expect(isRetryable(result)).toBe(state === "RELEASED");
    await scene.client.close();
  });

  test("nor is what a call's signal was aborted with", async () => {
    const scene = new Scene();
    const signal = AbortSignal.abort(retryable(fault));
    const error = await caught(scene.client.do(event("outer"), async () => {
      await scene.client.claim(event("inner"), { signal });
    }));
    expect(error).toMatchObject({ kind: "CANCELED", cause: { name: "RetryableError" } });
    expect(isRetryable(error)).toBe(false);
    expect(scene.state("outer")).toBe("IN_PROGRESS"); // it may have acted
    await scene.client.close();
  });

  test("what a handler's calls for other events came to is no verdict on its own", async () => {
    const scene = new Scene();
    const error = await caught(scene.client.do(event("e"), async () => {
      await scene.client.claim({ consumer: "?", id: "other" });
    }));
    expect(error).toMatchObject({ kind: "INVALID" });
    expect(dispositionOf(error, 0)).toEqual({ kind: "NACK", delayMs: 1000 });
    const called = await thrown(scene.client.claim({ consumer: "?", id: "other" }));
    expect(dispositionOf(called)).toEqual({ kind: "DEAD_LETTER" });
    expect(dispositionOf(new Error("while claiming", { cause: called }))).toEqual({ kind: "DEAD_LETTER" });
    await scene.client.close();
  });
});

describe("handlers", () => {
  test.each(["IN_PROGRESS", "MISMATCH", "TOO_OLD", "IN_DOUBT"] as const)("they do not run: %s", async (decision) => {
    const scene = new Scene();
    const digests = (n: number) => [{ scheme: "raw/v1", value: new Uint8Array([n]) }];
    scene.server.consumer("billing", { hold: true });
    await scene.client.claim({ ...event("e"), digests: digests(1) });
    if (decision === "IN_DOUBT") await vi.advanceTimersByTimeAsync(leaseMs);
    const time = decision === "TOO_OLD" ? { time: new Date(Date.now() - 400 * 86_400_000) } : {};
    const asked = { ...event(decision === "TOO_OLD" ? "old" : "e"), digests: digests(decision === "MISMATCH" ? 2 : 1), ...time };
    const result = await ended(scene.client.do(asked, () => { throw new Error("it ran"); }));
    expect(result).toMatchObject({ decision, accepted: false });
    const kinds = { IN_PROGRESS: "NACK", MISMATCH: "DEAD_LETTER", TOO_OLD: "DEAD_LETTER", IN_DOUBT: "PARK" } as const;
    expect(disposition(result).kind).toBe(kinds[decision]);
    await scene.client.close();
  });

  test("a caller that leaves cannot lose a completion, and is told by the signal", async () => {
    const scene = new Scene();
    const caller = new AbortController();
    const result = await ended(scene.client.do(event("e"), async (_, signal) => {
      caller.abort("gone");
      expect(signal).toMatchObject({ aborted: true, reason: "gone" });
      await takes(3 * leaseMs)({} as never, signal); // its lease is kept all the same
      return { body: "done" };
    }, { signal: caller.signal }));
    expect(result).toMatchObject({ decision: "GRANTED", accepted: true });
    expect(scene.count("Extend")).toBeGreaterThan(3);
    await scene.client.close();
  });

  test.each([
    ["its caller has left", 0, "CANCELED"],
    ["its lease is over", leaseMs, "UNAVAILABLE"],
  ])("a grant that comes when %s is given back", async (_, late, kind) => {
    const scene = new Scene({ retry: { tries: 1 }, tryTimeoutMs: 2 * leaseMs });
    const caller = new AbortController();
    scene.after = async (r) => {
      if (r.name !== "BatchClaim") return;
      if (late === 0) caller.abort("gone");
      else await vi.advanceTimersByTimeAsync(late);
    };
    expect(await thrown(scene.client.do(event("e"), () => { throw new Error("it ran"); }, { signal: caller.signal }))).toMatchObject({ kind });
    await ended(scene.client.close());
    expect(scene.state("e")).toBe("RELEASED");
  });

  test("a closed client waits for handlers and their completions, and refuses what is new", async () => {
    const scene = new Scene();
    const working = scene.client.do(event("e"), takes(5000));
    await settle();
    const closing = scene.client.close();
    expect(scene.client.close()).toBe(closing);
    expect(await thrown(scene.client.claim(event("f")))).toMatchObject({ kind: "CLOSED" });
    await ended(closing);
    expect(scene.state("e")).toBe("COMPLETED");
    await working;
    expect(vi.getTimerCount()).toBe(0);
  });

  test("what cannot be sent is no completion, and leaves no timer", async () => {
    const scene = new Scene();
    expect(await thrown(scene.client.do(event("e"), () => ({ contentType: "\ud800" })))).toMatchObject({ kind: "INVALID", applied: true });
    await scene.client.close();
    expect(vi.getTimerCount()).toBe(0);
  });
});

describe("leases", () => {
  test("heartbeats begin when a third has passed, and end with the handler", async () => {
    const scene = new Scene();
    const working = scene.client.do(event("e"), takes(2 * leaseMs));
    await vi.advanceTimersByTimeAsync((leaseMs / 3) * 0.8 - 50);
    expect(scene.count("Extend")).toBe(0);
    await vi.advanceTimersByTimeAsync((leaseMs / 3) * 0.4 + 100);
    expect(scene.count("Extend")).toBe(1);
    await ended(working);
    const sent = scene.count("Extend");
    await vi.advanceTimersByTimeAsync(3 * leaseMs);
    expect(scene.count("Extend")).toBe(sent);
    await scene.client.close();
    expect(vi.getTimerCount()).toBe(0);
  });

  test.each([
    ["the server says that it is stale", (s: Scene) => { s.server.resolveRetry("billing", "e"); }, (leaseMs / 3) * 1.2],
    ["heartbeats are never answered", (s: Scene) => { s.before = (r) => r.hang(); }, leaseMs - 1000],
    ["heartbeats fail", (s: Scene) => { s.before = () => { throw unavailable(true); }; }, leaseMs - 1000],
    ["replies are about another event", (s: Scene) => { s.edit = (r) => Object.assign(r as object, { protocolVersion: 9 }); }, leaseMs - 1000],
  ])("a lease is lost when %s", async (_, spoil, latest) => {
    const scene = new Scene();
    const began = Date.now();
    let lostAfter = 0;
    const error = await caught(scene.client.do(event("e"), async (_, signal) => {
      spoil(scene);
      await new Promise((resolve) => { signal.addEventListener("abort", resolve); });
      lostAfter = Date.now() - began;
      expect(signal.reason).toMatchObject({ kind: "LEASE_LOST", op: "extend" });
      throw signal.reason;
    }));
    expect(error).toBeInstanceOf(WarifuError);
    expect(dispositionOf(error, 0)).toEqual({ kind: "NACK", delayMs: 1000 }); // it is the handler's own by now
    expect(lostAfter).toBeLessThanOrEqual(latest + 60);
    expect(lostAfter).toBeGreaterThan(7000);
    scene.before = () => undefined;
    await ended(scene.client.close());
    expect(vi.getTimerCount()).toBe(0);
  });

  test("only heartbeats that are answered put the end off", async () => {
    const scene = new Scene({ tryTimeoutMs: 60_000 });
    let last = 0;
    scene.before = (r) => {
      if (r.name !== "Extend") return undefined;
      if (scene.count("Extend") > 2) return r.hang();
      last = Date.now();
      return undefined;
    };
    const grant = await scene.granted("e");
    const lease = scene.client.hold(grant);
    await ended(new Promise((resolve) => { lease.signal.addEventListener("abort", resolve); }));
    expect(Date.now() - last).toBeGreaterThanOrEqual(leaseMs - 1000);
    expect(Date.now() - last).toBeLessThan(leaseMs - 900);
    expect([lease.alive, lease.grant.leaseUntilMs > grant.leaseUntilMs]).toEqual([false, true]);
    await lease[Symbol.asyncDispose]();
    await ended(scene.client.close());
  });

  test("a grant without an end has no lease", async () => {
    const scene = new Scene();
    const grant = { ...(await scene.granted("e")), leaseUntilMs: undefined as unknown as number }; // said by JavaScript
    const lease = scene.client.hold(grant);
    expect([lease.alive, lease.signal.aborted]).toEqual([false, true]);
    await lease.release();
    await scene.client.close();
    expect(vi.getTimerCount()).toBe(0);
  });

  test("a held lease ends with its client, its caller's signal is passed on, and nothing is completed by itself", async () => {
    const scene = new Scene();
    const caller = new AbortController();
    const lease = scene.client.hold(await scene.granted("e"), { signal: caller.signal });
    caller.abort("gone");
    expect(lease.signal).toMatchObject({ aborted: true, reason: "gone" });
    await vi.advanceTimersByTimeAsync(leaseMs);
    expect([scene.state("e"), lease.alive]).toEqual(["IN_PROGRESS", true]);
    await scene.client.close();
    const sent = scene.count("Extend");
    await vi.advanceTimersByTimeAsync(2 * leaseMs);
    expect([scene.count("Extend"), lease.alive, vi.getTimerCount()]).toEqual([sent, false, 0]);
    expect(await thrown(lease.complete())).toMatchObject({ kind: "CLOSED" });
  });

  test("a log that fails costs no completion", async () => {
    const broken = vi.fn(() => { throw new Error("the log's disk is full"); });
    const scene = new Scene({ logger: { debug: broken, warn: broken } });
    scene.before = ({ name }) => { if (name === "Extend") throw unavailable(true); };
    await expect(ended(scene.client.do(event("e"), takes(leaseMs * 0.8)))).resolves.toMatchObject({ accepted: true });
    expect(broken).toHaveBeenCalled();
    expect(scene.state("e")).toBe("COMPLETED");
    await scene.client.close();
  });

  test("a stop with a heartbeat under way takes no time", async () => {
    const scene = new Scene();
    const lease = scene.client.hold(await scene.granted("e"));
    scene.before = (r) => (r.name === "Extend" ? r.hang() : undefined);
    while (scene.count("Extend") === 0) await vi.advanceTimersByTimeAsync(100);
    expect(scene.count("Extend")).toBe(1);
    await lease.complete({ body: "done" }); // without any time
    expect(scene.state("e")).toBe("COMPLETED");
    expect(scene.warned).toEqual([]); // the heartbeat was ended, and did not fail
    await ended(scene.client.close());
  });
});

test("without a handler nothing is claimed", async () => {
  const scene = new Scene();
  const nobody = undefined as unknown as () => void; // as JavaScript's callers may
  await expect(scene.client.do(event("e"), nobody)).rejects.toMatchObject({ kind: "INVALID", field: "handler" });
  expect(scene.state("e")).toBe("ABSENT");
  await scene.client.close();
});

describe("completions", () => {
  const broken: Readonly<Record<string, () => Error>> = {
    internal,
    "unknown, of a proxy": () => new ConnectError("from a proxy", Code.Unknown),
    "unavailable, of a proxy": () => new ConnectError("from a proxy", Code.Unavailable),
  };
  describe.each(Object.entries(broken))("%s", (_, error) => {
    test.each([0, leaseMs / 2, 2 * leaseMs])("for %d ms is sent again until the lease is over", async (down) => {
      const scene = new Scene();
      let began = 0;
      const result = await ended(scene.client.do(event("e"), () => {
        began = Date.now();
        const once = failing(1, error);
        scene.before = () => {
          if (Date.now() - began < down) throw error();
          once();
        };
      }).catch((e: unknown) => e));
      if (down > leaseMs) expect(result).toMatchObject({ applied: true, outcomeUnknown: true });
      else expect(result).toMatchObject({ decision: "GRANTED", accepted: true });
      expect(Date.now() - began).toBeLessThanOrEqual(leaseMs + 50);
      expect(scene.count("BatchComplete")).toBeLessThanOrEqual(leaseMs / 1000 + 16);
      expect(scene.count("BatchComplete")).toBeGreaterThan(1);
      scene.before = () => undefined;
      await ended(scene.client.close());
    });
  });

  test.each([
    ["then out of reach", () => unavailable(true), "UNAVAILABLE", true],
    ["then refused", () => refusal(Reason.PERMISSION_DENIED, { notApplied: true }), "PERMISSION_DENIED", true],
    ["then answered", undefined, "STALE", false],
  ])("one unknown round makes the completion unknown: %s", async (_, later, kind, unknown) => {
    const scene = new Scene({ retry: { tries: 1 } });
    const error = await thrown(scene.client.do(event("e"), () => {
      scene.server.resolveRetry("billing", "e");
      void scene.server.client().claim(event("e")); // it is somebody else's by now
      const once = failing(1, internal);
      scene.before = () => {
        once();
        if (later !== undefined) throw later();
      };
    }));
    expect(error).toMatchObject({ kind, applied: true, outcomeUnknown: unknown });
    scene.before = () => undefined;
    await ended(scene.client.close());
  });

  test("a reply that cannot be believed is no answer", async () => {
    const scene = new Scene();
    const once = failing(1, internal);
    scene.edit = (reply, name) => {
      if (name !== "BatchComplete") return;
      try {
        once();
      } catch {
        Object.assign((reply as pb.BatchCompleteResponse).results[0]!.result.value!, { eventId: "another" }); // of that name
      }
    };
    expect(await ended(scene.client.do(event("e"), () => undefined))).toMatchObject({ accepted: true });
    expect(scene.count("BatchComplete")).toBe(2);
    await scene.client.close();
  });

  test.each(["PERMISSION_DENIED", "UNAUTHENTICATED"] as const)("a refusal is an answer: %s", async (reason) => {
    const scene = new Scene();
    const error = await thrown(scene.client.do(event("e"), () => {
      scene.before = () => { throw refusal(Reason[reason], { notApplied: true }); };
    }));
    expect(error).toMatchObject({ kind: reason, applied: true, notApplied: false }); // it stays pending
    expect(scene.count("BatchComplete")).toBe(1);
    scene.before = () => undefined;
    await scene.client.close();
  });

  test("other calls take INTERNAL for an answer", async () => {
    const scene = new Scene();
    const grant = await scene.granted("e");
    scene.before = () => { throw internal(); };
    for (const call of [scene.client.extend(grant), scene.client.release(grant), scene.client.claim(event("f"))]) {
      expect(await thrown(call)).toMatchObject({ kind: "INTERNAL" });
    }
    expect(scene.requests.length).toBe(1 + 3);
    await scene.client.close();
  });

  test("the pause before a round is at least half its bound, and never misses the end", () => {
    expect([0, 1, 2, 3, 99].map((round) => nextRoundDelay(round, 0, 0, 60_000))).toEqual([1000, 2000, 4000, 4000, 4000]);
    expect(nextRoundDelay(0, 0.999, 0, 60_000)).toBeCloseTo(2000, -1);
    expect(nextRoundDelay(5, 0, 0, 3000)).toBe(750);
    expect(nextRoundDelay(5, 0, 0, 500)).toBeUndefined();
    expect(nextRoundDelay(0, 0, 7000, 60_000)).toBe(7000);
    expect(nextRoundDelay(0, 0, 7000, 7000)).toBeUndefined();
  });
});
