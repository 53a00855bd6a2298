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
import { app, begin, closeAll, options, post, serve } from "./apps.js";
import { Memory, signal } from "./memory.js";

afterEach(closeAll);

/** As the compression of Express does it: the head is made when the response begins, unless it was sent. */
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
    return Reflect.apply(end as () => ServerResponse, res, [whole]) as ServerResponse; // casts: what it was
  }) as typeof res.end; // cast: overloads that nobody here uses
  next();
};

describe("a response is the same, first and replayed", () => {
  it.each<[string, express.RequestHandler, string]>([
    ["with a transfer coding of its own", (_req, res) => { res.setHeader("Transfer-Encoding", "chunked").end("done"); }, "done"],
    ["with trailers that it declares and does not send", (_req, res) => { res.setHeader("Trailer", "X-Sum").end("done"); }, "done"],
    ["changed behind its end", (_req, res) => { res.end("done"); res.status(500).set("X-Late", "1").statusMessage = "Late"; }, "done"],
    ["answered twice", (_req, res) => { res.send("done"); res.status(500).json({}); }, "done"],
  ])("%s", async (_name, handler, text) => {
    const url = await serve(app({}, handler));
    for (const replayed of [null, "true"]) {
      const got = await post(url);
      expect([got.status, got.text, got.headers.get("idempotent-replayed"), got.headers.has("x-late")]).toStrictEqual([200, text, replayed, false]);
    }
  });

  it("compressed around the middleware", async () => {
    const url = await serve(express().use(gzip, idempotent(options()), (_req, res) => { res.type("text").send("done"); }));
    for (const replayed of [null, "true"]) {
      const { response } = begin(url);
      const message = await response;
      const parts: Uint8Array[] = [];
      message.on("data", (part: Uint8Array) => parts.push(part));
      await once(message, "end");
      expect([gunzipSync(Buffer.concat(parts)).toString(), message.headers["idempotent-replayed"] ?? null]).toStrictEqual(["done", replayed]);
    }
  });

  it.each([42, 150, 1000])("but not with status %i, which is none", async (status) => {
    const backend = new Memory();
    const url = await serve(app({ backend }, (_req, res) => { res.statusCode = status; res.end("done"); }).set("env", "test"));
    expect([(await post(url)).status, backend.kept.size]).toStrictEqual([500, 0]);
  });
});

describe("a body", () => {
  it("in chunks may be empty", async () => {
    const url = await serve(app({}, express.text({ type: () => true }), (_req, res) => { res.send("done"); }));
    const socket = connect(Number(new URL(url).port), "127.0.0.1");
    socket.write("POST /orders HTTP/1.1\r\nHost: x\r\nIdempotency-Key: k1\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n");
    let text = "";
    for await (const part of socket.setEncoding("utf8")) text += String(part);
    expect(text).toMatch(/^HTTP\/1.1 200 [^]*done$/);
  });

  it("comes by HTTP/2", async () => {
    const f = fastify({ http2: true });
    await f.register(idempotency, options());
    f.post("/orders", (request) => request.body);
    const session = connectHttp2(await f.listen({ port: 0, host: "127.0.0.1" }));
    for (const replayed of [undefined, "true"]) {
      const stream = session.request({ ":method": "POST", ":path": "/orders", "content-type": "application/json", "idempotency-key": "k1" });
      stream.end('{"a":1}');
      const [headers] = (await once(stream, "response")) as [Record<string, unknown>]; // cast: Node's
      let text = "";
      for await (const part of stream.setEncoding("utf8")) text += String(part);
      expect([headers[":status"], headers["idempotent-replayed"], text]).toStrictEqual([200, replayed, '{"a":1}']);
    }
    session.close();
    await f.close();
  });
});

