/** The spans of calls and requests: which there are, how they belong together, and how they end. */

import { Code, ConnectError } from "@connectrpc/connect";
import { SpanKind, type TracerProvider, context, diag, propagation, trace } from "@opentelemetry/api";
import { AlwaysOffSampler, AlwaysOnSampler, type Sampler } from "@opentelemetry/sdk-trace-base";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { type Grant, type Handler, reject, retryable, WarifuError } from "../../src/index.js";
import { tracing } from "../../src/otel.js";
import { createMemoryServer } from "../../src/testing.js";
import { ended, settle, unavailable } from "../client/scene.js";
import { Rig, endOf, event, followContexts, idOf, parentOf } from "./rig.js";

let forget: () => void;
beforeEach(() => {
  vi.useFakeTimers();
  forget = followContexts();
});
afterEach(() => {
  forget();
  vi.useRealTimers();
});

describe("one trace", () => {
  // Where no context manager is registered, as in browsers, only the caller's own span is out of sight.
  test.each([true, false])("leads from the caller over do to the server; contexts followed: %s", async (followed) => {
    if (!followed) forget();
    const rig = new Rig();
    const root = rig.tracer.startSpan("root");
    const around = propagation.setBaggage(trace.setSpan(context.active(), root), propagation.createBaggage({ secret: { value: "canary" } }));
    let inside: string | undefined;
    await context.with(around, () =>
      rig.client.do(event("e"), async () => {
        await Promise.resolve();
        inside = trace.getActiveSpan()?.spanContext().spanId;
      }),
    );
    const done = rig.one("warifu do");
    expect(parentOf(done)).toBe(followed ? root.spanContext().spanId : undefined);
    expect(inside).toBe(followed ? idOf(done) : undefined);
    expect(done.kind).toBe(SpanKind.INTERNAL);
    for (const [call, rpc] of [["claim", "BatchClaim"], ["complete", "BatchComplete"]] as const) {
      const [of, request] = [rig.one(`warifu ${call}`), rig.one(`warifu send ${call}`)];
      expect([parentOf(of), of.kind]).toEqual([idOf(done), SpanKind.CLIENT]);
      expect([parentOf(request), request.kind]).toEqual([idOf(of), SpanKind.CLIENT]);
      expect(request.attributes).toEqual({ "warifu.items": 1 });
      expect(rig.parents(rpc)).toEqual([`00-${done.spanContext().traceId}-${idOf(request)}-01`]);
      // So that spans of HTTP libraries find their place.
      expect(rig.told.find((t) => t.name === rpc)?.under).toBe(followed ? idOf(request) : undefined);
    }
    expect(rig.parents("GetPolicy")).toEqual([null]);
    expect(rig.told.flatMap(({ headers }) => headers.get("baggage") ?? [])).toEqual([]);
  });

  test("calls that travel alone are told of by their own spans", async () => {
    const rig = new Rig();
    const claim = await rig.client.claim(event("e"), { waitMs: 1 });
    await rig.client.lookup("billing", "e");
    if (claim.decision === "GRANTED") await rig.client.release(claim.grant);
    const names = [["claim", "Claim"], ["lookup", "Lookup"], ["release", "Release"]] as const;
    expect(rig.spans.map((s) => s.name)).toEqual(names.map(([name]) => `warifu ${name}`));
    for (const [name, rpc] of names) {
      const span = rig.one(`warifu ${name}`);
      expect(rig.parents(rpc)).toEqual([`00-${span.spanContext().traceId}-${idOf(span)}-01`]);
      expect(parentOf(span)).toBe(undefined);
    }
  });

  test("each try is a request of the same call", async () => {
    const rig = new Rig();
    let tries = 0;
    rig.before = () => {
      if (++tries === 1) throw unavailable(true);
    };
    await ended(rig.client.claim(event("e")));
    const claim = rig.one("warifu claim");
    expect(rig.all("warifu send claim").map((s) => [parentOf(s), endOf(s)])).toEqual([
      [idOf(claim), ["STORE_UNAVAILABLE", "service unavailable; try again later"]],
      [idOf(claim), undefined],
    ]);
    expect(endOf(claim)).toBe(undefined);
  });

  test("heartbeats, and a grant given back, are below their do", async () => {
    const rig = new Rig();
    await expect(ended(rig.client.do(event("e"), async () => {
      await sleep(15_000);
      throw retryable("later");
    }))).rejects.toThrow("later");
    const done = rig.one("warifu do");
    const beats = rig.all("warifu extend");
    expect(beats.length).toBeGreaterThan(0);
    expect(new Set([...beats, rig.one("warifu release")].map(parentOf))).toEqual(new Set([idOf(done)]));
  });

  test("a grant whose caller left is given back outside the caller's trace", async () => {
    const rig = new Rig();
    let go: () => void = () => undefined;
    rig.before = (name) => (name === "BatchClaim" ? new Promise<void>((resolve) => (go = resolve)) : undefined);
    const left = new AbortController();
    const root = rig.tracer.startSpan("root");
    const work = context.with(trace.setSpan(context.active(), root), () => rig.client.claim(event("e"), { signal: left.signal }));
    await settle();
    left.abort();
    await expect(work).rejects.toThrow(WarifuError);
    go();
    await rig.client.close();
    expect(rig.server.lookup("billing", "e").state).toBe("RELEASED");
    expect(rig.parents("Reconcile")).toContain(null);
    expect(rig.one("warifu claim").attributes).toMatchObject({ "error.type": "other", "warifu.not_applied": false });
  });
});

