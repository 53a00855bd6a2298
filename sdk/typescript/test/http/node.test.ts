import { once } from "node:events";
import { connect } from "node:net";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import express from "express";
import fastify from "fastify";
import { afterEach, describe, expect, it, vi } from "vitest";
import { WarifuError } from "../../src/api/error.js";
import { idempotent } from "../../src/express.js";
import { idempotency } from "../../src/fastify.js";
import { grantOf, type IdempotencyOptions, signalOf } from "../../src/fetch.js";
import { waitUntil } from "../time.js";
import { app, begin, closeAll, options, post, serve, slug, warn } from "./apps.js";
import { grantFor, losing, Memory, signal } from "./memory.js";

afterEach(closeAll);

describe("bodies", () => {
  const echo: express.RequestHandler = (req, res) => { res.type("text").send(JSON.stringify(req.body)); };
  const keep = express.json({ verify: (req, _res, bytes) => { Object.assign(req, { rawBody: bytes }); } });

  it("are there for parsers behind it, however they came", async () => {
    const url = await serve(app({}, express.json(), echo));
    expect((await post(url, { body: ['{"a":', "1", "}"], headers: { "content-type": "application/json" } })).text).toBe('{"a":1}');
    expect((await post(url, { body: '{"a":1}', headers: { "content-type": "application/json" } })).headers.get("idempotent-replayed")).toBe("true");
    expect(slug((await post(url, { body: '{"a":2}', headers: { "content-type": "application/json" } })).text)).toBe("key-reused");
  });

  it("of 300 kB come whole", async () => {
    const url = await serve(app({}, express.text({ limit: "1mb" }), (req, res) => { res.type("text").send(String((req.body as string).length)); })); // cast: text
    expect((await post(url, { body: Array.from({ length: 30 }, () => "b".repeat(10_000)), headers: { "content-type": "text/plain" } })).text).toBe("300000");
  });

  it.each([["kept as rawBody", keep], ["kept as bytes", express.raw({ type: () => true })]])("read before, and %s", async (_name, parser) => {
    const url = await serve(express().use(parser, idempotent(options()), (_req, res) => { res.send("done"); }));
    const json = { "content-type": "application/json" };
    expect((await post(url, { body: "{}", headers: json })).text).toBe("done");
    expect((await post(url, { body: "{}", headers: json })).headers.get("idempotent-replayed")).toBe("true");
    expect(slug((await post(url, { body: "[]", headers: json })).text)).toBe("key-reused");
  });

  it("read before, and gone", async () => {
    const handler = vi.fn();
    const url = await serve(express().use(express.json(), idempotent(options()), handler));
    const got = await post(url, { body: "{}", headers: { "content-type": "application/json" } });
    expect([got.status, slug(got.text), got.text.includes("detail")]).toStrictEqual([500, "internal", false]);
    const told = warn.mock.calls.at(-1)?.[1] as { error: Error }; // cast: the fields of a log line
    expect(told.error.message).toContain("rawBody");
    expect(handler).not.toHaveBeenCalled();
  });

  it("that break off are none", async () => {
    const handler = vi.fn();
    const seen = signal();
    const inner = app({}, handler);
    const url = await serve((req, res) => {
      res.once("close", seen.come);
      inner(req, res);
    });
    const { port } = new URL(url);
    const socket = connect(Number(port), "127.0.0.1");
    await once(socket, "connect");
    socket.end("POST /orders HTTP/1.1\r\nHost: x\r\nIdempotency-Key: k1\r\nContent-Length: 9\r\n\r\nabc");
    await seen.came;
    expect(handler).not.toHaveBeenCalled();
  });

  it("are shared by two middlewares around one handler, which are one", async () => {
    const backend = new Memory();
    const url = await serve(app({ backend }, idempotent(options({ backend })), express.text({ type: () => true }), (req, res) => { res.type("text").send(`got ${String(req.body)}`); }));
    expect((await post(url)).text).toBe("got x");
    expect((await post(url)).headers.get("idempotent-replayed")).toBe("true");
  });
});

