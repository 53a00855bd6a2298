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
import { expressApp, startRequest, closeAll, middlewareOptions, post, serve, problemSlug, warn } from "./apps.js";
import { grantFor, backendLosingCompletion, MemoryBackend, deferred } from "./memory.js";

// Tests the idempotency middleware for Express and Fastify. `post` always sends the key "k1", so a second call is a retry.
// A run with an unknown outcome neither stores a response nor releases its key.
afterEach(closeAll);

describe("request bodies", () => {
  const echo: express.RequestHandler = (req, res) => { res.type("text").send(JSON.stringify(req.body)); };
  const jsonWithRawBody = express.json({ verify: (req, _res, bytes) => { Object.assign(req, { rawBody: bytes }); } });

  it("reach later parsers, and have the same digest whether chunked or not", async () => {
    const url = await serve(expressApp({}, express.json(), echo));
    expect((await post(url, { body: ['{"a":', "1", "}"], headers: { "content-type": "application/json" } })).text).toBe('{"a":1}');
    expect((await post(url, { body: '{"a":1}', headers: { "content-type": "application/json" } })).headers.get("idempotent-replayed")).toBe("true");
    expect(
      problemSlug((await post(url, { body: '{"a":2}', headers: { "content-type": "application/json" } })).text),
    ).toBe("key-reused");
  });

  it("of 300 kB arrive complete", async () => {
    const url = await serve(
      expressApp({}, express.text({ limit: "1mb" }), (req, res) => {
        res.type("text").send(String((req.body as string).length));
      }),
    );
    expect((await post(url, { body: Array.from({ length: 30 }, () => "b".repeat(10_000)), headers: { "content-type": "text/plain" } })).text).toBe("300000");
  });

  it.each([["kept as rawBody", jsonWithRawBody], ["kept as bytes", express.raw({ type: () => true })]])(
    "that an earlier parser read still work if %s",
    async (_name, parser) => {
      const url = await serve(express().use(parser, idempotent(middlewareOptions()), (_req, res) => { res.send("done"); }));
      const json = { "content-type": "application/json" };
      expect((await post(url, { body: "{}", headers: json })).text).toBe("done");
      expect((await post(url, { body: "{}", headers: json })).headers.get("idempotent-replayed")).toBe("true");
      expect(problemSlug((await post(url, { body: "[]", headers: json })).text)).toBe("key-reused");
    },
  );

  it("that an earlier parser consumed give 500, and the log suggests rawBody", async () => {
    const handler = vi.fn();
    const url = await serve(express().use(express.json(), idempotent(middlewareOptions()), handler));
    const got = await post(url, { body: "{}", headers: { "content-type": "application/json" } });
    expect([got.status, problemSlug(got.text), got.text.includes("detail")]).toStrictEqual([500, "internal", false]);
    const logged = warn.mock.calls.at(-1)?.[1] as { error: Error }; // cast: the fields of a log line
    expect(logged.error.message).toContain("rawBody");
    expect(handler).not.toHaveBeenCalled();
  });

  it("that are truncated do not run the handler", async () => {
    const handler = vi.fn();
    const seen = deferred();
    const inner = expressApp({}, handler);
    const url = await serve((req, res) => {
      res.once("close", seen.resolve);
      inner(req, res);
    });
    const { port } = new URL(url);
    const socket = connect(Number(port), "127.0.0.1");
    await once(socket, "connect");
    socket.end("POST /orders HTTP/1.1\r\nHost: x\r\nIdempotency-Key: k1\r\nContent-Length: 9\r\n\r\nabc");
    await seen.promise;
    expect(handler).not.toHaveBeenCalled();
  });

  it("survive two stacked middlewares, which claim only once", async () => {
    const backend = new MemoryBackend();
    const url = await serve(
      expressApp({ backend }, idempotent(middlewareOptions({ backend })), express.text({ type: () => true }), (req, res) => {
        res.type("text").send(`got ${String(req.body)}`);
      }),
    );
    expect((await post(url)).text).toBe("got x");
    expect((await post(url)).headers.get("idempotent-replayed")).toBe("true");
  });
});

