/** The TypeScript servers that the cases are run against. */

import type { RequestListener, ServerResponse } from "node:http";
import awsLambdaFastify from "@fastify/aws-lambda";
import { getRequestListener } from "@hono/node-server";
import { All, Controller, HttpException, type MiddlewareConsumer, Module, Req, Res } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import type { NestExpressApplication } from "@nestjs/platform-express";
import express from "express";
import fastify, { type FastifyInstance } from "fastify";
import { type Context, Hono } from "hono";
import serverless from "serverless-http";
import type { Client } from "../../src/client.js";
import { idempotent as expressIdempotent } from "../../src/express.js";
import { idempotency } from "../../src/fastify.js";
import { idempotent as fetchIdempotent } from "../../src/fetch.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";
import { fail, release } from "../../src/http/public-api.js";
import { apiGateway } from "./api-gateway.js";
import { mounts, type Plan, receivers, Script, text } from "./script.js";

/** The request listeners, by framework name. */
export const frameworks: Readonly<Record<string, (client: Client) => RequestListener | Promise<RequestListener>>> = {
  express: expressApp,
  fastify: async (client) => {
    const app = await fastifyApp(client);
    await app.ready();
    return (req, res) => { app.routing(req, res); };
  },
  hono: serveHono,
  fetch: serveFetch,
  nestjs: serveNest,
  "serverless-http": (client) => apiGateway(serverless(expressApp(client), { binary: true })),
  "fastify-lambda": async (client) => apiGateway(awsLambdaFastify(await fastifyApp(client), { enforceBase64: () => true })),
};

/** Writes a plan to a Node response. */
async function send(response: ServerResponse, plan: Plan): Promise<void> {
  response.statusCode = plan.status;
  for (const [name, values] of Object.entries(plan.headers)) response.setHeader(name, values);
  for (const [i, part] of plan.parts.entries()) {
    response.write(part);
    if (i > 0 || !plan.flush) continue;
    await plan.afterFirst();
  }
  response.end();
}

const expressMounts = (client: Client) =>
  mounts<express.Request>(client, (r) => r.get("x-account") ?? "", (r) => r.originalUrl);

/** Adds the routes that need no key. */
function addControls(app: express.Express, client: Client, script: Script): void {
  app.disable("x-powered-by");
  for (const [name, hooks] of receivers(client, script)) app.use(`/${name}`, (req, res, next) => { hooks.node(req, res).catch(next); });
  app.get("/entered", async (req, res) => { await script.gate(text(req.query["gate"])).entered; res.end(); });
  app.get("/open", (req, res) => { script.gate(text(req.query["gate"])).open(); res.end(); });
}

async function handleExpress(script: Script, req: express.Request, res: express.Response, raise = (e: Error) => e) {
  const plan = await script.plan((name) => req.get(name), req.path, text(req.body));
  if (plan.release) release(req);
  if (plan.fail) fail(req, new Error("told to"));
  if (plan.error) throw raise(plan.error);
  await send(res, plan);
  if (plan.throwAfter) throw new Error("after the response");
}

function expressApp(client: Client): express.Express {
  const app = express().set("env", "test");
  const script = new Script();
  for (const [name, options] of expressMounts(client)) app.use(`/${name}`, expressIdempotent(options));
  addControls(app, client, script);
  app.use(express.text({ type: () => true })); // the middleware leaves the body readable
  app.use((req, res, next) => { handleExpress(script, req, res).catch(next); }); // Express 4 ignores a returned promise
  return app;
}

/** Nest's parsers run before the middleware, so `rawBody` has to keep the bytes. */
async function serveNest(client: Client): Promise<RequestListener> {
  const script = new Script();
  @Controller()
  class ScriptController {
    @All("{*path}")
    handle(@Req() req: express.Request, @Res() res: express.Response): Promise<void> {
      return handleExpress(script, req, res, (e) => new HttpException(e.message, Number(Reflect.get(e, "statusCode"))));
    }
  }
  @Module({ controllers: [ScriptController] })
  class AppModule {
    configure(consumer: MiddlewareConsumer): void {
      for (const [name, options] of expressMounts(client)) consumer.apply(expressIdempotent(options)).forRoutes(`${name}/*path`);
    }
  }
  const app = await NestFactory.create<NestExpressApplication>(AppModule, { rawBody: true, logger: false });
  app.useBodyParser("text");
  const instance = app.getHttpAdapter().getInstance();
  addControls(instance, client, script);
  await app.init();
  return instance;
}

