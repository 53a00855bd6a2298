/** A handler whose synchronous work outlasts its 30 s lease. No timer runs meanwhile, so its signal must check the clock. */

import express from "express";
import { Hono } from "hono";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { sqsHandler } from "../../src/brokers/sqs-lambda.js";
import { messageId, withService } from "../../src/consumer.js";
import { idempotent as expressIdempotent } from "../../src/express.js";
import { idempotent, signalOf } from "../../src/fetch.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";
import type { Client, ProtectedGrant } from "../../src/index.js";
import { createMemoryServer } from "../../src/testing.js";
import { createReceiver, headerKey } from "../../src/webhook.js";
import { advanceSeconds, setupConsumer } from "../consumer/setup.js";
import { middlewareOptions, post } from "../http/apps.js";
import { startHttp } from "../listen.js";

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

/** Moves the clock as synchronous work does, without running a timer. */
function block(ms: number): void {
  const now = performance.now() + ms;
  const [started, real] = [Date.now(), Date.now];
  vi.spyOn(performance, "now").mockImplementation(() => now + real() - started);
}

const event = { consumer: "orders", id: "e" };
const request = () => new Request("http://shop/", { method: "POST", headers: { "Idempotency-Key": "k1" } });
type Work = (signal: AbortSignal) => Response;

const entryPoints: Record<string, (backend: Client, work: Work) => unknown> = {
  do: (client, work) => client.do(event, (_, signal) => void work(signal)),
  "a nested do": (client, work) =>
    client.do(event, async (_, signal) => {
      await client.do({ ...event, id: "inner" }, (_, inner) => void work(inner), { signal, leaseMs: 120_000 });
    }),
  hold: async (client, work) => {
    await using lease = client.hold(((await client.claim(event)) as { grant: ProtectedGrant }).grant);
    work(lease.signal);
  },
  fetch: (backend, work) => idempotent(middlewareOptions<Request>({ backend }), ({ signal }) => work(signal))(request()),
  hono: (backend, work) => new Hono().use(
    honoIdempotent(middlewareOptions({ backend })),
  ).post("/", (c) => work(c.req.raw.signal)).fetch(request()),
  express: async (backend, work) => {
    await using server = await startHttp(express().use(expressIdempotent(middlewareOptions({ backend })), (req, res) => {
      res.status(work(signalOf(req)!).status).end();
    }));
    await post(server.url);
  },
  webhook: (backend, work) =>
    createReceiver({ backend, consumer: "orders", sender: () => "shop", id: headerKey("Idempotency-Key"), handle: (_, signal) => void work(signal) })
      .fetch(request()),
};

test.each(Object.entries(entryPoints))("the signal of %s reports a lost lease without waiting for a timer", async (_, run) => {
  await using client = createMemoryServer().client();
  const seen: unknown[] = [];
  await run(client, (signal) => {
    block(10_000);
    seen.push(signal.aborted);
    block(25_000);
    seen.push(signal.aborted, signal.reason);
    return new Response();
  });
  // The signal is live after 10 s, and aborted after 35 s.
  expect(seen).toMatchObject([false, true, { kind: "LEASE_LOST", reason: "BLOCKED" }]);
});

test("throwIfAborted and fetch stop a handler that really blocks", async () => {
  await using client = createMemoryServer().client();
  const effect = vi.fn();
  await using server = await startHttp(effect);
  const checks: ((signal: AbortSignal) => unknown)[] = [(s) => s.throwIfAborted(), (signal) => fetch(server.url, { signal })];
  for (const check of checks) {
    const { grant } = (await client.claim({ ...event, id: crypto.randomUUID() })) as { grant: ProtectedGrant };
    // The lease is shortened to 200 ms, and the thread then blocks for that long.
    await using lease = client.hold({ ...grant, leaseUntilMs: grant.leaseUntilMs - 29_800 });
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
    await expect(new Promise((resolve) => resolve(check(lease.signal)))).rejects.toMatchObject({ kind: "LEASE_LOST" });
  }
  expect(effect).not.toHaveBeenCalled();
});

test.each([{}, { handlerTimeoutMs: 600_000 }])(
  "the consumer loop stops the handler, and counts a failure (%j)",
  async (overrides) => {
    vi.useFakeTimers();
    const env = setupConsumer((_, signal) => {
      vi.setSystemTime(Date.now() + 35_000); // the lease's clock follows a jump of the wall clock
      signal.throwIfAborted();
    });
    env.broker.expires = false;
    env.broker.send(["a"]);
    env.start({ maxAttempts: 1, ...overrides });
    await advanceSeconds(5);
    env.expectEffects([]);
    env.expectDeadLetters(["HANDLER_FAILED"]);
  },
);

test("a batch stops the handler at the invocation's deadline, before the lease ends", async () => {
  const client = createMemoryServer().client();
  onTestFinished(() => client.close());
  const effect = vi.fn();
  const handler = withService(client, (_message, _grant, signal) => {
    block(26_000);
    signal.throwIfAborted();
    effect();
  });
  const lambda = sqsHandler({ name: "orders", id: messageId(), handler, logger: { warn: vi.fn() }, reportBatchItemFailures: true });
  const Records = [{ messageId: "m", body: "", attributes: {}, messageAttributes: {}, eventSourceARN: "arn:aws:sqs:eu-west-1:1:orders" }];
  expect((await lambda({ Records }, { getRemainingTimeInMillis: () => 30_000 })).batchItemFailures).toHaveLength(1);
  expect(effect).not.toHaveBeenCalled();
});
