/** Real frameworks, adapters and parsers, in set-ups that the shared cases cannot express. */

import { Readable } from "node:stream";
import { createGunzip, gzipSync } from "node:zlib";
import { configure as serverlessExpress } from "@codegenie/serverless-express";
import { Controller, type MiddlewareConsumer, Module, Post } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { type Client, createClient } from "@warifu/client";
import compression from "compression";
import express from "express";
import fastify from "fastify";
import { Hono } from "hono";
import { validator } from "hono/validator";
import multer from "multer";
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from "vitest";
import { createHandler } from "./lambda-app.js";
import { createApp } from "./nestjs-app.js";
import { idempotent } from "../../src/express.js";
import { idempotency } from "../../src/fastify.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";
import { doJSON } from "../../src/json.js";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { githubWebhook, shopifyWebhook, standardWebhook, stripeWebhook } from "../../src/webhook.js";
import { lambdaEvent, type LambdaResult } from "./api-gateway.js";
import { closeAll, post, serve } from "./apps.js";

let dev: DevServer;
let client: Client;
beforeAll(async () => {
  dev = await startDev();
  client = createClient({ url: dev.url, apiKey: dev.apiKey });
});
afterEach(async () => {
  vi.restoreAllMocks();
  await closeAll();
});
afterAll(async () => {
  await client.close();
  await dev.stop();
});

/** Each call has its own principal, so tests share no keys. */
function options() {
  const account = crypto.randomUUID();
  return { backend: client, consumer: "stacks", principal: () => account };
}

const json = { "content-type": "application/json" };
const keyed = { ...json, "idempotency-key": "k1" };

describe("NestJS", () => {
  it("the example replays a retry, and rejects another body with 422", async () => {
    const app = await (await createApp(client, options().principal)).init();
    const url = await serve(app.getHttpAdapter().getInstance() as express.Express);
    for (let i = 0; i < 2; i++) {
      expect(await post(url, { body: '{"n":1}', headers: json })).toMatchObject({ status: 201, text: '{"id":1,"order":{"n":1}}' });
    }
    expect((await post(url, { body: '{"n":2}', headers: json })).status).toBe(422);
  });

  it("without rawBody, the request fails and the logged error names the fix", async () => {
    const warn = vi.spyOn(console, "warn").mockImplementation(() => undefined);
    const create = vi.fn();
    @Controller("orders")
    class Orders {
      @Post()
      create(): void {
        create();
      }
    }
    @Module({ controllers: [Orders] })
    class AppModule {
      configure(consumer: MiddlewareConsumer): void {
        consumer.apply(idempotent(options())).forRoutes(Orders);
      }
    }
    const app = await (await NestFactory.create(AppModule, { logger: false })).init();
    const url = await serve(app.getHttpAdapter().getInstance() as express.Express);
    expect((await post(url, { body: "{}", headers: json })).status).toBe(500);
    expect(create).not.toHaveBeenCalled();
    expect(String((warn.mock.calls[0]?.[1] as { error: Error }).error)).toContain("rawBody: true");
  });
});

describe("Lambda", () => {
  const invoke = async (handler: unknown, body: string) =>
    (handler as (event: object, context: object) => Promise<LambdaResult>)(lambdaEvent("POST", "/orders", keyed, Buffer.from(body)), {});

  it.each(["the example", "serverless-express"])("%s replays a retry, and rejects another body with 422", async (name) => {
    let count = 0;
    const app = express().use(idempotent({ ...options(), optional: true }), express.json(), (req, res) => {
      res.status(201).json({ id: ++count, order: req.body as unknown });
    });
    const handler: unknown = name === "the example" ? createHandler(client, options().principal) : serverlessExpress({ app });
    for (let i = 0; i < 2; i++) {
      expect(await invoke(handler, '{"n":1}')).toMatchObject({ statusCode: 201, body: '{"id":1,"order":{"n":1}}' });
    }
    expect((await invoke(handler, '{"n":2}')).statusCode).toBe(422);
  });
});

it.each([
  ["text", (text: string) => text],
  ["a stream of unknown length", (text: string) => Readable.from([text.slice(0, 2), text.slice(2)], { objectMode: false })],
  ["a body that an earlier hook decompresses", (text: string) => gzipSync(text)],
])("Fastify's inject() is deduplicated with %s", async (name, payloadOf) => {
  const app = fastify();
  if (name.includes("hook")) {
    app.addHook("preParsing", (request, _reply, payload, done) => {
      done(null, Object.assign(payload.pipe(createGunzip()), { receivedEncodedLength: Number(request.headers["content-length"]) }));
    });
  }
  await app.register(idempotency, options());
  let count = 0;
  app.post("/orders", (request) => ({ id: ++count, order: request.body }));
  const inject = (text: string) => app.inject({ method: "POST", url: "/orders", headers: keyed, payload: payloadOf(text) });
  for (let i = 0; i < 2; i++) expect((await inject('{"n":1}')).json()).toStrictEqual({ id: 1, order: { n: 1 } });
  expect((await inject('{"n":2}')).statusCode).toBe(422);
});

