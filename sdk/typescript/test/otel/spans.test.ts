/** Tests the spans of client calls and requests: their parents, links, attributes and errors. */

import { Code, ConnectError } from "@connectrpc/connect";
import { SpanKind, type TracerProvider, context, diag, propagation, trace } from "@opentelemetry/api";
import { AlwaysOffSampler, AlwaysOnSampler, type Sampler } from "@opentelemetry/sdk-trace";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { type Grant, type Handler, reject, retryable, WarifuError } from "../../src/index.js";
import { tracing } from "../../src/otel.js";
import { createMemoryServer } from "../../src/testing.js";
import { runTimersUntil, flushPending, unavailable } from "../client/harness.js";
import { Harness, errorOf, event, installContextManager, idOf, parentOf } from "./harness.js";

let removeContextManager: () => void;
beforeEach(() => {
  vi.useFakeTimers();
  removeContextManager = installContextManager();
});
afterEach(() => {
  removeContextManager();
  vi.useRealTimers();
});

describe("span hierarchy", () => {
  // Without a context manager, as in browsers, the SDK cannot see the caller's span. Its own spans still form one trace.
  test.each([true, false])("caller, do, calls and requests form one trace (context manager: %s)", async (hasContextManager) => {
    if (!hasContextManager) removeContextManager();
    const harness = new Harness();
    const root = harness.tracer.startSpan("root");
    const callerContext = propagation.setBaggage(
      trace.setSpan(context.active(), root), propagation.createBaggage({ secret: { value: "canary" } }),
    );
    let spanInHandler: string | undefined;
    await context.with(callerContext, () =>
      harness.client.do(event("e"), async () => {
        await Promise.resolve();
        spanInHandler = trace.getActiveSpan()?.spanContext().spanId;
      }),
    );
    const doSpan = harness.onlySpan("warifu do");
    expect(parentOf(doSpan)).toBe(hasContextManager ? root.spanContext().spanId : undefined);
    expect(spanInHandler).toBe(hasContextManager ? idOf(doSpan) : undefined);
    expect(doSpan.kind).toBe(SpanKind.INTERNAL);
    for (const [call, rpc] of [["claim", "BatchClaim"], ["complete", "BatchComplete"]] as const) {
      const [callSpan, request] = [harness.onlySpan(`warifu ${call}`), harness.onlySpan(`warifu send ${call}`)];
      expect([parentOf(callSpan), callSpan.kind]).toEqual([idOf(doSpan), SpanKind.CLIENT]);
      expect([parentOf(request), request.kind]).toEqual([idOf(callSpan), SpanKind.CLIENT]);
      expect(request.attributes).toEqual({ "warifu.items": 1 });
      expect(harness.traceparents(rpc)).toEqual([`00-${doSpan.spanContext().traceId}-${idOf(request)}-01`]);
      // The request span is active, so that spans of HTTP libraries become its children.
      expect(harness.requests.find((t) => t.name === rpc)?.activeSpanId).toBe(hasContextManager ? idOf(request) : undefined);
    }
    // The background policy request is not traced, and the caller's baggage is never sent.
    expect(harness.traceparents("GetPolicy")).toEqual([null]);
    expect(harness.requests.flatMap(({ headers }) => headers.get("baggage") ?? [])).toEqual([]);
  });

  test("an unbatched call has no request span, and sends its own traceparent", async () => {
    const harness = new Harness();
    const claim = await harness.client.claim(event("e"), { waitMs: 1 });
    await harness.client.lookup("billing", "e");
    if (claim.decision === "GRANTED") await harness.client.release(claim.grant);
    const names = [["claim", "Claim"], ["lookup", "Lookup"], ["release", "Release"]] as const;
    expect(harness.spans.map((s) => s.name)).toEqual(names.map(([name]) => `warifu ${name}`));
    for (const [name, rpc] of names) {
      const span = harness.onlySpan(`warifu ${name}`);
      expect(harness.traceparents(rpc)).toEqual([`00-${span.spanContext().traceId}-${idOf(span)}-01`]);
      expect(parentOf(span)).toBe(undefined);
    }
  });

  test("each retry is a separate request span under the same call", async () => {
    const harness = new Harness();
    let tries = 0;
    harness.before = () => {
      if (++tries === 1) throw unavailable(true);
    };
    await runTimersUntil(harness.client.claim(event("e")));
    const claim = harness.onlySpan("warifu claim");
    expect(harness.spansNamed("warifu send claim").map((s) => [parentOf(s), errorOf(s)])).toEqual([
      [idOf(claim), ["STORE_UNAVAILABLE", "service unavailable; try again later"]],
      [idOf(claim), undefined],
    ]);
    expect(errorOf(claim)).toBe(undefined);
  });

  test("lease extensions and a release are children of their do span", async () => {
    const harness = new Harness();
    await expect(runTimersUntil(harness.client.do(event("e"), async () => {
      await sleep(15_000);
      throw retryable("later");
    }))).rejects.toThrow("later");
    const doSpan = harness.onlySpan("warifu do");
    const extensions = harness.spansNamed("warifu extend");
    expect(extensions.length).toBeGreaterThan(0);
    expect(new Set([...extensions, harness.onlySpan("warifu release")].map(parentOf))).toEqual(new Set([idOf(doSpan)]));
  });

  test("a grant whose caller aborted is released outside the caller's trace", async () => {
    const harness = new Harness();
    let releaseClaim: () => void = () => undefined;
    harness.before = (name) => (name === "BatchClaim" ? new Promise<void>((resolve) => (releaseClaim = resolve)) : undefined);
    const caller = new AbortController();
    const root = harness.tracer.startSpan("root");
    const work = context.with(
      trace.setSpan(context.active(), root), () => harness.client.claim(event("e"), { signal: caller.signal }),
    );
    await flushPending();
    caller.abort();
    await expect(work).rejects.toThrow(WarifuError);
    releaseClaim();
    await harness.client.close();
    expect(harness.server.lookup("billing", "e").state).toBe("RELEASED");
    // The client releases such a grant through the Reconcile RPC.
    expect(harness.traceparents("Reconcile")).toContain(null);
    expect(harness.onlySpan("warifu claim").attributes).toMatchObject({ "error.type": "other", "warifu.not_applied": false });
  });
});

