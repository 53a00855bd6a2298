import { context, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { ConfigError, createConsumer, header, jsonField, type Message, permanent, withService } from "../../src/consumer.js";
import { reject, retryable } from "../../src/index.js";
import { continueTrace } from "../../src/otel.js";
import { elapse, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());
const noIds = (n: number) => Array.from({ length: n }, () => "");

test("duplicates run once", async () => {
  const r = rig();
  r.broker.send(["a", "a", "b", "a"]);
  const { consumer } = r.start();
  await elapse(1);
  expect(r.effects.sort()).toEqual(["a", "b"]);
  r.expectBroker(4, 4, 0);
  expect(consumer.stats()).toMatchObject({ received: 4, applied: 2, duplicates: 2, inFlight: 0 });
});

test("an outage stops fetching and uses no deliveries", async () => {
  const r = rig();
  const { consumer } = r.start({ maxAttempts: 1 });
  await elapse(1);
  const outage = r.server.storeOutage();
  for (const id of "abcde") {
    r.broker.send([id]);
    await elapse(20);
  }
  r.expectBroker(1, 0, 0);
  expect(consumer.stats().paused).toBe(1);
  outage.end();
  await elapse(60);
  r.expectBroker(5, 5, 0);
});

test.each([
  ["FAIL_CLOSED", 0],
  ["FAIL_OPEN", 1],
] as const)("a %s client that starts in an outage fetches %i", async (failurePolicy, fetched) => {
  const r = rig();
  const outage = r.server.unavailable(0, "policy", "claim");
  r.broker.send(["a"]);
  r.start({ handler: withService(r.server.client({ failurePolicy }), () => undefined) });
  await elapse(60);
  r.expectBroker(fetched, fetched, 0);
  outage.end();
  await elapse(120);
  r.expectBroker(1, 1, 0);
});

test.each(["completes", "rejects"])("an outage after a handler that %s does not run it again", async (how) => {
  const outages: { end(): void }[] = [];
  const r = rig(() => {
    outages.push(r.server.storeOutage());
    if (how === "rejects") throw reject();
  });
  r.broker.send(["a"]);
  r.start({ maxAttempts: 1 });
  await elapse(120);
  r.expectBroker(1, 0, 0);
  outages[0]!.end();
  await elapse(60);
  expect(outages).toHaveLength(1);
  r.expectBroker(1, 1, 0);
});

test("a lost lease is no handler failure", async () => {
  let runs = 0;
  const r = rig(async (_, signal) => {
    if (runs++ > 0) return;
    const outage = r.server.storeOutage();
    await sleep(3_600_000, signal);
    outage.end();
    throw new Error("interrupted");
  });
  r.broker.send(["a"]);
  r.start({ maxAttempts: 1 });
  await elapse(120);
  expect(r.effects).toEqual(["a"]);
  r.expectBroker(1, 1, 0);
});

test("an event in progress waits in place and keeps its key's order", async () => {
  const r = rig();
  await r.claimElsewhere("a1");
  r.broker.send(["a1", "a2", "a3"], { key: "a" });
  r.broker.send(["b1"], { key: "b" });
  r.start();
  await elapse(40);
  expect(r.effects).toEqual(["b1", "a1", "a2", "a3"]);
  r.expectBroker(4, 4, 0);
});

test("concurrency bounds handlers of the source and the parking destination together", async () => {
  const r = rig(() => sleep(10_000));
  r.broker.send(["a", "b", "c", "d", "e"]);
  r.broker.queues.parking.push(r.broker.queues.source.pop()!);
  r.start({ concurrency: 3 });
  await elapse(1);
  r.expectBroker(4, 0, 0);
  await elapse(10);
  expect(r.effects).toHaveLength(3);
});

test.each([
  ["retryable", retryable, 3],
  ["plain", (error: Error) => error, 3],
  ["permanent", permanent, 1],
])("a %s handler error ends in a dead letter", async (_, mark, want) => {
  let runs = 0;
  const r = rig(() => {
    runs++;
    throw mark(new Error("handler\nfailed"));
  });
  r.broker.send(["a"]);
  r.start({ maxAttempts: 3 });
  await elapse(0.4);
  expect(runs).toBe(1);
  await elapse(120);
  expect(runs).toBe(want);
  r.expectBroker(1, 1, 0, "HANDLER_FAILED");
  expect(r.broker.queues.deadLetter[0]!.headers["warifu-error"]).toContain("handler failed");
});

test("an in-doubt event is parked, and resumes once it is resolved", async () => {
  const topics = new Set<string>();
  const r = rig(({ topic }) => topics.add(topic));
  r.server.consumer("orders", { hold: true });
  await r.claimElsewhere("done");
  await r.claimElsewhere("retry");
  await elapse(60);
  r.broker.send(["done", "retry", "other"]);
  const { consumer } = r.start({ concurrency: 1 });
  await elapse(150);
  expect(r.effects).toEqual(["other"]);
  expect(r.broker.counts.delivered).toBeLessThanOrEqual(3 + 2 * 3);
  r.server.resolveDone("orders", "done");
  r.server.resolveRetry("orders", "retry");
  await elapse(60);
  expect([r.effects, [...topics], consumer.stats().parked]).toEqual([["other", "retry"], ["orders"], 2]);
  r.expectBroker(r.broker.counts.delivered, r.broker.counts.delivered, 0);
});

test("bad messages are dead-lettered with the reason", async () => {
  const r = rig();
  const offsets: Record<string, number> = { old: -100 * 3_600_000, future: 3_600_000, "bad time": NaN };
  r.broker.send(["", "\ud800", "x".repeat(513), "bad time", "a", "old", "future"]);
  r.start({ time: ({ id }) => new Date(Date.now() + (offsets[id] ?? 0)) });
  await elapse(1);
  r.broker.send(["a"], { body: Uint8Array.of(1) });
  await elapse(1);
  r.expectBroker(8, 8, 0, "INVALID", "INVALID", "MISMATCH", "NO_ID", "NO_ID", "NO_ID", "TOO_OLD");
});

test("the original stays until its copy is confirmed", async () => {
  const r = rig();
  r.broker.failing.forward = true;
  r.broker.send([""]);
  r.start();
  await elapse(60);
  r.expectBroker(1, 0, 0);
  r.broker.failing.forward = false;
  await elapse(60);
  r.expectBroker(1, 1, 0, "NO_ID");
});

test.each([
  ["all at start", noIds(50), {}, [16, 0, 16], 0],
  ["all from some point", ["a", ...noIds(500)], { concurrency: 1 }, [101, 100, 1], 99],
  ["no limit", noIds(200), { maxMissingIds: Infinity }, [200, 200, 0], 200],
] as const)("missing IDs: %s", async (_, ids, options, [delivered, acked, released], dead) => {
  const r = rig();
  r.broker.send([...ids]);
  const { stop } = r.start(options);
  await elapse(60);
  expect((await stop()) instanceof ConfigError).toBe(released > 0);
  r.expectBroker(delivered, acked, released, ...noIds(dead).map(() => "NO_ID"));
});

test("tombstones without an ID do not stop the consumer, or count against the next bad message", async () => {
  const r = rig();
  r.broker.send(noIds(150), { tombstone: true });
  r.broker.send(["", "a"]);
  const { stop } = r.start({ concurrency: 1 });
  await elapse(60);
  expect(await stop()).toBeUndefined();
  r.expectBroker(152, 152, 0, ...noIds(151).map(() => "NO_ID"));
});

test("a policy that rejects every claim stops the consumer and loses nothing", async () => {
  const r = rig();
  r.server.consumer("orders", { eventTimeRequired: true });
  r.broker.send(["a"]);
  const { stop } = r.start();
  await elapse(1);
  expect(await stop()).toBeInstanceOf(ConfigError);
  r.expectBroker(1, 0, 1);
});

test("shutdown finishes running handlers and releases the rest", async () => {
  const r = rig(async ({ id }, signal) => {
    await sleep(id === "stuck" ? 3_600_000 : 10_000, signal);
    signal.throwIfAborted();
  });
  await r.claimElsewhere("waiting");
  r.broker.send(["waiting", "queued"], { key: "k" });
  r.broker.send(["running", "stuck"]);
  const { stop } = r.start({ maxAttempts: 1 });
  await elapse(1);
  expect(await stop()).toBeUndefined();
  expect(r.effects).toEqual(["running"]);
  r.expectBroker(4, 1, 3);
});

test("settlement waits for a running keep-alive", async () => {
  const r = rig(() => sleep(1200));
  r.broker.keepAliveMs = 1000; // the first runs from 1 s to 2 s
  r.broker.send(["a"]);
  r.start();
  await elapse(1.8);
  expect(r.effects).toEqual(["a"]);
  r.expectBroker(1, 0, 0);
  await elapse(1);
  r.expectBroker(1, 1, 0);
});

test("a wrong clock delays a parked message by one round at most", async () => {
  const r = rig();
  r.broker.send(["a"], { headers: { "warifu-retry-at": String(Date.now() + 86_400_000) } });
  r.broker.queues.parking.push(r.broker.queues.source.pop()!);
  r.start();
  await elapse(59);
  expect(r.effects).toEqual([]);
  await elapse(2);
  expect(r.effects).toEqual(["a"]);
});

test("revocation stops queued work", async () => {
  const r = rig(() => sleep(10_000));
  r.broker.send(["running", "queued"], { key: "k" });
  r.start();
  await elapse(1);
  r.broker.revoke.abort();
  await elapse(60);
  expect(r.effects).toEqual(["running"]);
  r.expectBroker(2, 0, 0);
});

test("a reconnect keeps held messages", async () => {
  const r = rig(() => sleep(20_000));
  r.broker.send(["a"]);
  const { consumer } = r.start();
  await elapse(1);
  r.broker.failing.fetch = true;
  r.broker.send(["b"]);
  await elapse(10);
  r.broker.failing.fetch = false;
  await elapse(60);
  r.expectBroker(2, 2, 0);
  expect(consumer.stats().reconnects).toBeGreaterThan(0);
});

test("continueTrace gives the handler the producer's trace", async () => {
  const parent = { traceId: "4bf92f3577b34da6a3ce929d0e0e4736", spanId: "00f067aa0ba902b7", traceFlags: 1 };
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  propagation.setGlobalPropagator({
    fields: () => [],
    inject: () => undefined,
    extract: (active, carrier, getter) => (getter.get(carrier, "traceparent") ? trace.setSpanContext(active, parent) : active),
  });
  onTestFinished(() => {
    context.disable();
    propagation.disable();
  });
  let seen: unknown;
  const r = rig(() => (seen = trace.getSpanContext(context.active())));
  r.broker.send(["a"], { headers: { Traceparent: "present" } });
  r.start({ around: continueTrace });
  await elapse(1);
  expect(seen).toEqual(parent);
});

test.each([
  { name: "a b" },
  { concurrency: 0 },
  { parkDelayMs: 3_600_000 },
  { maxAttempts: NaN },
  { handlerTimeoutMs: 0 },
  { maxPauseMs: -1 },
])("%o is invalid", (options) => {
  expect(() => createConsumer({ ...rig().options, ...options })).toThrow(ConfigError);
});

test("warnings about copies are logged and returned", async () => {
  const r = rig();
  r.broker.settings = { warnings: [], copyWarnings: [{ code: "FEWER_REPLICAS", message: "add replicas" }] };
  const warnings = r.start().consumer.checkCopies();
  await elapse(1);
  expect([await warnings, r.logged("FEWER_REPLICAS")]).toEqual([r.broker.settings.copyWarnings, 1]);
});

test("ID sources", () => {
  const message = (body: string): Message => {
    return { topic: "", id: "", key: "", headers: { "event-id": "h" }, body: new TextEncoder().encode(body), raw: null };
  };
  const id = jsonField("/o/id");
  expect(id(message('{"o":{"id":"a"}}'))).toBe("a");
  expect(id(message('{"o":{"id":12345678901234567890}}'))).toBe("12345678901234567890");
  for (const body of ['{"o":{"id":1.0}}', '{"o":{"id":null}}', '{"o":{"id":"a","id":"b"}}', '{"o":{}}', "not JSON"]) {
    expect(() => id(message(body)), body).toThrow();
  }
  expect(() => jsonField("id")).toThrow(ConfigError);
  expect(header("Event-ID")(message(""))).toBe("h");
  expect(() => header("constructor")(message(""))).toThrow();
});
