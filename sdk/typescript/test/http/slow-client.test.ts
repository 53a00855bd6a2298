import { randomBytes } from "node:crypto";
import type { RequestListener } from "node:http";
import { Readable } from "node:stream";
import { finished, pipeline } from "node:stream/promises";
import { promisify } from "node:util";
import { getRequestListener } from "@hono/node-server";
import compression from "compression";
import express from "express";
import fastify from "fastify";
import { Hono } from "hono";
import { afterEach, expect, it, vi } from "vitest";
import { idempotency } from "../../src/fastify.js";
import { idempotent } from "../../src/fetch.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";
import { waitUntil } from "../time.js";
import { expressApp, startRequest, closeAll, middlewareOptions, post, serve } from "./apps.js";
import { MemoryBackend } from "./memory.js";

afterEach(async () => {
  vi.useRealTimers();
  await closeAll();
});

const part = randomBytes(64 << 10);
const parts = Array.from({ length: 320 }, () => part); // 20 MiB

function webStream(count: number): ReadableStream<Uint8Array> {
  let left = count;
  return new ReadableStream({
    pull: (out) => {
      if (left-- > 0) out.enqueue(part);
      else out.close();
    },
  });
}

// Express 4 ignores a handler's promise, so a rejection would be unhandled.
const piped: express.RequestHandler = (_req, res, next) => pipeline(Readable.from(parts), res.type("text")).catch(next);

it.each<[string, (o: { backend: MemoryBackend; slowClientTimeoutMs: number }) => RequestListener | Promise<RequestListener>]>([
  ["Express", (o) => expressApp(o, piped)],
  ["Express behind compression", (o) => express().use((req, _res, next) => {
    req.headers["accept-encoding"] = "gzip";
    next();
  }, compression({ level: 1 }), expressApp(o, piped))],
  ["Express with write callbacks", (o) => expressApp(o, async (_req, res) => {
    const write = promisify((done: (error?: Error | null) => void) => { res.write(part.subarray(0, 8192), done); });
    for (let i = 0; i < 8 * parts.length; i++) await write();
    res.end();
  })],
  ["Fastify", async (o) => {
    const server = fastify();
    server.addContentTypeParser("*", (_req, _body, done) => { done(null); });
    await server.register(idempotency, middlewareOptions(o));
    await server.post("/orders", (_req, reply) => reply.send(Readable.from(parts))).ready();
    return (req, res) => { server.routing(req, res); };
  }],
  ["Hono", (o) => {
    const hono = new Hono().use(honoIdempotent(middlewareOptions(o))).post(
      "/orders", () => new Response(webStream(parts.length)),
    );
    const listener = getRequestListener(hono.fetch);
    return (req, res) => void listener(req, res);
  }],
])("%s stores a response that the client stops reading", async (_, build) => {
  const backend = new MemoryBackend();
  const url = await serve(await build({ backend, slowClientTimeoutMs: 1000 }));
  const stalled = await startRequest(url).response;
  const receivedAll = finished(stalled).then(() => true, () => false);
  // The run must end although the client reads nothing. A retry gets the replay, and the stalled response is cut off.
  await waitUntil(() => backend.running.size === 0);
  expect((await post(url)).headers.get("idempotent-replayed")).toBe("true");
  stalled.resume();
  expect(await receivedAll).toBe(false);
}); // prettier-ignore

it.each([[3, true], [14, false], [30, false]])(
  "a client that reads every %i s gets the whole response: %s",
  async (seconds, receivedAll) => {
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
    const backend = new MemoryBackend();
    const handler = idempotent(middlewareOptions({ backend }), () => new Response(webStream(32)));
    const response = await handler(new Request("http://service/", { method: "POST", headers: { "Idempotency-Key": "k1" } }));
    const write = async (): Promise<void> => { await vi.advanceTimersByTimeAsync(seconds * 1000); };
    const read = response.body?.pipeTo(new WritableStream({ write }));
    expect([await read?.then(() => true, () => false), backend.records.size]).toStrictEqual([receivedAll, 1]);
  },
); // prettier-ignore
