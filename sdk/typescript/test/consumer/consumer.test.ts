import { context, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { ConfigError, createConsumer, header, jsonField, type Message, permanent, withService } from "../../src/consumer.js";
import { reject, retryable } from "../../src/index.js";
import { continueTrace } from "../../src/otel.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());
const noIds = (n: number) => Array.from({ length: n }, () => "");

test("duplicates run once", async () => {
  const env = setupConsumer();
  env.broker.send(["a", "a", "b", "a"]);
  const { consumer } = env.start();
  await advanceSeconds(1);
  expect(env.effects.sort()).toEqual(["a", "b"]);
  env.expectDeliveredAckedReleased(4, 4, 0);
  expect(consumer.stats()).toMatchObject({ received: 4, applied: 2, duplicates: 2, inFlight: 0 });
});

test("an outage stops fetching and uses no deliveries", async () => {
  const env = setupConsumer();
  const { consumer } = env.start({ maxAttempts: 1 });
  await advanceSeconds(1);
  const outage = env.server.storeOutage();
  for (const id of "abcde") {
    env.broker.send([id]);
    await advanceSeconds(20);
  }
  env.expectDeliveredAckedReleased(1, 0, 0);
  expect(consumer.stats().paused).toBe(1);
  outage.end();
  await advanceSeconds(60);
  env.expectDeliveredAckedReleased(5, 5, 0);
});

test.each([
  ["FAIL_CLOSED", 0],
  ["FAIL_OPEN", 1],
] as const)("a %s client that starts in an outage fetches %i", async (failurePolicy, fetched) => {
  const env = setupConsumer();
  const outage = env.server.unavailable(0, "policy", "claim");
  env.broker.send(["a"]);
  env.start({ handler: withService(env.server.client({ failurePolicy }), () => undefined) });
  await advanceSeconds(60);
  env.expectDeliveredAckedReleased(fetched, fetched, 0);
  outage.end();
  await advanceSeconds(120);
  env.expectDeliveredAckedReleased(1, 1, 0);
});

test.each(["completes", "rejects"])("an outage after a handler that %s does not run it again", async (how) => {
  const outages: { end(): void }[] = [];
  const env = setupConsumer(() => {
    outages.push(env.server.storeOutage());
    if (how === "rejects") throw reject();
  });
  env.broker.send(["a"]);
  env.start({ maxAttempts: 1 });
  await advanceSeconds(120);
  env.expectDeliveredAckedReleased(1, 0, 0);
  outages[0]!.end();
  await advanceSeconds(60);
  expect(outages).toHaveLength(1);
  env.expectDeliveredAckedReleased(1, 1, 0);
});

test("a lost lease does not count as a handler failure", async () => {
  let runs = 0;
  const env = setupConsumer(async (_, signal) => {
    if (runs++ > 0) return;
    const outage = env.server.storeOutage();
    await sleep(3_600_000, signal);
    outage.end();
    throw new Error("interrupted");
  });
  env.broker.send(["a"]);
  env.start({ maxAttempts: 1 });
  await advanceSeconds(120);
  expect(env.effects).toEqual(["a"]);
  env.expectDeliveredAckedReleased(1, 1, 0);
});

test("an event in progress waits in place and keeps its key's order", async () => {
  const env = setupConsumer();
  await env.claimElsewhere("a1");
  env.broker.send(["a1", "a2", "a3"], { key: "a" });
  env.broker.send(["b1"], { key: "b" });
  env.start();
  await advanceSeconds(40);
  expect(env.effects).toEqual(["b1", "a1", "a2", "a3"]);
  env.expectDeliveredAckedReleased(4, 4, 0);
});

test("concurrency bounds handlers of the source and the parking destination together", async () => {
  const env = setupConsumer(() => sleep(10_000));
  env.broker.send(["a", "b", "c", "d", "e"]);
  env.broker.queues.parking.push(env.broker.queues.source.pop()!);
  env.start({ concurrency: 3 });
  await advanceSeconds(1);
  // The source delivers 3 messages, and the parking destination (the retry queue) 1. Only 3 handlers run at once.
  env.expectDeliveredAckedReleased(4, 0, 0);
  await advanceSeconds(10);
  expect(env.effects).toHaveLength(3);
});

// Columns: name, the function that marks the error, and the number of runs.
test.each([
  ["retryable", retryable, 3],
  ["plain", (error: Error) => error, 3],
  ["permanent", permanent, 1],
])("a %s handler error ends in a dead letter", async (_, mark, want) => {
  let runs = 0;
  const env = setupConsumer(() => {
    runs++;
    throw mark(new Error("handler\nfailed"));
  });
  env.broker.send(["a"]);
  env.start({ maxAttempts: 3 });
  await advanceSeconds(0.4);
  expect(runs).toBe(1);
  await advanceSeconds(120);
  expect(runs).toBe(want);
  env.expectDeliveredAckedReleased(1, 1, 0, "HANDLER_FAILED");
  expect(env.broker.queues.deadLetter[0]!.headers["warifu-error"]).toContain("handler failed");
});

test("an in-doubt event is parked, and resumes once it is resolved", async () => {
  const topics = new Set<string>();
  const env = setupConsumer(({ topic }) => topics.add(topic));
  // Under HOLD, an expired lease puts an event in doubt until an operator resolves it.
  env.server.consumer("orders", { hold: true });
  await env.claimElsewhere("done");
  await env.claimElsewhere("retry");
  await advanceSeconds(60);
  env.broker.send(["done", "retry", "other"]);
  const { consumer } = env.start({ concurrency: 1 });
  await advanceSeconds(150);
  expect(env.effects).toEqual(["other"]);
  // There are 3 originals. Each of the 2 parked copies is redelivered once a minute, so at most 3 times in 150 s.
  expect(env.broker.counts.delivered).toBeLessThanOrEqual(3 + 2 * 3);
  env.server.resolveDone("orders", "done");
  env.server.resolveRetry("orders", "retry");
  await advanceSeconds(60);
  expect([env.effects, [...topics], consumer.stats().parked]).toEqual([["other", "retry"], ["orders"], 2]);
  env.expectDeliveredAckedReleased(env.broker.counts.delivered, env.broker.counts.delivered, 0);
});

test("bad messages are dead-lettered with the reason", async () => {
  const env = setupConsumer();
  const offsets: Record<string, number> = { old: -100 * 3_600_000, future: 3_600_000, "bad time": NaN };
  // The first three IDs are unusable (NO_ID). "bad time" and "future" are INVALID, and "old" is TOO_OLD.
  env.broker.send(["", "\ud800", "x".repeat(513), "bad time", "a", "old", "future"]);
  env.start({ time: ({ id }) => new Date(Date.now() + (offsets[id] ?? 0)) });
  await advanceSeconds(1);
  // The same ID with another body is a MISMATCH.
  env.broker.send(["a"], { body: Uint8Array.of(1) });
  await advanceSeconds(1);
  env.expectDeliveredAckedReleased(8, 8, 0, "INVALID", "INVALID", "MISMATCH", "NO_ID", "NO_ID", "NO_ID", "TOO_OLD");
});

test("the original stays until its copy is confirmed", async () => {
  const env = setupConsumer();
  env.broker.failing.forward = true;
  env.broker.send([""]);
  env.start();
  await advanceSeconds(60);
  env.expectDeliveredAckedReleased(1, 0, 0);
  env.broker.failing.forward = false;
  await advanceSeconds(60);
  env.expectDeliveredAckedReleased(1, 1, 0, "NO_ID");
});

// The loop stops if its first 3 messages have no ID, or later 100 in a row. It releases the messages that it holds.
// Columns: name, message IDs, options, the delivered, acked and released counts, and the number of dead letters.
test.each([
  ["all at start", noIds(50), {}, [16, 0, 16], 0],
  ["all from some point", ["a", ...noIds(500)], { concurrency: 1 }, [101, 100, 1], 99],
  ["no limit", noIds(200), { maxMissingIds: Infinity }, [200, 200, 0], 200],
] as const)(
  "too many messages without an ID stop the consumer: %s",
  async (_, ids, options, [delivered, acked, released], dead) => {
    const env = setupConsumer();
    env.broker.send([...ids]);
    const { stop } = env.start(options);
    await advanceSeconds(60);
    expect((await stop()) instanceof ConfigError).toBe(released > 0);
    env.expectDeliveredAckedReleased(delivered, acked, released, ...noIds(dead).map(() => "NO_ID"));
  },
);

test("tombstones without an ID do not stop the consumer, or count against the next bad message", async () => {
  const env = setupConsumer();
  env.broker.send(noIds(150), { tombstone: true });
  env.broker.send(["", "a"]);
  const { stop } = env.start({ concurrency: 1 });
  await advanceSeconds(60);
  expect(await stop()).toBeUndefined();
  env.expectDeliveredAckedReleased(152, 152, 0, ...noIds(151).map(() => "NO_ID"));
});

test("a policy that rejects every claim stops the consumer and loses nothing", async () => {
  const env = setupConsumer();
  env.server.consumer("orders", { eventTimeRequired: true });
  env.broker.send(["a"]);
  const { stop } = env.start();
  await advanceSeconds(1);
  expect(await stop()).toBeInstanceOf(ConfigError);
  env.expectDeliveredAckedReleased(1, 0, 1);
});

test("shutdown finishes running handlers and releases the rest", async () => {
  const env = setupConsumer(async ({ id }, signal) => {
    await sleep(id === "stuck" ? 3_600_000 : 10_000, signal);
    signal.throwIfAborted();
  });
  await env.claimElsewhere("waiting");
  env.broker.send(["waiting", "queued"], { key: "k" });
  env.broker.send(["running", "stuck"]);
  const { stop } = env.start({ maxAttempts: 1 });
  await advanceSeconds(1);
  expect(await stop()).toBeUndefined();
  expect(env.effects).toEqual(["running"]);
  env.expectDeliveredAckedReleased(4, 1, 3);
});

test("an acknowledgement waits for a running keep-alive", async () => {
  const env = setupConsumer(() => sleep(1200));
  env.broker.keepAliveMs = 1000; // the first runs from 1 s to 2 s
  env.broker.send(["a"]);
  env.start();
  await advanceSeconds(1.8);
  expect(env.effects).toEqual(["a"]);
  env.expectDeliveredAckedReleased(1, 0, 0);
  await advanceSeconds(1);
  env.expectDeliveredAckedReleased(1, 1, 0);
});

test("a retry time far in the future delays a parked message by at most a minute", async () => {
  const env = setupConsumer();
  env.broker.send(["a"], { headers: { "warifu-retry-at": String(Date.now() + 86_400_000) } });
  env.broker.queues.parking.push(env.broker.queues.source.pop()!);
  env.start();
  await advanceSeconds(59);
  expect(env.effects).toEqual([]);
  await advanceSeconds(2);
  expect(env.effects).toEqual(["a"]);
});

test("a message that the broker revokes does not start, and is neither acknowledged nor released", async () => {
  const env = setupConsumer(() => sleep(10_000));
  env.broker.send(["running", "queued"], { key: "k" });
  env.start();
  await advanceSeconds(1);
  env.broker.revoke.abort();
  await advanceSeconds(60);
  expect(env.effects).toEqual(["running"]);
  env.expectDeliveredAckedReleased(2, 0, 0);
});

test("a reconnect keeps held messages", async () => {
  const env = setupConsumer(() => sleep(20_000));
  env.broker.send(["a"]);
  const { consumer } = env.start();
  await advanceSeconds(1);
  env.broker.failing.fetch = true;
  env.broker.send(["b"]);
  await advanceSeconds(10);
  env.broker.failing.fetch = false;
  await advanceSeconds(60);
  env.expectDeliveredAckedReleased(2, 2, 0);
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
  const env = setupConsumer(() => (seen = trace.getSpanContext(context.active())));
  env.broker.send(["a"], { headers: { Traceparent: "present" } });
  env.start({ around: continueTrace });
  await advanceSeconds(1);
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
  expect(() => createConsumer({ ...setupConsumer().options, ...options })).toThrow(ConfigError);
});

test("warnings about copies are logged and returned", async () => {
  const env = setupConsumer();
  env.broker.settings = { warnings: [], copyWarnings: [{ code: "FEWER_REPLICAS", message: "add replicas" }] };
  const warnings = env.start().consumer.checkCopies();
  await advanceSeconds(1);
  expect([await warnings, env.logCount("FEWER_REPLICAS")]).toEqual([env.broker.settings.copyWarnings, 1]);
});

test("jsonField and header extract exact IDs, and throw on unusable ones", () => {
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