async function fastifyApp(client: Client): Promise<FastifyInstance> {
  const app = fastify();
  const script = new Script();
  app.removeAllContentTypeParsers();
  app.addContentTypeParser("*", { parseAs: "string" }, (_request, body, done) => { done(null, body); });
  const all = mounts<fastify.FastifyRequest>(client, (r) => text(r.headers["x-account"]), (r) => r.url);
  for (const name of new Set(all.map(([name]) => name))) {
    await app.register(async (scope) => {
      for (const [other, options] of all) if (other === name) await scope.register(idempotency, options);
      scope.all(`/${name}/*`, async (request, reply) => {
        const plan = await script.plan((header) => request.headers[header], request.url.split("?")[0] ?? "", text(request.body));
        if (plan.release) release(request);
        if (plan.fail) fail(request.raw, new Error("told to"));
        if (plan.error) throw plan.error;
        if (plan.flush || plan.parts.length > 1) {
          reply.hijack();
          await send(reply.raw, plan);
          return reply;
        }
        reply.code(plan.status);
        for (const [h, values] of Object.entries(plan.headers)) reply.header(h, values.length === 1 ? values[0] : values);
        void reply.send(plan.parts[0]);
        if (plan.throwAfter) throw new Error("after the response");
        return reply;
      });
    });
  }
  await app.register((scope, _options, next) => {
    scope.removeAllContentTypeParsers();
    scope.addContentTypeParser("*", (_request, _payload, done) => { done(null); });
    for (const [name, hooks] of receivers(client, script)) {
      scope.all(`/${name}/*`, async (request, reply) => {
        reply.hijack();
        await hooks.node(request.raw, reply.raw);
      });
    }
    next();
  });
  app.get("/entered", async (request) => { await script.gate(text((request.query as Record<string, unknown>)["gate"])).entered; return ""; });
  app.get("/open", (request, reply) => { script.gate(text((request.query as Record<string, unknown>)["gate"])).open(); return reply.send(""); });
  return app;
}

/** Adapts a fetch handler to Node. It does not log errors, because some cases truncate responses on purpose. */
function listenerOf(handler: (request: Request, env: object) => Response | Promise<Response>): RequestListener {
  const listener = getRequestListener(handler, { errorHandler: () => undefined });
  return (req, res) => { void listener(req, res); };
}

/** Builds a plan's Response. */
function responseOf(plan: Plan): Response {
  const headers = new Headers();
  for (const [name, values] of Object.entries(plan.headers)) for (const value of values) headers.append(name, value);
  const body = new ReadableStream<Uint8Array>({
    start: async (out) => {
      for (const [i, part] of plan.parts.entries()) {
        out.enqueue(part);
        if (i === 0) await plan.afterFirst();
      }
      out.close();
    },
  });
  const none = plan.status === 204 || plan.status === 304;
  return new Response(none ? null : plan.parts.length === 0 ? "" : body, { status: plan.status, headers });
}

function serveHono(client: Client): RequestListener {
  const app = new Hono();
  const script = new Script();
  for (const [name, options] of mounts<Context>(client, (c) => c.req.header("x-account") ?? "", (c) => c.req.path)) {
    app.use(`/${name}/*`, honoIdempotent(options));
  }
  for (const [name, hooks] of receivers(client, script)) app.all(`/${name}/*`, (c) => hooks.fetch(c.req.raw));
  app.onError((error) => new Response(error.message, { status: Number(Reflect.get(error, "statusCode")) }));
  app.get("/entered", async (c) => { await script.gate(c.req.query("gate") ?? "").entered; return c.text(""); });
  app.get("/open", (c) => { script.gate(c.req.query("gate") ?? "").open(); return c.text(""); });
  app.all("*", async (c) => {
    const plan = await script.plan((name) => c.req.header(name), c.req.path, await c.req.text());
    if (plan.release) release(c);
    if (plan.fail) fail(c.req.raw, new Error("told to"));
    if (plan.error) throw plan.error;
    return responseOf(plan);
  });
  return listenerOf((request, env) => app.fetch(request, env));
}

function serveFetch(client: Client): RequestListener {
  const script = new Script();
  const handler = async (request: Request): Promise<Response> => {
    const { pathname } = new URL(request.url);
    const plan = await script.plan((name) => request.headers.get(name), pathname, await request.text());
    if (plan.release) release(request);
    if (plan.fail) fail(request, new Error("told to"));
    return plan.error ? new Response("failed", { status: plan.error.statusCode }) : responseOf(plan);
  };
  const routes = new Map<string, (request: Request) => Promise<Response>>();
  for (const [name, hooks] of receivers(client, script)) routes.set(name, (request) => hooks.fetch(request));
  for (const [name, options] of mounts<Request>(client, (r) => r.headers.get("x-account") ?? "", (r) => r.url)) {
    routes.set(name, fetchIdempotent(options, routes.get(name) ?? handler));
  }
  return listenerOf(async (request) => {
    const { pathname, searchParams } = new URL(request.url);
    const gate = script.gate(searchParams.get("gate") ?? "");
    if (pathname === "/entered") await gate.entered;
    if (pathname === "/open") gate.open();
    const route = routes.get(pathname.split("/")[1] ?? "");
    return route === undefined ? new Response("") : route(request);
  });
}