describe("handlers", () => {
  it("can get their grant and signal from the request", async () => {
    const url = await serve(
      expressApp({}, (req, res) => { res.json([String(grantOf(req)?.consumer), signalOf(req)?.aborted]); }),
    );
    expect((await post(url)).text).toBe('["orders",false]');
    expect([grantOf({}), signalOf({})]).toStrictEqual([undefined, undefined]);
  });

  it("that throw get the error handler's response, and have an unknown outcome", async () => {
    const backend = new MemoryBackend();
    // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the arguments
    const errorHandler: express.ErrorRequestHandler = (_error, _req, res, _next) => { res.status(500).send("sorry"); };
    const url = await serve(
      express().use(idempotent(middlewareOptions({ backend })), () => { throw new Error("boom"); }, errorHandler),
    );
    expect(await post(url)).toMatchObject({ status: 500, text: "sorry" });
    expect(backend.unknownOutcomes).toHaveLength(1);
  });

  // Express destroys the connection in this case, and the response never ends.
  it("that fail after a partial response have an unknown outcome", async () => {
    const backend = new MemoryBackend();
    const url = await serve(
      expressApp({ backend }, (_req, res, next) => {
        res.status(200).write("half");
        next(new Error("boom"));
      }).set("env", "test"),
    );
    await expect(post(url)).rejects.toThrow();
    await waitUntil(() => backend.unknownOutcomes.length === 1);
  });

  it("that destroy their response have an unknown outcome", async () => {
    const backend = new MemoryBackend();
    const url = await serve(expressApp({ backend }, (_req, res) => { res.write("half"); res.destroy(); res.end(); }));
    await expect(post(url)).rejects.toThrow();
    expect([backend.unknownOutcomes.length, backend.records.size]).toStrictEqual([1, 0]);
  });

  it("see headersSent and writableEnded change as usual, although the response is buffered", async () => {
    const seen: unknown[] = [];
    const url = await serve(expressApp({}, (_req, res) => {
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

  it("get the finish event and the end callback after the response is stored", async () => {
    const order: string[] = [];
    const ended = deferred();
    const backend = new MemoryBackend();
    const url = await serve(expressApp({ backend }, (_req, res) => {
      res.once("finish", () => order.push(`finish, ${String(backend.records.size)} kept`));
      res.end("done", () => { order.push("callback"); ended.resolve(); });
    }));
    await post(url);
    await ended.promise;
    expect(order.sort()).toStrictEqual(["callback", "finish, 1 kept"]);
  });

  it("send trailers in the first response, but not in a replay", async () => {
    const url = await serve(
      expressApp({}, (_req, res) => {
        res.setHeader("Trailer", "X-Sum");
        res.write("body");
        res.addTrailers({ "X-Sum": "6" });
        res.end();
      }),
    );
    const trailers = async (): Promise<unknown> => {
      const { response } = startRequest(url);
      const message = await response;
      await once(message.resume(), "end");
      return message.trailers["x-sum"];
    };
    expect([await trailers(), await trailers()]).toStrictEqual(["6", undefined]);
  });

  it("work with a body-transforming middleware on either side", async () => {
    // Wraps write and end, as the compression middleware does.
    const upper: express.RequestHandler = (_req, res, next) => {
      const write: unknown = Reflect.get(res, "write");
      const end: unknown = Reflect.get(res, "end");
      const put = (chunk: Uint8Array | string): boolean =>
        // Cast: the original function.
        Boolean(Reflect.apply(write as () => boolean, res, [Buffer.from(chunk).toString().toUpperCase()]));
      res.write = put as typeof res.write; // casts: the other overloads are unused
      res.end = ((chunk?: Uint8Array | string): typeof res => {
        res.removeHeader("Content-Length");
        if (chunk !== undefined) put(chunk);
        Reflect.apply(end as () => typeof res, res, []); // cast: the original function
        return res;
      }) as typeof res.end;
      next();
    };
    const handler: express.RequestHandler = (_req, res) => { res.set("Content-Type", "text/plain"); res.end("done"); };
    const inside = await serve(expressApp({}, upper, handler));
    const outside = await serve(express().use(upper, idempotent(middlewareOptions()), handler));
    for (const url of [inside, inside, outside, outside]) expect((await post(url)).text).toBe("DONE");
  });
});

describe("a client that disconnects", () => {
  it("during the claim does not get its handler run, and the grant is released", async () => {
    const handler = vi.fn();
    const claimed = deferred();
    const runEnded = deferred();
    let thrown: unknown;
    const url = await serve(expressApp({
      backend: {
        do: async (event, handle, o) => {
          claimed.resolve();
          await new Promise((resolve) => o?.signal?.addEventListener("abort", resolve));
          try {
            await handle(grantFor(event), new AbortController().signal);
          } catch (error) {
            thrown = error;
          }
          runEnded.resolve();
          throw new WarifuError({ op: "claim", kind: "CANCELED" });
        },
      },
    }, handler));
    const { disconnect } = startRequest(url);
    await claimed.promise;
    disconnect();
    await runEnded.promise;
    expect(handler).not.toHaveBeenCalled();
    expect(thrown).toMatchObject({ name: "RetryableError" });
  });

  it("during a stream gets the complete body on retry", async () => {
    const socketClosed = deferred();
    const runEnded = deferred();
    const backend = new MemoryBackend();
    let closes = 0;
    const url = await serve(expressApp({ backend }, async (req, res) => {
      res.on("close", () => { closes++; });
      res.type("text").flushHeaders();
      req.socket.once("close", socketClosed.resolve);
      const parts = async function* (): AsyncGenerator<string> {
        yield "first ";
        await socketClosed.promise;
        for (let i = 0; i < 100; i++) yield "b".repeat(1000);
      };
      // Rejects for the disconnect only after the response is stored.
      await pipeline(Readable.from(parts()), res).catch(runEnded.resolve);
    }));
    const { disconnect, response } = startRequest(url);
    await once((await response), "data");
    disconnect();
    await runEnded.promise;
    const again = await post(url);
    // The body is "first " and 100 chunks of 1000 bytes.
    expect([again.headers.get("idempotent-replayed"), again.text.length]).toStrictEqual(["true", 100_006]);
    expect(closes).toBe(1);
  });
});

it("a final response that could not be stored is replaced by 503 outcome-unknown", async () => {
  const lost = backendLosingCompletion(new WarifuError({ op: "do", kind: "UNAVAILABLE", retryAfterMs: 2500 }));
  const url = await serve(
    expressApp({ backend: lost }, (req, res) => {
      res.set({ "X-Order": "7", "Set-Cookie": "a=b" }).status(Number(req.path.slice(1))).end();
    }),
  );
  for (const path of ["/200", "/404"]) {
    const got = await post(url, { path });
    // The 200 gets the backend's 2500 ms, rounded up. The 404 is thrown as a rejection first, so it gets the default of 1 s.
    expect([got.status, problemSlug(got.text), got.headers.get("retry-after")]).toStrictEqual([
      503, "outcome-unknown", path === "/200" ? "3" : "1",
    ]);
    expect([got.headers.get("x-order"), got.headers.get("set-cookie")]).toStrictEqual([null, null]);
  }
  // Responses that are never stored are sent regardless.
  for (const status of [500, 429]) expect((await post(url, { path: `/${String(status)}` })).status).toBe(status);
});

it("headers from outer middleware are regenerated, not replayed", async () => {
  let n = 0;
  const id = (): string => String(++n);
  const outer: express.RequestHandler = (_req, res, next) => { res.set({ "X-Request-Id": id(), Vary: "Origin" }); next(); };
  const inExpress = await serve(
    express().use(outer, idempotent(middlewareOptions()), (_req, res) => { res.append("Vary", "Accept").send("x"); }),
  );
  const server = fastify();
  server.addHook("onRequest", (_req, reply, next) => {
    reply.headers({ "X-Request-Id": id(), Vary: "Origin" });
    next();
  });
  await server.register(idempotency, middlewareOptions());
  server.post("/orders", async (_req, reply) => reply.header("Vary", "Origin, Accept").send("x"));
  await server.ready();
  const inFastify = await serve((req, res) => { server.routing(req, res); });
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

  async function serveFastify(change: Change, addRoutes: (f: fastify.FastifyInstance) => void): Promise<string> {
    const server = fastify();
    await server.register(idempotency, middlewareOptions(change));
    addRoutes(server);
    await server.ready();
    return serve((req, res) => { server.routing(req, res); });
  }
  const json = { "content-type": "application/json" };

  it("a request that fails schema validation does not use up its key", async () => {
    const backend = new MemoryBackend();
    const schema = { body: { type: "object", required: ["a"] } };
    const url = await serveFastify({ backend }, (f) => {
      f.post("/orders", { schema }, (request, reply) => reply.send(request.body));
    });
    expect([(await post(url, { body: "{}", headers: json })).status, backend.records.size]).toStrictEqual([400, 0]);
    expect([(await post(url, { body: '{"a":1}', headers: json })).text, backend.records.size]).toStrictEqual(['{"a":1}', 1]);
    expect((await post(url, { body: '{"a":1}', headers: json })).headers.get("idempotent-replayed")).toBe("true");
  });

  it("handler and stream errors have an unknown outcome, and an oversized stream is sent in full", async () => {
    const backend = new MemoryBackend();
    const half = function* (): Generator<string> {
      yield "b".repeat(16);
      throw new Error("boom");
    };
    const url = await serveFastify({ backend, responseBytesMax: 10 }, (f) => {
      f.post("/boom", () => Promise.reject(new Error("boom")));
      f.post("/stream", async (_request, reply) => reply.send(Readable.from(["b".repeat(8), "b".repeat(8)])));
      f.post("/broken", async (_request, reply) => reply.send(Readable.from(half())));
    });
    expect([
      (await post(url, { path: "/boom", headers: json, body: "{}" })).status, backend.unknownOutcomes.length,
    ]).toStrictEqual([500, 1]);
    expect((await post(url, { path: "/stream", headers: json, body: "{}" })).text).toBe("b".repeat(16));
    expect((await post(url, { path: "/stream", headers: json, body: "{}" })).headers.get("idempotent-body-omitted")).toBe("TOO_LARGE");
    await expect(post(url, { path: "/broken", headers: json, body: "{}" })).rejects.toThrow();
    await waitUntil(() => backend.unknownOutcomes.length === 2);
  });

  it("invalid options fail the plugin's registration", async () => {
    await expect(async () => fastify().register(idempotency, middlewareOptions({ consumer: "a b" }))).rejects.toThrow("consumer");
  });
});
