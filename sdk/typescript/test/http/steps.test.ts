/** Steps in the HTTP middleware of each framework, and in a webhook receiver. */

import type { RequestListener } from "node:http";
import { getRequestListener } from "@hono/node-server";
import express from "express";
import fastify from "fastify";
import { Hono } from "hono";
import { afterAll, expect, it, onTestFinished, vi } from "vitest";
import { idempotent as expressIdempotent } from "../../src/express.js";
import { idempotency } from "../../src/fastify.js";
import { grantOf, idempotent as fetchIdempotent } from "../../src/fetch.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";
import { type ClaimOptions, type Client, type Grant, step } from "../../src/index.js";
import { createMemoryServer } from "../../src/testing.js";
import { createReceiver, headerKey } from "../../src/webhook.js";
import { closeAll, middlewareOptions, post, problemSlug, serve } from "./apps.js";

afterAll(closeAll);

type Options = { readonly backend: Client } & Pick<ClaimOptions, "stepRecovery">;
type Handle = (grant: Grant | undefined) => Promise<number>;

function listenerOf(handler: Parameters<typeof getRequestListener>[0]): RequestListener {
  const listener = getRequestListener(handler, { overrideGlobalObjects: false });
  return (request, response) => void listener(request, response);
}

const apps: Record<string, (options: Options, handle: Handle) => RequestListener | Promise<RequestListener>> = {
  express: (options, handle) =>
    express().use(expressIdempotent(middlewareOptions(options)), async (request, response) => {
      response.status(await handle(grantOf(request))).end();
    }),
  async fastify(options, handle) {
    const app = fastify();
    await app.register(idempotency, middlewareOptions(options));
    app.addContentTypeParser("*", { parseAs: "buffer" }, (_, body, done) => done(null, body));
    await app.post("/orders", async (request, reply) => reply.code(await handle(grantOf(request))).send()).ready();
    return (request, response) => app.routing(request, response);
  },
  hono(options, handle) {
    const app = new Hono().use(honoIdempotent(middlewareOptions(options)));
    return listenerOf(app.post("/orders", async (c) => new Response(null, { status: await handle(grantOf(c)) })).fetch);
  },
  fetch(options, handle) {
    const respond = async (request: Request) => new Response(null, { status: await handle(grantOf(request)) });
    const wrapped = fetchIdempotent(middlewareOptions(options), respond);
    return listenerOf((request) => wrapped(request));
  },
  webhook(options, handle) {
    const receiver = createReceiver({
      ...options, consumer: "orders", id: headerKey("Idempotency-Key"), sender: () => "shop",
      logger: { debug: vi.fn(), warn: vi.fn() },
      handle: async ({ grant }) => {
        if ((await handle(grant)) !== 200) throw new Error("failed");
      },
    });
    return (request, response) => void receiver.node(request, response);
  },
};

// The TypeScript SDK protects unary Connect calls with the same middleware.
const cases = Object.entries(apps).flatMap(([name, create]) =>
  ["application/json", "application/proto"].map((type) => ({ name, create, type })));

it.each(cases)("a retry repeats no finished step in $name, with $type", async ({ create, type }) => {
  const server = createMemoryServer();
  const backend = server.client();
  onTestFinished(() => backend.close());
  const [charge, mail] = [vi.fn(() => "receipt"), vi.fn((receipt: string) => Promise.resolve(receipt))];
  mail.mockRejectedValueOnce(new Error("the mail server is down"));
  const url = await serve(await create({ backend }, async (grant) => {
    const receipt = await step(grant, "charge", charge, { hold: true });
    return step(grant, "mail", () => mail(receipt)).then(() => 200, () => 500);
  }));
  const send = async () => (await post(url, { body: "{}", headers: { "Content-Type": type } })).status;
  expect(await send()).toBeGreaterThanOrEqual(500);
  server.clock.advance(3_600_000);
  expect([await send(), await send()]).toEqual([200, 200]);
  expect([charge.mock.calls.length, mail.mock.calls]).toEqual([1, [["receipt"], ["receipt"]]]);
});

it.each(Object.entries(apps))("a retry looks an open step up in %s", async (_, create) => {
  const server = createMemoryServer();
  const backend = server.client();
  onTestFinished(() => backend.close());
  const charge = vi.fn(() => new Error("timeout"));
  const lookup = vi.fn(() => ({ found: true, value: 200 })).mockRejectedValueOnce(new Error("the provider is down"));
  const handle: Handle = (grant) => step(grant, "charge", charge, { hold: true }).then(Number, () => 500);
  const url = await serve(await create({ backend, stepRecovery: { charge: { delayMs: 0, lookup } } }, handle));
  expect((await post(url)).status).toBeGreaterThanOrEqual(500);
  server.clock.advance(3_600_000);
  expect(problemSlug((await post(url)).text)).toBe("in-doubt");
  expect([(await post(url)).status, charge.mock.calls.length]).toEqual([200, 1]);
});