describe("requests that calls share", () => {
  test("are below one of them and linked to the rest", async () => {
    const rig = new Rig({ batching: { senders: 1 } });
    const gates: (() => void)[] = [];
    rig.before = (name) => (name === "BatchClaim" ? new Promise<void>((resolve) => gates.push(resolve)) : undefined);
    const first = rig.client.claim(event("first"));
    await settle();
    const rest = Array.from({ length: 20 }, (_, i) => rig.client.claim(event(String(i))));
    await settle();
    expect(gates).toHaveLength(1);
    gates.shift()?.();
    await first;
    await settle();
    gates.shift()?.();
    await Promise.all(rest);
    const requests = rig.all("warifu send claim");
    expect(requests.map((s) => s.attributes["warifu.items"])).toEqual([1, 20]);
    const known = requests.flatMap((s) => [parentOf(s), ...s.links.map((link) => link.context.spanId)]);
    expect(known.sort()).toEqual(rig.all("warifu claim").map(idOf).sort());
  });

  test("are below a sampled one, whoever came first", async () => {
    const [off, on] = [new AlwaysOffSampler(), new AlwaysOnSampler()];
    let calls = 0;
    // Of the calls only the last one.
    const shouldSample: Sampler["shouldSample"] = (...[, , name]) => (name === "warifu claim" && ++calls < 3 ? off : on).shouldSample();
    const rig = new Rig({}, { sampler: { shouldSample } });
    await Promise.all(["a", "b", "c"].map((id) => rig.client.claim(event(id))));
    expect(parentOf(rig.one("warifu send claim"))).toBe(idOf(rig.one("warifu claim")));
    expect(rig.one("warifu send claim").links).toEqual([]);
  });
});

const fails = (error: unknown): Handler => () => {
  throw error;
};
const nothing: Handler = () => undefined;
const answered = "service unavailable; try again later";
const aborted = new AbortController();
aborted.abort();
/** An error of the client's, which a handler passes on. */
const passedOn = new WarifuError({ op: "do", kind: "INVALID", reason: "INVALID_FIELD" });

