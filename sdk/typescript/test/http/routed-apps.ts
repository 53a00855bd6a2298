/** The same route, POST /orders/:id, in each framework, with or without the framework's CORS middleware. */

import type { RequestListener } from "node:http";
import fastifyCors from "@fastify/cors";
import { getRequestListener } from "@hono/node-server";
import expressCors from "cors";
import express from "express";
import fastify from "fastify";
import { Hono } from "hono";
import { cors as honoCors } from "hono/cors";
import { idempotent as expressIdempotent } from "../../src/express.js";
import { idempotency } from "../../src/fastify.js";
import { idempotent as fetchIdempotent, type HeaderSource, type IdempotencyOptions } from "../../src/fetch.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";

export type Options = IdempotencyOptions<HeaderSource>;
export interface HandlerResponse {
  readonly status: number;
  readonly headers?: Record<string, string>;
}
type Handle = () => HandlerResponse | Promise<HandlerResponse>;

/** Allows `origin` with credentials, and exposes X-Order. `mounted` is relative to the idempotency middleware. */
interface Cors {
  readonly origin: string[];
  readonly mounted: "before" | "after";
}

const path = "/orders/:id";
const policy = ({ origin }: Cors) => ({ origin, credentials: true, exposedHeaders: ["X-Order"], exposeHeaders: ["X-Order"] });

function listenerOf(handler: Parameters<typeof getRequestListener>[0]): RequestListener {
  const listener = getRequestListener(handler, { overrideGlobalObjects: false });
  return (request, response) => void listener(request, response);
}

type CreateApp = (options: Options, handle: Handle, cors?: Cors) => RequestListener | Promise<RequestListener>;

export const routedApps: Record<string, CreateApp> = {
  express(options, handle, cors) {
    const chain = [expressIdempotent(options)];
    if (cors) chain.splice(cors.mounted === "before" ? 0 : 1, 0, expressCors(policy(cors)));
    return express().all(path, ...chain, async (_, response) => {
      const { status, headers = {} } = await handle();
      response.status(status).set(headers).end();
    });
  },
  async fastify(options, handle, cors) {
    const routerOptions = { ignoreTrailingSlash: true };
    const app = fastify(fastify().version.startsWith("4.") ? routerOptions : { routerOptions });
    // With its default hook, the CORS plugin would run first in either order.
    if (cors?.mounted === "before") await app.register(fastifyCors, { ...policy(cors), hook: "preHandler" });
    await app.register(idempotency, options);
    if (cors?.mounted === "after") await app.register(fastifyCors, { ...policy(cors), hook: "preHandler" });
    app.addContentTypeParser("*", { parseAs: "buffer" }, (_, body, done) => done(null, body));
    app.post(path, async (_, reply) => {
      const { status, headers = {} } = await handle();
      return reply.code(status).headers(headers).send();
    });
    await app.ready();
    return (request, response) => app.routing(request, response);
  },
  hono(options, handle, cors) {
    const app = new Hono({ strict: false });
    if (cors?.mounted === "before") app.use(honoCors(policy(cors)));
    app.use(honoIdempotent(options));
    if (cors?.mounted === "after") app.use(honoCors(policy(cors)));
    return listenerOf(app.post(path, async () => new Response(null, await handle())).fetch);
  },
  fetch(options, handle, cors) {
    const withCors = (where: Cors["mounted"], next: (request: Request) => Response | Promise<Response>): typeof next =>
      cors?.mounted === where ? new Hono().use(honoCors(policy(cors))).all((c) => next(c.req.raw)).fetch : next;
    return listenerOf(withCors("before", fetchIdempotent(options, withCors("after", async () => new Response(null, await handle())))));
  },
};