describe("the span of a batch request", () => {
  test("is the child of one call, and links to the others", async () => {
    const harness = new Harness({ batching: { senders: 1 } });
    // The first claim blocks the only sender, so the next 20 form one batch.
    const gates: (() => void)[] = [];
    harness.before = (name) => (name === "BatchClaim" ? new Promise<void>((resolve) => gates.push(resolve)) : undefined);
    const first = harness.client.claim(event("first"));
    await flushPending();
    const rest = Array.from({ length: 20 }, (_, i) => harness.client.claim(event(String(i))));
    await flushPending();
    expect(gates).toHaveLength(1);
    gates.shift()?.();
    await first;
    await flushPending();
    gates.shift()?.();
    await Promise.all(rest);
    const requests = harness.spansNamed("warifu send claim");
    expect(requests.map((s) => s.attributes["warifu.items"])).toEqual([1, 20]);
    const related = requests.flatMap((s) => [parentOf(s), ...s.links.map((link) => link.context.spanId)]);
    expect(related.sort()).toEqual(harness.spansNamed("warifu claim").map(idOf).sort());
  });

  test("is the child of a sampled call, even if that call came last", async () => {
    const [off, on] = [new AlwaysOffSampler(), new AlwaysOnSampler()];
    let calls = 0;
    // Of the three claims, only the last is sampled.
    const shouldSample: Sampler["shouldSample"] = (...[, , name]) => (name === "warifu claim" && ++calls < 3 ? off : on).shouldSample();
    const harness = new Harness({}, { sampler: { shouldSample, toString: () => "test" } });
    await Promise.all(["a", "b", "c"].map((id) => harness.client.claim(event(id))));
    expect(parentOf(harness.onlySpan("warifu send claim"))).toBe(idOf(harness.onlySpan("warifu claim")));
    expect(harness.onlySpan("warifu send claim").links).toEqual([]);
  });
});

