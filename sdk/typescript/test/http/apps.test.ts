import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { connect } from "node:net";
import { Readable } from "node:stream";
import { gunzipSync, gzipSync } from "node:zlib";
import express from "express";
import fastify from "fastify";
import { afterEach, describe, expect, inject, it, vi } from "vitest";
import { idempotent } from "../../src/express.js";
import { idempotency } from "../../src/fastify.js";
import { socketClosed } from "../sockets.js";
import { expressApp, startRequest, closeAll, middlewareOptions, post, serve } from "./apps.js";
import { MemoryBackend, deferred } from "./memory.js";

// Tests edge cases of the idempotency middleware in Express and Fastify apps. `post` always sends the key "k1" and the body "x".
// A run with an unknown outcome neither stores a response nor releases its key.
afterEach(closeAll);

/** Imitates Express's compression middleware, which sets its headers when the response starts, unless they were sent. */
const gzip: express.RequestHandler = (_req, res, next) => {
  const end: unknown = Reflect.get(res, "end");
  let zipped = false;
  const parts: Buffer[] = [];
  const head = (): void => {
    if (res.headersSent) return;
    zipped = true;
    res.setHeader("Content-Encoding", "gzip").removeHeader("Content-Length");
  };
  res.end = ((chunk?: Uint8Array | string): ServerResponse => {
    head();
    if (chunk !== undefined) parts.push(Buffer.from(chunk));
    const whole = zipped ? gzipSync(Buffer.concat(parts)) : Buffer.concat(parts);
    return Reflect.apply(end as () => ServerResponse, res, [whole]) as ServerResponse; // casts: the original function
  }) as typeof res.end; // cast: the other overloads are unused
  next();
};

describe("the first response and its replay are identical", () => {
  it.each<[string, express.RequestHandler, string]>([
    [
      "when the handler sets Transfer-Encoding", (_req, res) => { res.setHeader("Transfer-Encoding", "chunked").end("done"); },
      "done",
    ],
    ["when it declares trailers and sends none", (_req, res) => { res.setHeader("Trailer", "X-Sum").end("done"); }, "done"],
    [
      "when it changes the response after ending it",
      (_req, res) => { res.end("done"); res.status(500).set("X-Late", "1").statusMessage = "Late"; }, "done",
    ],
    ["when it responds twice", (_req, res) => { res.send("done"); res.status(500).json({}); }, "done"],
  ])("%s", async (_name, handler, text) => {
    const url = await serve(expressApp({}, handler));
    for (const replayed of [null, "true"]) {
      const got = await post(url);
      expect([got.status, got.text, got.headers.get("idempotent-replayed"), got.headers.has("x-late")]).toStrictEqual([200, text, replayed, false]);
    }
  });

  it("when compression wraps the middleware", async () => {
    const url = await serve(
      express().use(gzip, idempotent(middlewareOptions()), (_req, res) => { res.type("text").send("done"); }),
    );
    for (const replayed of [null, "true"]) {
      const { response } = startRequest(url);
      const message = await response;
      const parts: Uint8Array[] = [];
      message.on("data", (part: Uint8Array) => parts.push(part));
      await once(message, "end");
      expect([gunzipSync(Buffer.concat(parts)).toString(), message.headers["idempotent-replayed"] ?? null]).toStrictEqual(["done", replayed]);
    }
  });

  it.each([42, 150, 1000])("except that the invalid status %i gives 500 and stores nothing", async (status) => {
    const backend = new MemoryBackend();
    const url = await serve(
      expressApp({ backend }, (_req, res) => { res.statusCode = status; res.end("done"); }).set("env", "test"),
    );
    expect([(await post(url)).status, backend.records.size]).toStrictEqual([500, 0]);
  });
});

describe("a request body", () => {
  it("may be chunked and empty", async () => {
    const url = await serve(expressApp({}, express.text({ type: () => true }), (_req, res) => { res.send("done"); }));
    const socket = connect(Number(new URL(url).port), "127.0.0.1");
    socket.write("POST /orders HTTP/1.1\r\nHost: x\r\nIdempotency-Key: k1\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n");
    let text = "";
    for await (const part of socket.setEncoding("utf8")) text += String(part);
    expect(text).toMatch(/^HTTP\/1.1 200 [^]*done$/);
  });

  it("is read and replayed over HTTP/2", async () => {
    const server = fastify({ http2: true });
    await server.register(idempotency, middlewareOptions());
    server.post("/orders", (request) => request.body);
    const session = connectHttp2(await server.listen({ port: 0, host: "127.0.0.1" }));
    for (const replayed of [undefined, "true"]) {
      const stream = session.request({ ":method": "POST", ":path": "/orders", "content-type": "application/json", "idempotency-key": "k1" });
      stream.end('{"a":1}');
      const [headers] = (await once(stream, "response")) as [Record<string, unknown>]; // cast: Node's
      let text = "";
      for await (const part of stream.setEncoding("utf8")) text += String(part);
      expect([headers[":status"], headers["idempotent-replayed"], text]).toStrictEqual([200, replayed, '{"a":1}']);
    }
    session.close();
    await server.close();
  });
});