describe("a do says how it ended", () => {
  const plain = { "warifu.consumer": "billing", "warifu.applied": false, "warifu.replayed": false, "warifu.accepted": false, "warifu.unprotected": false };
  const granted = { ...plain, "warifu.decision": "GRANTED" };
  const done = { ...granted, "warifu.applied": true, "warifu.accepted": true };
  const handlers = { ...granted, "error.type": "handler" };

  test.each<[string, { fault?: Error; at?: string; handler?: Handler; text?: string; attributes: Record<string, unknown> }]>([
    ["done", { attributes: done }],
    ["rejected", { handler: fails(reject()), attributes: done }],
    ["a server that is away", { fault: unavailable(true), text: answered, attributes: { ...plain, "error.type": "STORE_UNAVAILABLE", "warifu.not_applied": true } }],
    ["a proxy", { fault: new ConnectError("x", Code.Unknown), text: "invalid response", attributes: { ...plain, "error.type": "unknown", "warifu.not_applied": false } }],
    ["a handler", { handler: fails(new Error("x")), text: "the handler failed", attributes: handlers }],
    ["a handler that throws nothing", { handler: fails(undefined), text: "the handler failed", attributes: handlers }],
    ["a handler that may be called again", { handler: fails(retryable("x")), text: "the handler failed", attributes: handlers }],
    ["a handler with an error of another event", { handler: fails(passedOn), text: "the handler failed", attributes: handlers }],
    ["a completion without an answer", {
      fault: new ConnectError("x", Code.PermissionDenied), at: "BatchComplete", text: "permission denied",
      attributes: { ...granted, "warifu.applied": true, "error.type": "permission_denied", "warifu.not_applied": false },
    }],
    ["a rejection without an answer", {
      fault: new ConnectError("x", Code.PermissionDenied), at: "BatchComplete", handler: fails(reject()), text: "permission denied",
      attributes: { ...granted, "warifu.applied": true, "error.type": "permission_denied", "warifu.not_applied": false },
    }],
  ])("%s", async (_, { fault, at = "", handler = nothing, text, attributes }) => {
    const rig = new Rig({ retry: { tries: 1 } });
    rig.before = (name) => {
      if (fault !== undefined && name.includes(at)) throw fault;
    };
    await ended(rig.client.do(event("e"), handler).catch(() => undefined));
    const span = rig.one("warifu do");
    expect(span.attributes).toEqual(attributes);
    expect(endOf(span)?.[1]).toBe(text);
    expect(span.events).toEqual([]);
  });

  test("replayed", async () => {
    const rig = new Rig();
    await rig.client.do(event("e"), nothing);
    rig.exporter.reset();
    await rig.client.do(event("e"), nothing);
    expect(rig.one("warifu do").attributes).toEqual({ ...plain, "warifu.replayed": true, "warifu.accepted": true, "warifu.decision": "DUPLICATE" });
    expect(rig.one("warifu claim").attributes).toEqual({
      "warifu.consumer": "billing", "warifu.decision": "DUPLICATE", "warifu.accepted": true, "warifu.local": false,
    });
  });

  test("unprotected", async () => {
    const rig = new Rig({ failurePolicy: "FAIL_OPEN", retry: { tries: 1 }, closeTimeoutMs: 1 });
    const down = rig.server.unavailable(0);
    const failing = ended(rig.client.do(event("a"), fails(new Error("x"))));
    await expect(failing).rejects.toThrow("x");
    await ended(rig.client.do(event("b"), nothing));
    down.end();
    expect(rig.all("warifu do").map((s) => s.attributes)).toEqual([
      { ...plain, "warifu.unprotected": true, "warifu.decision": "UNPROTECTED", "error.type": "handler" },
      { ...plain, "warifu.applied": true, "warifu.accepted": true, "warifu.unprotected": true, "warifu.decision": "UNPROTECTED" },
    ]);
    expect(parentOf(rig.one("warifu complete"))).toBe(idOf(rig.all("warifu do")[1]!));
  });
});

describe("tracing does no harm", () => {
  test("a caller that left before it asked", async () => {
    const rig = new Rig();
    await expect(rig.client.do(event("e"), nothing, { signal: aborted.signal })).rejects.toThrow(WarifuError);
    expect(endOf(rig.one("warifu do"))).toEqual(["other", "the caller's signal was aborted"]);
    expect(rig.told.map((t) => t.name)).not.toContain("BatchClaim");
  });

  test("what is refused before it is sent has no span of its own", async () => {
    const rig = new Rig();
    await expect(rig.client.claim(event("\ud800"))).rejects.toThrow(WarifuError);
    await expect(rig.client.lookup("billing", "\ud800")).rejects.toThrow(WarifuError);
    expect(rig.spans).toEqual([]);
  });

  test.each(["startSpan", "setAttributes", "end"])("where %s of somebody else's throws", async (which) => {
    const fail = (): never => {
      throw new Error("a processor of somebody else's");
    };
    const rig = new Rig();
    const tracerProvider: TracerProvider = {
      getTracer: () => ({
        startActiveSpan: fail,
        startSpan: (...args) => {
          if (which === "startSpan") fail();
          return Object.assign(rig.tracer.startSpan(...args), { [which]: fail });
        },
      }),
    };
    const told = vi.fn();
    diag.setLogger({ error: told, warn: told, info: told, debug: told, verbose: told });
    const server = createMemoryServer();
    await using client = server.client({ tracing: tracing({ tracerProvider }) });
    let grant: Grant | undefined;
    await client.do(event("e"), (g) => {
      grant = g;
    });
    diag.disable();
    expect(grant?.unprotected).toBe(false);
    expect(server.lookup("billing", "e").state).toBe("COMPLETED");
    expect(told).toHaveBeenCalled();
  });

  test("without it nothing is told", async () => {
    const rig = new Rig({}, { off: true });
    await context.with(trace.setSpan(context.active(), rig.tracer.startSpan("root")), () => rig.client.do(event("e"), nothing));
    expect(rig.told.flatMap(({ headers }) => headers.get("traceparent") ?? [])).toEqual([]);
    expect(rig.spans).toEqual([]);
  });

  test("without a registered provider nothing is told either", async () => {
    const rig = new Rig({ tracing: tracing() });
    await rig.client.do(event("e"), nothing);
    expect(rig.told.flatMap(({ headers }) => headers.get("traceparent") ?? [])).toEqual([]);
  });
});