describe("a client that leaves before the handler has read the body", () => {
  const backend = new Memory();

  /** Runs the handler behind a step that waits until its first client is gone; returns the next try. */
  async function leave(...handlers: express.RequestHandler[]): Promise<ReturnType<typeof post>> {
    const over = signal();
    let first = true;
    const entered = signal();
    const wait: express.RequestHandler = async (req, _res, next) => {
      if (first) {
        first = false;
        entered.come();
        await socketClosed(req.socket);
      }
      next();
    };
    const watched = { do: (...args: Parameters<Memory["do"]>) => backend.do(...args).finally(over.come) };
    const url = await serve(app({ backend: watched }, wait, ...handlers).set("env", "test"));
    const { leave: go } = begin(url);
    await entered.came;
    go();
    await over.came;
    return post(url);
  }

  afterEach(() => {
    backend.kept.clear();
    backend.left.length = 0;
  });

  it("finds what became of it", async () => {
    const got = await leave(async (req, res) => {
      const parts: Buffer[] = [];
      for await (const part of req) parts.push(part as Buffer); // cast: no encoding was set
      res.send(`got ${Buffer.concat(parts).toString()}`);
    });
    expect([got.text, got.headers.get("idempotent-replayed")]).toStrictEqual(["got x", "true"]);
  });

  // Parsers look at the socket, and take nothing.
  it("is not told for good that the body is missing", async () => {
    const got = await leave(express.text({ type: () => true }), (req, res) => {
      const body: unknown = req.body;
      res.status(body === "x" ? 200 : 400).send("seen");
    });
    const readsAnyway = inject("versions")?.["express"]?.startsWith("4.17.") === true; // its parser ignores the socket
    expect([got.status, got.text, backend.left.length]).toStrictEqual([200, "seen", readsAnyway ? 0 : 1]);
  });

  it("does not stop a file from being stored", async () => {
    const got = await leave((_req, res) => { res.sendFile(import.meta.filename); });
    expect([got.status, got.headers.get("idempotent-replayed"), backend.left.length]).toStrictEqual([200, "true", 0]);
  });

  it("ends a run whose source had no end before", async () => {
    const piped = signal();
    const over = signal();
    const lost = { do: (...args: Parameters<Memory["do"]>) => backend.do(...args).finally(over.come) };
    const url = await serve(app({ backend: lost }, (_req, res) => {
      const source = new Readable({ read: () => undefined });
      source.once("close", piped.come).pipe(res);
      source.destroy();
    }));
    const { leave: go } = begin(url);
    await piped.came;
    go();
    await over.came;
    expect(backend.left).toHaveLength(1);
  });
});

it("what was answered around the middleware is not handled", async () => {
  const handler = vi.fn();
  const answered = signal();
  const over = signal();
  const memory = new Memory();
  const backend = {
    do: async (...args: Parameters<Memory["do"]>) => {
      await answered.came;
      return memory.do(...args).finally(over.come);
    },
  };
  const limit: express.RequestHandler = (_req, res, next) => {
    next();
    setImmediate(() => { res.once("finish", answered.come).status(503).end("too slow"); });
  };
  const failed = vi.fn();
  // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the arguments
  const fail: express.ErrorRequestHandler = (error, _req, _res, _next) => { failed(error); };
  const url = await serve(express().use(limit, idempotent(options({ backend })), handler, fail));
  expect((await post(url)).text).toBe("too slow");
  await over.came;
  await new Promise(setImmediate);
  expect([handler.mock.calls.length, failed.mock.calls.length]).toStrictEqual([0, 0]);
});

it("a refusal that cannot be sent is Fastify's error", async () => {
  const f = fastify();
  f.addHook("onRequest", (_request, reply, next) => {
    reply.header("X-Bad", "\u0100");
    next();
  });
  f.setErrorHandler((error: Error, _request, reply) => reply.removeHeader("X-Bad").code(500).send(error.message));
  await f.register(idempotency, options({ principal: () => "" }));
  f.post("/orders", () => "done");
  await f.ready();
  const got = await post(await serve((req, res) => { f.routing(req, res); }), { headers: { "content-type": "text/plain" } });
  expect([got.status, got.text]).toStrictEqual([500, expect.stringContaining("Invalid character")]);
});

it("a connection serves on when a body was too large", async () => {
  const url = await serve(app({ requestBytesMax: 3 }, (_req, res) => { res.send("done"); }));
  const socket = connect(Number(new URL(url).port), "127.0.0.1");
  const head = "POST /orders HTTP/1.1\r\nHost: x\r\nIdempotency-Key: k1\r\nTransfer-Encoding: chunked\r\n\r\n";
  const large = "b".repeat(65_536);
  socket.write(`${head}${`10000\r\n${large}\r\n`.repeat(30)}0\r\n\r\n${head}1\r\nx\r\n0\r\n\r\n`);
  let text = "";
  for await (const part of socket.setEncoding("utf8")) {
    text += String(part);
    if (text.endsWith("done")) break;
  }
  expect([...text.matchAll(/HTTP\/1\.1 (\d+)/g)].map(([, status]) => status)).toStrictEqual(["413", "200"]);
});
