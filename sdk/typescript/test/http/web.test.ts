import { Hono } from "hono";
import { describe, expect, it, vi } from "vitest";
import { WarifuError, type ErrorKind } from "../../src/api/error.js";
import type { Refusal, Stored } from "../../src/api/event.js";
import { fail, grantOf, idempotent, type IdempotencyOptions, release, signalOf, transactional } from "../../src/fetch.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";
import { answering, grantFor, losing, Memory, signal, storedOf } from "./memory.js";

const warn = vi.fn();

function options<R>(change: Partial<IdempotencyOptions<R>> = {}): IdempotencyOptions<R> {
  return { backend: new Memory(), consumer: "orders", principal: () => "acme", logger: { debug: () => undefined, warn }, ...change };
}

function post(body: BodyInit | null = "x", headers: Readonly<Record<string, string>> = {}, signal?: AbortSignal): Request {
  const init = { method: "POST", body, duplex: "half", headers: { "Idempotency-Key": "k1", ...headers } };
  return new Request("http://service/orders", signal === undefined ? init : { ...init, signal });
}

async function problem(response: Response): Promise<string> {
  const { type, status } = (await response.json()) as { type: string; status: number }; // cast: a problem
  expect([status, response.headers.get("content-type")]).toStrictEqual([response.status, "application/problem+json"]);
  return type.replace(/.*#/, "");
}

const done = (): Response => new Response("done");

// What the backend says of requests whose handler did not run.
it.each<[Refusal["decision"], string, string | null]>([
  ["IN_PROGRESS", "in-flight", "2"], ["MISMATCH", "key-reused", null], ["IN_DOUBT", "in-doubt", "60"], ["TOO_OLD", "too-old", null],
])("%s is %s", async (decision, slug, after) => {
  const answer = { accepted: false, local: false, expiresAt: undefined };
  const handler = vi.fn(done);
  const result = decision === "IN_PROGRESS" || decision === "IN_DOUBT" ? { decision, ...answer, retryAfterMs: 1500 } : { decision, ...answer };
  const got = await idempotent(options({ backend: answering(result) }), handler)(post());
  expect([await problem(got), got.headers.get("retry-after")]).toStrictEqual([slug, after]);
  expect(handler).not.toHaveBeenCalled();
}); // prettier-ignore

it.each<[ErrorKind | "", string]>([
  ["UNAVAILABLE", "unavailable"], ["OVERLOADED", "unavailable"], ["QUOTA_EXCEEDED", "unavailable"], ["CLOSED", "unavailable"], ["", "unavailable"],
  ["INVALID", "internal"], ["UNAUTHENTICATED", "internal"], ["PERMISSION_DENIED", "internal"], ["UNKNOWN_CONSUMER", "internal"],
  ["REPLY", "internal"], ["INTERNAL", "internal"],
])("the error %s is %s, and says no more", async (kind, slug) => {
  const error = kind === "" ? new Error("secret") : new WarifuError({ op: "do", kind, detail: "secret" });
  const got = await idempotent(options({ backend: answering(error) }), done)(post());
  expect(await got.clone().text()).not.toContain("secret");
  expect(await problem(got)).toBe(slug);
}); // prettier-ignore

// As TestWhatElseIsReplayed in Go.
const ours = { "http-status": "402", "http-header": "X-A=1" };
it.each<[string, Partial<Stored>, number, string, string]>([
  ["ours", { outcome: "REJECTED", metadata: ours, body: new TextEncoder().encode("no") }, 402, "no", ""],
  ["ours, shredded", { outcome: "REJECTED", metadata: ours, omitted: "SHREDDED" }, 402, "", "SHREDDED"],
  ["ours, too large", { metadata: { ...ours, "http-sha256": "x" }, body: new TextEncoder().encode("no") }, 402, "", "TOO_LARGE"],
  ["resolved by an operator", { body: new TextEncoder().encode("paid"), contentType: "text/plain" }, 200, "paid", ""],
  ["the outcome only", { omitted: "STORE_FULL" }, 200, "", "STORE_FULL"],
  ["a refusal only", { outcome: "REJECTED", omitted: "STORE_FULL" }, 410, "response-gone", ""],
  ["nobody knows what it left", { omitted: "UNPROTECTED" }, 410, "response-gone", ""],
  ["a broken status", { metadata: { ...ours, "http-status": "99" } }, 410, "response-gone", ""],
  ["a status that cannot be sent", { metadata: { ...ours, "http-status": "600" } }, 410, "response-gone", ""],
  ["a broken header", { metadata: { ...ours, "http-header": "%" } }, 410, "response-gone", ""],
  ["a broken expiry", { metadata: { ...ours, "http-expires": "x" } }, 410, "response-gone", ""],
])("%s is replayed", async (_name, stored, status, text, omitted) => {
  const result = { decision: "DUPLICATE", accepted: true, local: false, expiresAt: undefined, stored: storedOf(stored), ownAttempt: false } as const;
  const got = await idempotent(options({ backend: answering(result) }), done)(post());
  expect([got.status, got.headers.get("idempotent-replayed"), got.headers.get("idempotent-body-omitted") ?? ""]).toStrictEqual([status, "true", omitted]);
  if (status === 410) expect(await problem(got)).toBe(text);
  else expect(await got.text()).toBe(text);
});

describe("handlers", () => {
  it("get the request from memory, and what else came", async () => {
    const handler = idempotent(options(), async (request: Request, env: { readonly name: string }) => {
      expect([grantOf(request)?.consumer, signalOf(request)?.aborted, request.signal.aborted]).toStrictEqual(["orders", false, false]);
      return new Response(`${env.name} ${await request.text()} ${String(request.headers.get("x-a"))}`);
    });
    expect(await (await handler(post("x", { "x-a": "1" }), { name: "env" })).text()).toBe("env x 1");
  });

  it("that throw leave the key, and their error is the runtime's", async () => {
    const backend = new Memory();
    const error = new Error("boom");
    await expect(idempotent(options({ backend }), () => { throw error; })(post())).rejects.toBe(error);
    expect(backend.left).toMatchObject([{ cause: error }]);
  });

  it("are told when the lease is lost", async () => {
    const backend = new Memory();
    const handler = idempotent(options({ backend }), (request) => {
      backend.lease.abort(new Error("lost"));
      return new Response(String(request.signal.aborted));
    });
    expect(await (await handler(post())).text()).toBe("true");
  });

  it("can release and fail", async () => {
    const backend = new Memory();
    const results: unknown[] = [];
    const handler = idempotent(options({ backend }), (request) => {
      results.push(request.headers.has("x-fail") ? fail(request, new Error("db")) : release(request));
      return new Response("no", { status: 404 });
    });
    expect([(await handler(post())).headers.get("idempotency-expires"), backend.left.length]).toStrictEqual([null, 0]);
    expect([(await handler(post("x", { "x-fail": "1" }))).status, backend.left.length, backend.kept.size]).toStrictEqual([404, 1, 0]);
    expect([...results, release({}), fail({}, "x")]).toStrictEqual([true, true, false, false]);
  });

  it("run again where the backend says so, until something was sent", async () => {
    const twice = (): IdempotencyOptions<Request>["backend"] => ({
      do: async (event, handle) => {
        const { signal: s } = new AbortController();
        await Promise.resolve(handle(grantFor(event), s)).catch(() => undefined);
        const stored = storedOf((await handle(grantFor(event), s)) ?? {});
        return { decision: "GRANTED", accepted: true, stored, expiresAt: undefined };
      },
    });
    let runs = 0;
    const handler = async (request: Request): Promise<Response> => new Response(`${String(++runs)} ${await request.text()}`);
    expect(await (await idempotent(options({ backend: twice() }), handler)(post())).text()).toBe("2 x");
    const streamed = await idempotent(options({ backend: twice(), responseBytesMax: 1 }), handler)(post());
    await expect(streamed.text()).rejects.toThrow();
    expect(runs).toBe(3);
  });

  it("under two middlewares are under one", async () => {
    const backend = new Memory();
    const handler = idempotent(
      options({ backend }),
      idempotent(options({ backend }), async (request) => new Response(await request.text())),
    );
    expect(await (await handler(post())).text()).toBe("x");
    expect((await handler(post())).headers.get("idempotent-replayed")).toBe("true");
  });

  it("run in the transaction that stores their response", async () => {
    const store = new Memory();
    const backend = transactional<{ readonly name: string }>({
      apply: (event, run) => store.do(event, (_grant, s) => run({ name: "tx" }, s)),
      retentionMs: 60_000,
    });
    const handler = idempotent(options({ backend }), (request) => new Response(`${String(backend.txOf(request)?.name)} ${String(grantOf(request)?.consumer)}`));
    const first = await handler(post());
    expect([await first.text(), first.headers.has("idempotency-expires"), backend.txOf({})]).toStrictEqual(["tx orders", true, undefined]);
    expect((await handler(post())).headers.get("idempotent-replayed")).toBe("true");
  });

  it("run unprotected where the policy is to fail open, and nothing says that it is remembered", async () => {
    const backend = (unprotected: boolean): IdempotencyOptions<Request>["backend"] => ({
      policy: () => Promise.resolve({ retentionMs: 60_000 }),
      do: async (event, handle) => {
        const grant = unprotected ? ({ unprotected, consumer: event.consumer, eventId: event.id, attemptId: "a" } as const) : grantFor(event);
        const stored = storedOf((await handle(grant, new AbortController().signal)) ?? {});
        return unprotected ? { decision: "UNPROTECTED", accepted: true, stored } : { decision: "GRANTED", accepted: true, stored, expiresAt: undefined };
      },
    });
    for (const unprotected of [true, false]) {
      const got = await idempotent(options({ backend: backend(unprotected) }), done)(post());
      expect([await got.text(), got.headers.has("idempotency-expires")]).toStrictEqual(["done", !unprotected]);
    }
  });
});

describe("requests", () => {
  it("whose body was read before are refused", async () => {
    const request = post();
    await request.text();
    expect(await problem(await idempotent(options(), done)(request))).toBe("internal");
  });

  it("whose body breaks off, or is too long, are refused", async () => {
    const broken = new ReadableStream({ pull: (out) => { out.error(new Error("gone")); } });
    expect(await problem(await idempotent(options(), done)(post(broken)))).toBe("body-invalid");
    expect(await problem(await idempotent(options({ requestBytesMax: 3 }), done)(post("1234")))).toBe("body-too-large");
  });

  it("of nobody are refused, and their body is not read", async () => {
    for (const principal of [() => "", () => "\ud800", () => { throw new Error("secret"); }]) {
      const request = post();
      const got = await idempotent(options({ principal }), done)(request);
      expect([await problem(got), request.bodyUsed]).toStrictEqual(["caller-unknown", false]);
    }
  });

  it("without a key where none is needed are left alone", async () => {
    const request = post();
    request.headers.delete("Idempotency-Key");
    const handler = vi.fn((r: Request) => new Response(String(r === request)));
    expect(await (await idempotent(options({ optional: true, requestBytesMax: 0 }), handler)(request)).text()).toBe("true");
  });

  it("whose client has left ask nothing", async () => {
    const asked = vi.fn((aborted: unknown) => aborted);
    const backend: IdempotencyOptions<Request>["backend"] = {
      do: (_event, _handle, o) => {
        asked(o?.signal?.aborted);
        return Promise.reject(new WarifuError({ op: "claim", kind: "CANCELED" }));
      },
    };
    warn.mockClear();
    expect(await problem(await idempotent(options({ backend }), done)(post("x", {}, AbortSignal.abort())))).toBe("unavailable");
    expect(asked).toHaveBeenCalledWith(true);
    expect(warn).not.toHaveBeenCalled();
  });
});

describe("responses", () => {
  function parts(end: "close" | "error", ...texts: string[]): ReadableStream<Uint8Array> {
    const rest = texts.map((text) => new TextEncoder().encode(text));
    return new ReadableStream({
      pull: (out) => {
        const part = rest.shift();
        if (part !== undefined) out.enqueue(part);
        else if (end === "close") out.close();
        else out.error(new Error("boom"));
      },
    });
  }

  it("are stored before their end is sent", async () => {
    const backend = new Memory();
    const handler = idempotent(options({ backend, responseBytesMax: 4 }), () => new Response(parts("close", "abc", "def", "g"), { headers: { "content-length": "7" } }));
    const reader = (await handler(post())).body?.getReader();
    let text = "";
    for (let part = await reader?.read(); part?.done === false; part = await reader?.read()) {
      text += new TextDecoder().decode(part.value);
      expect(backend.kept.size, text).toBe(text.length < 7 ? 0 : 1);
    }
    expect(text).toBe("abcdefg");
  });

  it("that are not stored have no end", async () => {
    for (const headers of [{}, { "content-length": "6" }]) {
      const lost = losing(new Error("commit failed"));
      const got = await idempotent(options({ backend: lost, responseBytesMax: 4 }), () => new Response(parts("close", "abc", "def"), { headers }))(post());
      await expect(got.text()).rejects.toThrow("could not be stored");
    }
    expect(await problem(await idempotent(options({ backend: losing(new Error("commit failed")) }), done)(post()))).toBe("outcome-unknown");
  });

  it("that break leave the key", async () => {
    const backend = new Memory();
    const broken = idempotent(options({ backend, responseBytesMax: 4 }), () => new Response(parts("error", "abc", "def")));
    await expect((await broken(post())).text()).rejects.toThrow("boom");
    await expect(idempotent(options({ backend }), () => new Response(parts("error", "abc")))(post())).rejects.toThrow("boom");
    expect([backend.left.length, backend.kept.size]).toStrictEqual([2, 0]);
  });

  it("that are shorter than they declare are not whole", async () => {
    const got = await idempotent(options({ responseBytesMax: 4 }), () => new Response(parts("close", "abc", "def"), { headers: { "content-length": "9" } }))(post());
    await expect(got.text()).rejects.toThrow("shorter");
  });

  it("outlive their client", async () => {
    const letters = ["a", "b", "c", "d", "e", "f", "g", "h"];
    const backend = new Memory();
    const over = signal();
    const handler = idempotent(options({ backend }), () => new Response(parts("close", ...letters), { headers: { "content-type": "text/event-stream" } }));
    const watched: IdempotencyOptions<Request>["backend"] = { do: (e, h) => backend.do(e, h).finally(over.come) };
    const first = idempotent(options({ backend: watched }), () => new Response(parts("close", ...letters), { headers: { "content-type": "text/event-stream" } }));
    const reader = (await first(post())).body?.getReader();
    await reader?.read();
    await reader?.cancel();
    await over.came;
    const again = await handler(post());
    expect([again.headers.get("idempotent-replayed"), await again.text()]).toStrictEqual(["true", "abcdefgh"]);
  });

  it.each<[string, () => Response]>([
    ["an error", () => Response.error()],
    ["a body that was used", () => { const used = new Response("x"); used.body?.getReader(); return used; }],
    ["nothing", () => undefined as unknown as Response], // cast: plain JavaScript
    ["texts in a stream of bytes", () => new Response(new ReadableStream({ start: (out) => { out.enqueue("5"); out.close(); } }))],
  ])("that are %s fail, and leave the key", async (_name, make) => {
    const backend = new Memory();
    await expect(idempotent(options({ backend }), make)(post())).rejects.toThrow();
    expect([backend.left.length, backend.kept.size]).toStrictEqual([1, 0]);
  });

  it("that cannot be sent fail, once they are stored", async () => {
    const backend: IdempotencyOptions<Request>["backend"] = {
      do: async (event, handle) => {
        const stored = storedOf((await handle(grantFor(event), new AbortController().signal)) ?? {});
        return { decision: "GRANTED", accepted: true, stored, expiresAt: undefined };
      },
    };
    const bad = new Response("x");
    Object.defineProperty(bad, "statusText", { value: "\n" });
    await expect(idempotent(options({ backend }), () => bad)(post())).rejects.toThrow("statusText");
  });

  it("have no transfer coding beside their length", async () => {
    for (const responseBytesMax of [1, 9]) {
      const headers = { "transfer-encoding": "chunked", "content-length": "4" };
      const got = await idempotent(options({ responseBytesMax }), () => new Response("done", { headers }))(post());
      expect([await got.text(), got.headers.get("transfer-encoding"), got.headers.get("content-length")]).toStrictEqual(["done", null, "4"]);
    }
  });

  it("have their status line", async () => {
    const got = await idempotent(options(), () => new Response(null, { status: 204, statusText: "Nothing" }))(post());
    expect([got.status, got.statusText, got.headers.has("content-length")]).toStrictEqual([204, "Nothing", false]);
  });
});

describe("hono", () => {
  it("makes headers of others anew, before and after it", async () => {
    let n = 0;
    const app = new Hono();
    app.use(async (c, next) => {
      c.header("X-Request-Id", String(++n));
      await next();
      c.header("X-After", String(n));
    });
    app.use(async (c, next) => {
      c.res.headers.set("Access-Control-Expose-Headers", "X-Request-Id"); // as its cors does
      await next();
    });
    app.use(honoIdempotent(options()));
    app.post("/orders", async (c) => c.json(await c.req.json(), 201));
    const json = (await new Hono().get("/", (c) => c.json({})).request("/")).headers.get("content-type"); // depends on the version
    for (const run of ["1", "2"]) {
      const got = await app.fetch(post('{"a":1}', { "content-type": "application/json" }));
      expect([got.status, await got.text(), got.headers.get("content-type")]).toStrictEqual([201, '{"a":1}', json]);
      expect([got.headers.get("x-request-id"), got.headers.get("x-after"), got.headers.get("idempotent-replayed")]).toStrictEqual([run, run, run === "1" ? null : "true"]);
      expect(got.headers.get("access-control-expose-headers")).toContain("X-Request-Id, Idempotent-Replayed");
    }
  });

  it("answers errors by its own handler, and leaves the key", async () => {
    const backend = new Memory();
    const app = new Hono();
    app.onError((_error, c) => c.text("sorry", 500));
    app.use(honoIdempotent(options({ backend })));
    app.post("/orders", (c) => {
      expect(grantOf(c)?.consumer).toBe("orders");
      throw new Error("boom");
    });
    const got = await app.fetch(post());
    expect([got.status, await got.text(), backend.left.length]).toStrictEqual([500, "sorry", 1]);
  });

  it("takes a body that was kept, and refuses one that is gone", async () => {
    for (const [read, status] of [["arrayBuffer", 200], ["text", 500]] as const) {
      const app = new Hono();
      app.use(async (c, next) => {
        await c.req[read]();
        await next();
      });
      app.use(honoIdempotent(options()));
      app.post("/orders", async (c) => c.text(await c.req.text()));
      const got = await app.fetch(post());
      expect(got.status).toBe(status);
      if (status === 200) expect(await got.text()).toBe("x");
    }
  });
});