describe("when a client disconnects before the handler reads the body", () => {
  const backend = new MemoryBackend();

  /** Delays the handlers until the first client has disconnected, and returns the response to a retry. */
  async function retryAfterDisconnect(...handlers: express.RequestHandler[]): Promise<ReturnType<typeof post>> {
    const runEnded = deferred();
    let first = true;
    const entered = deferred();
    const wait: express.RequestHandler = async (req, _res, next) => {
      if (first) {
        first = false;
        entered.resolve();
        await socketClosed(req.socket);
      }
      next();
    };
    const watched = { do: (...args: Parameters<MemoryBackend["do"]>) => backend.do(...args).finally(runEnded.resolve) };
    const url = await serve(expressApp({ backend: watched }, wait, ...handlers).set("env", "test"));
    const { disconnect } = startRequest(url);
    await entered.promise;
    disconnect();
    await runEnded.promise;
    return post(url);
  }

  afterEach(() => {
    backend.records.clear();
    backend.unknownOutcomes.length = 0;
  });

  it("the handler still reads it, and a retry gets the replay", async () => {
    const got = await retryAfterDisconnect(async (req, res) => {
      const parts: Buffer[] = [];
      for await (const part of req) parts.push(part as Buffer); // cast: no encoding was set
      res.send(`got ${Buffer.concat(parts).toString()}`);
    });
    expect([got.text, got.headers.get("idempotent-replayed")]).toStrictEqual(["got x", "true"]);
  });

  // Body parsers skip a request whose socket is closed.
  it("a 400 caused by the skipped body is not stored", async () => {
    const got = await retryAfterDisconnect(express.text({ type: () => true }), (req, res) => {
      const body: unknown = req.body;
      res.status(body === "x" ? 200 : 400).send("seen");
    });
    const readsAnyway = inject("versions")?.["express"]?.startsWith("4.17.") === true; // its parser ignores the socket
    expect([got.status, got.text, backend.unknownOutcomes.length]).toStrictEqual([200, "seen", readsAnyway ? 0 : 1]);
  });

  it("a sendFile response is still stored", async () => {
    const got = await retryAfterDisconnect((_req, res) => { res.sendFile(import.meta.filename); });
    expect([got.status, got.headers.get("idempotent-replayed"), backend.unknownOutcomes.length]).toStrictEqual([200, "true", 0]);
  });

  it("a run whose source stream was destroyed ends with an unknown outcome", async () => {
    const piped = deferred();
    const runEnded = deferred();
    const watched = { do: (...args: Parameters<MemoryBackend["do"]>) => backend.do(...args).finally(runEnded.resolve) };
    const url = await serve(expressApp({ backend: watched }, (_req, res) => {
      const source = new Readable({ read: () => undefined });
      source.once("close", piped.resolve).pipe(res);
      source.destroy();
    }));
    const { disconnect } = startRequest(url);
    await piped.promise;
    disconnect();
    await runEnded.promise;
    expect(backend.unknownOutcomes).toHaveLength(1);
  });
});

it("the handler does not run if an outer middleware has already responded", async () => {
  const handler = vi.fn();
  const timeoutSent = deferred();
  const runEnded = deferred();
  const memory = new MemoryBackend();
  const backend = {
    do: async (...args: Parameters<MemoryBackend["do"]>) => {
      await timeoutSent.promise;
      return memory.do(...args).finally(runEnded.resolve);
    },
  };
  const timeout: express.RequestHandler = (_req, res, next) => {
    next();
    setImmediate(() => { res.once("finish", timeoutSent.resolve).status(503).end("too slow"); });
  };
  const failed = vi.fn();
  // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the arguments
  const fail: express.ErrorRequestHandler = (error, _req, _res, _next) => { failed(error); };
  const url = await serve(express().use(timeout, idempotent(middlewareOptions({ backend })), handler, fail));
  expect((await post(url)).text).toBe("too slow");
  await runEnded.promise;
  await new Promise(setImmediate);
  expect([handler.mock.calls.length, failed.mock.calls.length]).toStrictEqual([0, 0]);
});

it("a problem response that cannot be sent goes to Fastify's error handler", async () => {
  const server = fastify();
  // This header is invalid, and the empty principal below makes the middleware respond with a problem document.
  server.addHook("onRequest", (_request, reply, next) => {
    reply.header("X-Bad", "\u0100");
    next();
  });
  server.setErrorHandler((error: Error, _request, reply) => reply.removeHeader("X-Bad").code(500).send(error.message));
  await server.register(idempotency, middlewareOptions({ principal: () => "" }));
  server.post("/orders", () => "done");
  await server.ready();
  const got = await post(await serve((req, res) => { server.routing(req, res); }), { headers: { "content-type": "text/plain" } });
  expect([got.status, got.text]).toStrictEqual([500, expect.stringContaining("Invalid character")]);
});

it("a connection serves the next request after a 413", async () => {
  const url = await serve(expressApp({ requestBytesMax: 3 }, (_req, res) => { res.send("done"); }));
  const socket = connect(Number(new URL(url).port), "127.0.0.1");
  const head = "POST /orders HTTP/1.1\r\nHost: x\r\nIdempotency-Key: k1\r\nTransfer-Encoding: chunked\r\n\r\n";
  const large = "b".repeat(65_536);
  // A body of 30 chunks of 64 KiB is followed by a small request on the same connection.
  socket.write(`${head}${`10000\r\n${large}\r\n`.repeat(30)}0\r\n\r\n${head}1\r\nx\r\n0\r\n\r\n`);
  let text = "";
  for await (const part of socket.setEncoding("utf8")) {
    text += String(part);
    if (text.endsWith("done")) break;
  }
  expect([...text.matchAll(/HTTP\/1\.1 (\d+)/g)].map(([, status]) => status)).toStrictEqual(["413", "200"]);
});