it("Fastify's parser still sees the end of an empty injected body", async () => {
  const app = fastify();
  await app.register(idempotency, options());
  app.post("/orders", (request) => ({ order: request.body }));
  const headers = { ...keyed, "content-type": "text/plain", "transfer-encoding": "chunked" };
  expect((await app.inject({ method: "POST", url: "/orders", headers })).json()).toStrictEqual({ order: "" });
});

it("fetch's FormData is a retry for multer, unless the file differs", async () => {
  let count = 0;
  const url = await serve(express().use(idempotent(options()), multer().single("f"), (req, res) => {
    res.json([++count, req.file?.size]);
  }));
  const upload = (last: number) => {
    const body = new FormData();
    body.set("f", new Blob([new Uint8Array(200_000).fill(0x9c), Uint8Array.of(last)]), "a.bin");
    return fetch(url, { method: "POST", body, headers: { "idempotency-key": "k1" } });
  };
  for (let i = 0; i < 2; i++) expect(await (await upload(0xfe)).json()).toStrictEqual([1, 200_001]);
  expect((await upload(0xff)).status).toBe(422);
});

describe.each(["before", "after"])("compression %s the middleware", (position) => {
  it.each(["text/plain", "text/event-stream"])("%s is readable with any Accept-Encoding", async (type) => {
    const stack = [compression({ threshold: 0, filter: () => true }), idempotent(options())];
    let count = 0;
    const url = await serve(express().use(position === "before" ? stack : stack.reverse()).use((_req, res) => {
      res.type(type).write("run ");
      res.end(String(++count));
    }));
    for (const accepted of ["br, gzip", "identity", "br", "deflate", "gzip"]) {
      const got = await post(url, { headers: { "accept-encoding": accepted } });
      expect(got.text).toBe("run 1");
      expect(accepted).toContain(got.headers.get("content-encoding") ?? "");
    }
  });
});

it("a key is claimed once, even with another consumer's middleware in between", async () => {
  const outer = options();
  const stack = [outer, { ...outer, consumer: "other" }, outer].map((o) => idempotent(o));
  const url = await serve(express().use(stack).use((_req, res) => res.send("done")));
  expect((await post(url)).text).toBe("done");
});

it("Hono with the middleware on both sides of a validator runs once", async () => {
  const once = honoIdempotent(options());
  let count = 0;
  const app = new Hono().use(once).post("/orders", validator("json", (order: unknown) => order), once, (c) => c.json(++count));
  for (let i = 0; i < 2; i++) {
    expect(await (await app.request("/orders", { method: "POST", body: "{}", headers: keyed })).json()).toBe(1);
  }
});

it("status lists and webhook secrets are checked at set-up", () => {
  for (const lists of [{ finalStatuses: [200] }, { retryStatuses: [404.5] }, { finalStatuses: [404], retryStatuses: [404] }]) {
    expect(() => idempotent({ ...options(), ...lists })).toThrow(TypeError);
  }
  for (const preset of [stripeWebhook, githubWebhook, shopifyWebhook, standardWebhook]) {
    for (const secrets of [[], [""], ["c2VjcmV0", undefined]]) expect(() => preset(...(secrets as string[]))).toThrow(TypeError);
  }
  for (const secret of ["whsec_", "whpk_abc"]) expect(() => standardWebhook(secret)).toThrow(TypeError);
});

it("doJSON's codec gives a duplicate the first caller's type", async () => {
  const value = new Map([["paid", new Date(86_400_000)]]);
  const codec = {
    encode: (map: typeof value) => [...map],
    decode: (stored: unknown) => new Map((stored as [string, string][]).map(([name, at]) => [name, new Date(at)])),
  };
  const handler = vi.fn(() => value);
  const event = { consumer: "stacks", id: "codec" };
  for (const decision of ["GRANTED", "DUPLICATE"]) {
    const outcome = await doJSON(client, event, handler, { codec });
    expect([outcome.result.decision, outcome.is === "VALUE" && outcome.value]).toStrictEqual([decision, value]);
  }
  // A value that cannot be encoded still completes the event, so the handler runs once for each of the two events.
  const broken = { ...codec, encode: (): unknown => { throw new RangeError("no"); } };
  for (let i = 0; i < 2; i++) expect((await doJSON(client, { ...event, id: "broken" }, handler, { codec: broken })).is).toBe("NO_RESULT");
  expect(handler).toHaveBeenCalledTimes(2);
});