describe("handlers", () => {
  it("know their grant and signal, and others have none", async () => {
    const url = await serve(app({}, (req, res) => { res.json([String(grantOf(req)?.consumer), signalOf(req)?.aborted]); }));
    expect((await post(url)).text).toBe('["orders",false]');
    expect([grantOf({}), signalOf({})]).toStrictEqual([undefined, undefined]);
  });

  it("that fail are answered by the error handler, and leave the key", async () => {
    const backend = new Memory();
    // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the arguments
    const quiet: express.ErrorRequestHandler = (_error, _req, res, _next) => { res.status(500).send("sorry"); };
    const url = await serve(express().use(idempotent(options({ backend })), () => { throw new Error("boom"); }, quiet));
    expect(await post(url)).toMatchObject({ status: 500, text: "sorry" });
    expect(backend.left).toHaveLength(1);
  });

  // Express destroys the connection then, and there is no end of the response.
  it("that fail with half a response leave the key", async () => {
    const backend = new Memory();
    const url = await serve(app({ backend }, (_req, res, next) => { res.status(200).write("half"); next(new Error("boom")); }).set("env", "test"));
    await expect(post(url)).rejects.toThrow();
    await waitUntil(() => backend.left.length === 1);
  });

  it("that destroy their response leave the key", async () => {
    const backend = new Memory();
    const url = await serve(app({ backend }, (_req, res) => { res.write("half"); res.destroy(); res.end(); }));
    await expect(post(url)).rejects.toThrow();
    expect([backend.left.length, backend.kept.size]).toStrictEqual([1, 0]);
  });

  it("see what they have done", async () => {
    const seen: unknown[] = [];
    const url = await serve(app({}, (_req, res) => {
      seen.push(res.headersSent, res.writableEnded);
      res.writeHead(201, "Made", [["X-A", "1"], ["X-A", "2"]]);
      seen.push(res.headersSent, res.writableEnded);
      res.end("done");
      seen.push(res.headersSent, res.writableEnded, res.write("late"));
      res.end("late");
    }));
    const got = await post(url);
    expect([got.status, got.text, got.headers.get("x-a")]).toStrictEqual([201, "done", "1, 2"]);
    expect(seen).toStrictEqual([false, false, true, false, true, true, false]);
    expect((await post(url)).headers.get("x-a")).toBe("1, 2");
  });

  it("end their response once it is sent", async () => {
    const order: string[] = [];
    const ended = signal();
    const backend = new Memory();
    const url = await serve(app({ backend }, (_req, res) => {
      res.once("finish", () => order.push(`finish, ${String(backend.kept.size)} kept`));
      res.end("done", () => { order.push("callback"); ended.come(); });
    }));
    await post(url);
    await ended.came;
    expect(order.sort()).toStrictEqual(["callback", "finish, 1 kept"]);
  });

  it("send trailers with their own response", async () => {
    const url = await serve(app({}, (_req, res) => { res.setHeader("Trailer", "X-Sum"); res.write("body"); res.addTrailers({ "X-Sum": "6" }); res.end(); }));
    const trailers = async (): Promise<unknown> => {
      const { response } = begin(url);
      const message = await response;
      await once(message.resume(), "end");
      return message.trailers["x-sum"];
    };
    expect([await trailers(), await trailers()]).toStrictEqual(["6", undefined]);
  });

  it("are run by compression on either side", async () => {
    // As compression does it: whoever writes first has the head written.
    const upper: express.RequestHandler = (_req, res, next) => {
      const write: unknown = Reflect.get(res, "write");
      const end: unknown = Reflect.get(res, "end");
      const put = (chunk: Uint8Array | string): boolean =>
        Boolean(Reflect.apply(write as () => boolean, res, [Buffer.from(chunk).toString().toUpperCase()])); // cast: what it was
      res.write = put as typeof res.write; // casts: overloads that nobody here uses
      res.end = ((chunk?: Uint8Array | string): typeof res => {
        res.removeHeader("Content-Length");
        if (chunk !== undefined) put(chunk);
        Reflect.apply(end as () => typeof res, res, []); // cast: what it was
        return res;
      }) as typeof res.end;
      next();
    };
    const handler: express.RequestHandler = (_req, res) => { res.set("Content-Type", "text/plain"); res.end("done"); };
    const inside = await serve(app({}, upper, handler));
    const outside = await serve(express().use(upper, idempotent(options()), handler));
    for (const url of [inside, inside, outside, outside]) expect((await post(url)).text).toBe("DONE");
  });
});

describe("clients that leave", () => {
  it("before anything began have nothing run", async () => {
    const handler = vi.fn();
    const asked = signal();
    const over = signal();
    let thrown: unknown;
    const url = await serve(app({
      backend: {
        do: async (event, handle, o) => {
          asked.come();
          await new Promise((resolve) => o?.signal?.addEventListener("abort", resolve));
          try {
            await handle(grantFor(event), new AbortController().signal);
          } catch (error) {
            thrown = error;
          }
          over.come();
          throw new WarifuError({ op: "claim", kind: "CANCELED" });
        },
      },
    }, handler));
    const { leave } = begin(url);
    await asked.came;
    leave();
    await over.came;
    expect(handler).not.toHaveBeenCalled();
    expect(thrown).toMatchObject({ name: "RetryableError" });
  });

  it("in the middle of a stream find all of it", async () => {
    const gone = signal();
    const over = signal();
    const backend = new Memory();
    let closes = 0;
    const url = await serve(app({ backend }, async (req, res) => {
      res.on("close", () => { closes++; });
      res.type("text").flushHeaders();
      req.socket.once("close", gone.come);
      const parts = async function* (): AsyncGenerator<string> {
        yield "first ";
        await gone.came;
        for (let i = 0; i < 100; i++) yield "b".repeat(1000);
      };
      await pipeline(Readable.from(parts()), res).catch(over.come); // its client is gone, it is told when all is stored
    }));
    const { leave, response } = begin(url);
    await once((await response), "data");
    leave();
    await over.came;
    const again = await post(url);
    expect([again.headers.get("idempotent-replayed"), again.text.length]).toStrictEqual(["true", 100_006]);
    expect(closes).toBe(1);
  });
});