const throwing = (error: unknown): Handler => () => {
  throw error;
};
const succeed: Handler = () => undefined;
const unavailableMessage = "service unavailable; try again later";
const aborted = new AbortController();
aborted.abort();
/** A client error about another call, which a handler rethrows. */
const nestedClientError = new WarifuError({ op: "do", kind: "INVALID", reason: "INVALID_FIELD" });

describe("the do span's attributes and status describe the outcome", () => {
  // `applied`: the handler ran to its end. `accepted`: the message may be acknowledged. `unprotected`: it ran without a grant.
  const plain = { "warifu.consumer": "billing", "warifu.applied": false, "warifu.replayed": false, "warifu.accepted": false, "warifu.unprotected": false };
  const granted = { ...plain, "warifu.decision": "GRANTED" };
  const done = { ...granted, "warifu.applied": true, "warifu.accepted": true };
  const handlerFailed = { ...granted, "error.type": "handler" };

  // `fault` fails the requests whose method name contains `at`, or all of them. `text` is the span's status message.
  test.each<[string, { fault?: Error; at?: string; handler?: Handler; text?: string; attributes: Record<string, unknown> }]>([
    ["success", { attributes: done }],
    ["rejected", { handler: throwing(reject()), attributes: done }],
    [
      "the server is unavailable",
      {
        fault: unavailable(true),
        text: unavailableMessage,
        attributes: { ...plain, "error.type": "STORE_UNAVAILABLE", "warifu.not_applied": true },
      },
    ],
    [
      "a proxy error",
      {
        fault: new ConnectError("x", Code.Unknown),
        text: "invalid response",
        attributes: { ...plain, "error.type": "unknown", "warifu.not_applied": false },
      },
    ],
    ["the handler throws", { handler: throwing(new Error("x")), text: "the handler failed", attributes: handlerFailed }],
    ["the handler throws undefined", { handler: throwing(undefined), text: "the handler failed", attributes: handlerFailed }],
    [
      "the handler throws a retryable error",
      { handler: throwing(retryable("x")), text: "the handler failed", attributes: handlerFailed },
    ],
    [
      "the handler rethrows a client error",
      { handler: throwing(nestedClientError), text: "the handler failed", attributes: handlerFailed },
    ],
    ["the completion fails", {
      fault: new ConnectError("x", Code.PermissionDenied), at: "BatchComplete", text: "permission denied",
      attributes: { ...granted, "warifu.applied": true, "error.type": "permission_denied", "warifu.not_applied": false },
    }],
    ["storing a rejection fails", {
      fault: new ConnectError(
        "x", Code.PermissionDenied,
      ), at: "BatchComplete", handler: throwing(reject()), text: "permission denied",
      attributes: { ...granted, "warifu.applied": true, "error.type": "permission_denied", "warifu.not_applied": false },
    }],
  ])("%s", async (_, { fault, at = "", handler = succeed, text, attributes }) => {
    const harness = new Harness({ retry: { tries: 1 } });
    harness.before = (name) => {
      if (fault !== undefined && name.includes(at)) throw fault;
    };
    await runTimersUntil(harness.client.do(event("e"), handler).catch(() => undefined));
    const span = harness.onlySpan("warifu do");
    expect(span.attributes).toEqual(attributes);
    expect(errorOf(span)?.[1]).toBe(text);
    expect(span.events).toEqual([]);
  });

  test("a duplicate", async () => {
    const harness = new Harness();
    await harness.client.do(event("e"), succeed);
    harness.exporter.reset();
    await harness.client.do(event("e"), succeed);
    expect(harness.onlySpan("warifu do").attributes).toEqual({
      ...plain, "warifu.replayed": true, "warifu.accepted": true, "warifu.decision": "DUPLICATE",
    });
    expect(harness.onlySpan("warifu claim").attributes).toEqual({
      "warifu.consumer": "billing", "warifu.decision": "DUPLICATE", "warifu.accepted": true, "warifu.local": false,
    });
  });

  test("an unprotected run", async () => {
    const harness = new Harness({ failurePolicy: "FAIL_OPEN", retry: { tries: 1 }, closeTimeoutMs: 1 });
    const down = harness.server.unavailable(0);
    const failing = runTimersUntil(harness.client.do(event("a"), throwing(new Error("x"))));
    await expect(failing).rejects.toThrow("x");
    await runTimersUntil(harness.client.do(event("b"), succeed));
    down.end();
    expect(harness.spansNamed("warifu do").map((s) => s.attributes)).toEqual([
      { ...plain, "warifu.unprotected": true, "warifu.decision": "UNPROTECTED", "error.type": "handler" },
      { ...plain, "warifu.applied": true, "warifu.accepted": true, "warifu.unprotected": true, "warifu.decision": "UNPROTECTED" },
    ]);
    expect(parentOf(harness.onlySpan("warifu complete"))).toBe(idOf(harness.spansNamed("warifu do")[1]!));
  });
});

