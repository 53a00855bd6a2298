import { createHmac } from "node:crypto";
import express from "express";
import { expect, onTestFinished, test, vi } from "vitest";
import { idempotent as forExpress } from "../../src/express.js";
import { idempotent } from "../../src/fetch.js";
import type { Client } from "../../src/index.js";
import { flushReports, observe, observeStats } from "../../src/observe.js";
import { createMemoryServer } from "../../src/testing.js";
import { createReceiver, githubWebhook } from "../../src/webhook.js";
import { startHttp } from "../listen.js";

// In observe mode every handler runs, and the client only reports what it would have decided.
const consumer = "orders";
const keyed = { "Idempotency-Key": "k", Account: "acme" };

function setup() {
  const server = createMemoryServer();
  const [client, enforcing] = [server.client({ observe, logger: { debug: vi.fn(), warn: vi.fn() } }), server.client()];
  onTestFinished(() => client.close().then(() => enforcing.close()));
  const stats = async () => flushReports(client, 60_000).then(() => observeStats(client));
  return { client, enforcing, stats };
}

/** The body has no declared length. */
function post(url: string, headers: Record<string, string>, ...chunks: string[]): Request {
  const body = new ReadableStream<Uint8Array>({
    pull: (out) => (chunks.length > 0 ? out.enqueue(new TextEncoder().encode(chunks.shift())) : out.close()),
  });
  const init = { method: "POST", headers, body, duplex: "half" as const };
  return new Request(url, init);
}

const echo = async (request: Request) => new Response(await request.text(), { status: 201 });
const principal = (request: Request) => request.headers.get("Account") ?? "";

test("responses recorded in observe mode replay once the client enforces", async () => {
  const { client, enforcing, stats } = setup();
  const send = async (backend: Client, body: string) => {
    const request = post("http://service/orders", { ...keyed, "Content-Type": "application/x-www-form-urlencoded" }, body);
    return (await idempotent({ backend, consumer, principal }, echo)(request)).text();
  };
  // The second body is the same form in another order, so it is a duplicate. The third is a mismatch.
  for (const body of ["a=1&b=2", "b=2&a=1", "a=3"]) {
    expect(await send(client, body)).toBe(body);
    await stats();
  }
  expect(await stats()).toMatchObject({ recorded: 1, duplicates: 1, mismatches: 1 });
  expect(await send(enforcing, "b=2&a=1")).toBe("a=1&b=2");
});

test("requests that enforcement would reject still reach the handler, and count as unusable", async () => {
  const { client, stats } = setup();
  const fingerprint = { scheme: "s", content: () => Promise.reject(new Error("no content")) };
  const handler = idempotent({ backend: client, consumer, principal, fingerprint, requestBytesMax: 10, previous: { trailingSlash: "append" } }, echo);
  // Each case holds the headers and the chunks of the body, whose text names the defect.
  const cases: [Record<string, string>, ...string[]][] = [
    [{ Account: "acme" }, "no key"],
    [{ ...keyed, "Idempotency-Key": "k".repeat(2000) }, "bad key"],
    [{ "Idempotency-Key": "k" }, "no caller"],
    [{ ...keyed, "Content-Type": "application/grpc" }, "gRPC"],
    [keyed, "a body that", " is far", " too large"],
    [keyed, "no digest"],
  ];
  for (const [headers, ...chunks] of cases) {
    expect(await (await handler(post("http://service/orders", headers, ...chunks))).text()).toBe(chunks.join(""));
  }
  // The last request is also recorded, under its ID alone, because only its fingerprint failed.
  expect(await stats()).toMatchObject({ recorded: 1, unusable: 6 });
});

test("a response that principal throws is still sent", async () => {
  const signIn = () => Promise.reject(Object.assign(new Error(), { digest: "NEXT_REDIRECT;replace;/login;307;" }));
  const handler = idempotent({ backend: setup().client, consumer, principal: signIn }, echo);
  expect((await handler(post("http://service/orders", keyed, "x"))).status).toBe(307);
});

test("Express gets the whole of an oversized body", async () => {
  const { client, stats } = setup();
  const app = express().use(forExpress({ backend: client, consumer, principal: () => "acme", requestBytesMax: 10 }));
  app.post("/", express.text({ type: () => true, limit: "1mb" }), (request, response) => void response.send(request.body));
  await using service = await startHttp(app);
  const chunks = ["a", "b", "c"].map((letter) => letter.repeat(100_000));
  expect(await (await fetch(post(service.url, keyed, ...chunks))).text()).toBe(chunks.join(""));
  expect(await stats()).toMatchObject({ unusable: 1 });
});

test("webhooks are still authenticated", async () => {
  const [{ client, enforcing, stats }, handle] = [setup(), vi.fn()];
  // Returns the status, and the total number of handler runs so far.
  const deliver = async (backend: Client, hook: string, id = "d-1", secret = "shared") => {
    const signature = `sha256=${createHmac("sha256", secret).update("x").digest("hex")}`;
    const headers = { "X-GitHub-Delivery": id, "X-GitHub-Hook-ID": hook, "X-Hub-Signature-256": signature };
    const receiver = createReceiver({ backend, consumer, ...githubWebhook("shared"), handle, logger: { debug: vi.fn(), warn: vi.fn() } });
    return [(await receiver.fetch(post("http://service/hooks", headers, "x"))).status, handle.mock.calls.length];
  };
  // Observing runs a new delivery, its duplicate, the same ID from another hook, and one without an ID, but not a forged one.
  expect(await deliver(client, "1")).toEqual([200, 1]);
  expect(await deliver(client, "1")).toEqual([200, 2]);
  expect(await deliver(client, "2")).toEqual([200, 3]);
  expect(await deliver(client, "1", "")).toEqual([200, 4]);
  expect(await deliver(client, "1", "d-1", "forged")).toEqual([403, 4]);
  expect(await stats()).toMatchObject({ recorded: 2, duplicates: 1, unusable: 1 });
  // Both hooks' deliveries were recorded, so enforcement runs neither again.
  expect([await deliver(enforcing, "1"), await deliver(enforcing, "2")]).toEqual([[200, 4], [200, 4]]);
});