it("no success is told that is not stored", async () => {
  const lost = losing(new WarifuError({ op: "do", kind: "UNAVAILABLE", retryAfterMs: 2500 }));
  const url = await serve(app({ backend: lost }, (req, res) => { res.set({ "X-Order": "7", "Set-Cookie": "a=b" }).status(Number(req.path.slice(1))).end(); }));
  for (const path of ["/200", "/404"]) {
    const got = await post(url, { path });
    expect([got.status, slug(got.text), got.headers.get("retry-after")]).toStrictEqual([503, "outcome-unknown", path === "/200" ? "3" : "1"]);
    expect([got.headers.get("x-order"), got.headers.get("set-cookie")]).toStrictEqual([null, null]);
  }
  // What is not to be stored is sent whatever becomes of its key.
  for (const status of [500, 429]) expect((await post(url, { path: `/${String(status)}` })).status).toBe(status);
});

it("headers of others are made anew for every response", async () => {
  let n = 0;
  const id = (): string => String(++n);
  const outer: express.RequestHandler = (_req, res, next) => { res.set({ "X-Request-Id": id(), Vary: "Origin" }); next(); };
  const inExpress = await serve(express().use(outer, idempotent(options()), (_req, res) => { res.append("Vary", "Accept").send("x"); }));
  const f = fastify();
  f.addHook("onRequest", (_req, reply, next) => {
    reply.headers({ "X-Request-Id": id(), Vary: "Origin" });
    next();
  });
  await f.register(idempotency, options());
  f.post("/orders", async (_req, reply) => reply.header("Vary", "Origin, Accept").send("x"));
  await f.ready();
  const inFastify = await serve((req, res) => { f.routing(req, res); });
  for (const url of [inExpress, inFastify]) {
    n = 0;
    for (const run of [1, 2]) {
      const got = await post(url, { headers: { "content-type": "text/plain" } });
      expect([got.text, got.headers.get("x-request-id"), got.headers.get("vary")]).toStrictEqual(["x", String(run), "Origin, Accept"]);
    }
  }
});

describe("fastify", () => {
  type Change = Partial<IdempotencyOptions<fastify.FastifyRequest>>;

  async function fast(change: Change, set: (f: fastify.FastifyInstance) => void): Promise<string> {
    const f = fastify();
    await f.register(idempotency, options(change));
    set(f);
    await f.ready();
    return serve((req, res) => { f.routing(req, res); });
  }
  const json = { "content-type": "application/json" };

  it("requests that are not valid use up no key", async () => {
    const backend = new Memory();
    const schema = { body: { type: "object", required: ["a"] } };
    const url = await fast({ backend }, (f) => { f.post("/orders", { schema }, (request, reply) => reply.send(request.body)); });
    expect([(await post(url, { body: "{}", headers: json })).status, backend.kept.size]).toStrictEqual([400, 0]);
    expect([(await post(url, { body: '{"a":1}', headers: json })).text, backend.kept.size]).toStrictEqual(['{"a":1}', 1]);
    expect((await post(url, { body: '{"a":1}', headers: json })).headers.get("idempotent-replayed")).toBe("true");
  });

  it("errors of handlers leave the key, and streams are whole", async () => {
    const backend = new Memory();
    const half = function* (): Generator<string> {
      yield "b".repeat(16);
      throw new Error("boom");
    };
    const url = await fast({ backend, responseBytesMax: 10 }, (f) => {
      f.post("/boom", () => Promise.reject(new Error("boom")));
      f.post("/stream", async (_request, reply) => reply.send(Readable.from(["b".repeat(8), "b".repeat(8)])));
      f.post("/broken", async (_request, reply) => reply.send(Readable.from(half())));
    });
    expect([(await post(url, { path: "/boom", headers: json, body: "{}" })).status, backend.left.length]).toStrictEqual([500, 1]);
    expect((await post(url, { path: "/stream", headers: json, body: "{}" })).text).toBe("b".repeat(16));
    expect((await post(url, { path: "/stream", headers: json, body: "{}" })).headers.get("idempotent-body-omitted")).toBe("TOO_LARGE");
    await expect(post(url, { path: "/broken", headers: json, body: "{}" })).rejects.toThrow();
    await waitUntil(() => backend.left.length === 2);
  });

  it("options are checked when it is registered", async () => {
    await expect(async () => fastify().register(idempotency, options({ consumer: "a b" }))).rejects.toThrow("consumer");
  });
});