describe("edge cases", () => {
  test("an already aborted call sends no claim, and its span reports the abort", async () => {
    const harness = new Harness();
    await expect(harness.client.do(event("e"), succeed, { signal: aborted.signal })).rejects.toThrow(WarifuError);
    expect(errorOf(harness.onlySpan("warifu do"))).toEqual(["other", "the caller's signal was aborted"]);
    expect(harness.requests.map((t) => t.name)).not.toContain("BatchClaim");
  });

  test("a call that fails local validation has no span", async () => {
    const harness = new Harness();
    await expect(harness.client.claim(event("\ud800"))).rejects.toThrow(WarifuError);
    await expect(harness.client.lookup("billing", "\ud800")).rejects.toThrow(WarifuError);
    expect(harness.spans).toEqual([]);
  });

  test.each(["startSpan", "setAttributes", "end"])(
    "a tracer whose %s throws is logged, and does not fail the call",
    async (method) => {
      const fail = (): never => {
        throw new Error("a faulty span processor");
      };
      const harness = new Harness();
      const tracerProvider: TracerProvider = {
        getTracer: () => ({
          startActiveSpan: fail,
          startSpan: (...args) => {
            if (method === "startSpan") fail();
            return Object.assign(harness.tracer.startSpan(...args), { [method]: fail });
          },
        }),
      };
      const log = vi.fn();
      diag.setLogger({ error: log, warn: log, info: log, debug: log, verbose: log });
      const server = createMemoryServer();
      await using client = server.client({ tracing: tracing({ tracerProvider }) });
      let grant: Grant | undefined;
      await client.do(event("e"), (g) => {
        grant = g;
      });
      diag.disable();
      expect(grant?.unprotected).toBe(false);
      expect(server.lookup("billing", "e").state).toBe("COMPLETED");
      expect(log).toHaveBeenCalled();
    },
  );

  test("without the tracing option, there are no spans or trace headers", async () => {
    const harness = new Harness({}, { off: true });
    await context.with(
      trace.setSpan(context.active(), harness.tracer.startSpan("root")), () => harness.client.do(event("e"), succeed),
    );
    expect(harness.requests.flatMap(({ headers }) => headers.get("traceparent") ?? [])).toEqual([]);
    expect(harness.spans).toEqual([]);
  });

  test("without a registered provider, there are no trace headers", async () => {
    const harness = new Harness({ tracing: tracing() });
    await harness.client.do(event("e"), succeed);
    expect(harness.requests.flatMap(({ headers }) => headers.get("traceparent") ?? [])).toEqual([]);
  });
});
