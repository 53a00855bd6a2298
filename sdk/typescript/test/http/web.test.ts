import { Hono } from "hono";
import { describe, expect, it, vi } from "vitest";
import { WarifuError, type ErrorKind } from "../../src/api/error.js";
import type { Refusal, Stored } from "../../src/api/event.js";
import { fail, grantOf, idempotent, type IdempotencyOptions, release, signalOf, transactional } from "../../src/fetch.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";
import { backendReturning, grantFor, backendLosingCompletion, MemoryBackend, deferred, storedOf } from "./memory.js";

// Tests the idempotency middleware for fetch handlers and Hono. A run with an unknown outcome neither stores a response nor
// releases its key.
const warn = vi.fn();

function options<R>(change: Partial<IdempotencyOptions<R>> = {}): IdempotencyOptions<R> {
  return {
    backend: new MemoryBackend(),
    consumer: "orders",
    principal: () => "acme",
    logger: { debug: () => undefined, warn },
    ...change,
  };
}

function post(body: BodyInit | null = "x", headers: Readonly<Record<string, string>> = {}, signal?: AbortSignal): Request {
  const init = { method: "POST", body, duplex: "half", headers: { "Idempotency-Key": "k1", ...headers } };
  return new Request("http://service/orders", signal === undefined ? init : { ...init, signal });
}

async function problemSlug(response: Response): Promise<string> {
  const { type, status } = (await response.json()) as { type: string; status: number }; // cast: a problem
  expect([status, response.headers.get("content-type")]).toStrictEqual([response.status, "application/problem+json"]);
  return type.replace(/.*#/, "");
}

const done = (): Response => new Response("done");

// Columns: the backend's decision, the problem type and the Retry-After header.
it.each<[Refusal["decision"], string, string | null]>([
  ["IN_PROGRESS", "in-flight", "2"], ["MISMATCH", "key-reused", null], ["IN_DOUBT", "in-doubt", "60"], ["TOO_OLD", "too-old", null],
])("the decision %s gives the problem %s without running the handler", async (decision, slug, retryAfter) => {
  const common = { accepted: false, local: false, expiresAt: undefined };
  const handler = vi.fn(done);
  const result = decision === "IN_PROGRESS" || decision === "IN_DOUBT"
    ? { decision, ...common, retryAfterMs: 1500 }
    : { decision, ...common };
  const got = await idempotent(options({ backend: backendReturning(result) }), handler)(post());
  expect([await problemSlug(got), got.headers.get("retry-after")]).toStrictEqual([slug, retryAfter]);
  expect(handler).not.toHaveBeenCalled();
}); // prettier-ignore

it.each<[ErrorKind | "", string]>([
  ["UNAVAILABLE", "unavailable"], ["OVERLOADED", "unavailable"], ["QUOTA_EXCEEDED", "unavailable"], ["CLOSED", "unavailable"], ["", "unavailable"],
  ["INVALID", "internal"], ["UNAUTHENTICATED", "internal"], ["PERMISSION_DENIED", "internal"], ["UNKNOWN_CONSUMER", "internal"],
  ["REPLY", "internal"], ["INTERNAL", "internal"],
])("the error %s gives the problem %s without leaking its details", async (kind, slug) => {
  const error = kind === "" ? new Error("secret") : new WarifuError({ op: "do", kind, detail: "secret" });
  const got = await idempotent(options({ backend: backendReturning(error) }), done)(post());
  expect(await got.clone().text()).not.toContain("secret");
  expect(await problemSlug(got)).toBe(slug);
}); // prettier-ignore

// The Go middleware tests the same cases.
// Columns: name, stored result, status, body or problem type, and the Idempotent-Body-Omitted header.
const httpMetadata = { "http-status": "402", "http-header": "X-A=1" };
it.each<[string, Partial<Stored>, number, string, string]>([
  ["a stored response", { outcome: "REJECTED", metadata: httpMetadata, body: new TextEncoder().encode("no") }, 402, "no", ""],
  [
    "a response whose body was shredded", { outcome: "REJECTED", metadata: httpMetadata, omitted: "SHREDDED" }, 402, "",
    "SHREDDED",
  ],
  [
    "a response whose body was too large",
    { metadata: { ...httpMetadata, "http-sha256": "x" }, body: new TextEncoder().encode("no") }, 402, "", "TOO_LARGE",
  ],
  ["only the status", { metadata: { "http-status": "500" }, omitted: "SHREDDED" }, 500, "", "SHREDDED"],
  ["only a redirect's status", { metadata: { "http-status": "303" }, omitted: "SHREDDED" }, 410, "response-gone", ""],
  ["a result from an operator", { body: new TextEncoder().encode("paid"), contentType: "text/plain" }, 200, "paid", ""],
  ["a success without a result", { omitted: "STORE_FULL" }, 200, "", "STORE_FULL"],
  ["a rejection without a result", { outcome: "REJECTED", omitted: "STORE_FULL" }, 410, "response-gone", ""],
  ["an unprotected run with an unknown result", { omitted: "UNPROTECTED" }, 410, "response-gone", ""],
  ["a status below 100", { metadata: { ...httpMetadata, "http-status": "99" } }, 410, "response-gone", ""],
  ["a status above 599", { metadata: { ...httpMetadata, "http-status": "600" } }, 410, "response-gone", ""],
  ["a corrupt header", { metadata: { ...httpMetadata, "http-header": "%" } }, 410, "response-gone", ""],
  ["a corrupt expiry", { metadata: { ...httpMetadata, "http-expires": "x" } }, 410, "response-gone", ""],
])("the replay of %s", async (_name, stored, status, text, omitted) => {
  const result = { decision: "DUPLICATE", accepted: true, local: false, expiresAt: undefined, stored: storedOf(stored), ownAttempt: false } as const;
  const got = await idempotent(options({ backend: backendReturning(result) }), done)(post());
  expect([got.status, got.headers.get("idempotent-replayed"), got.headers.get("idempotent-body-omitted") ?? ""]).toStrictEqual([status, "true", omitted]);
  if (status === 410) expect(await problemSlug(got)).toBe(text);
  else expect(await got.text()).toBe(text);
});

describe("handlers", () => {
  it("get the buffered request, its grant and any extra arguments", async () => {
    const handler = idempotent(options(), async (request: Request, env: { readonly name: string }) => {
      expect([grantOf(request)?.consumer, signalOf(request)?.aborted, request.signal.aborted]).toStrictEqual(["orders", false, false]);
      return new Response(`${env.name} ${await request.text()} ${String(request.headers.get("x-a"))}`);
    });
    expect(await (await handler(post("x", { "x-a": "1" }), { name: "env" })).text()).toBe("env x 1");
  });

  it("that throw have an unknown outcome, and the error reaches the runtime", async () => {
    const backend = new MemoryBackend();
    const error = new Error("boom");
    await expect(idempotent(options({ backend }), () => { throw error; })(post())).rejects.toBe(error);
    expect(backend.unknownOutcomes).toMatchObject([{ cause: error }]);
  });

  it("see the request's signal abort when the lease is lost", async () => {
    const backend = new MemoryBackend();
    const handler = idempotent(options({ backend }), (request) => {
      backend.lease.abort(new Error("lost"));
      return new Response(String(request.signal.aborted));
    });
    expect(await (await handler(post())).text()).toBe("true");
  });

  it("can call release to free the key, or fail to mark the outcome unknown", async () => {
    const backend = new MemoryBackend();
    const results: unknown[] = [];
    const handler = idempotent(options({ backend }), (request) => {
      results.push(request.headers.has("x-fail") ? fail(request, new Error("db")) : release(request));
      return new Response("no", { status: 404 });
    });
    expect([(await handler(post())).headers.get("idempotency-expires"), backend.unknownOutcomes.length]).toStrictEqual([null, 0]);
    expect([
      (await handler(post("x", { "x-fail": "1" }))).status, backend.unknownOutcomes.length, backend.records.size,
    ]).toStrictEqual([404, 1, 0]);
    expect([...results, release({}), fail({}, "x")]).toStrictEqual([true, true, false, false]);
  });

  it("run again if the backend retries, unless the response has started streaming", async () => {
    const retryingBackend = (): IdempotencyOptions<Request>["backend"] => ({
      do: async (event, handle) => {
        const { signal: s } = new AbortController();
        await Promise.resolve(handle(grantFor(event), s)).catch(() => undefined);
        const stored = storedOf((await handle(grantFor(event), s)) ?? {});
        return { decision: "GRANTED", accepted: true, stored, expiresAt: undefined };
      },
    });
    let runs = 0;
    const handler = async (request: Request): Promise<Response> => new Response(`${String(++runs)} ${await request.text()}`);
    expect(await (await idempotent(options({ backend: retryingBackend() }), handler)(post())).text()).toBe("2 x");
    const streamed = await idempotent(options({ backend: retryingBackend(), responseBytesMax: 1 }), handler)(post());
    await expect(streamed.text()).rejects.toThrow();
    expect(runs).toBe(3); // 2 runs for the buffered response, and 1 for the streamed one
  });

  it("behind two stacked middlewares are claimed once", async () => {
    const backend = new MemoryBackend();
    const handler = idempotent(
      options({ backend }),
      idempotent(options({ backend }), async (request) => new Response(await request.text())),
    );
    expect(await (await handler(post())).text()).toBe("x");
    expect((await handler(post())).headers.get("idempotent-replayed")).toBe("true");
  });

  it("run in the transaction that stores their response", async () => {
    const store = new MemoryBackend();
    const backend = transactional<{ readonly name: string }>({
      apply: (event, run) => store.do(event, (_grant, s) => run({ name: "tx" }, s)),
      retentionMs: 60_000,
    });
    const handler = idempotent(options({ backend }), (request) => new Response(`${String(backend.txOf(request)?.name)} ${String(grantOf(request)?.consumer)}`));
    const first = await handler(post());
    expect([await first.text(), first.headers.has("idempotency-expires"), backend.txOf({})]).toStrictEqual(["tx orders", true, undefined]);
    expect((await handler(post())).headers.get("idempotent-replayed")).toBe("true");
  });

  it("that run unprotected get no Idempotency-Expires header", async () => {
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
  it("whose body was already read get an internal error", async () => {
    const request = post();
    await request.text();
    expect(await problemSlug(await idempotent(options(), done)(request))).toBe("internal");
  });

  it("whose body is truncated or too large are rejected", async () => {
    const broken = new ReadableStream({ pull: (out) => { out.error(new Error("gone")); } });
    expect(await problemSlug(await idempotent(options(), done)(post(broken)))).toBe("body-invalid");
    expect(await problemSlug(await idempotent(options({ requestBytesMax: 3 }), done)(post("1234")))).toBe("body-too-large");
  });

  it("without a valid principal are rejected before their body is read", async () => {
    for (const principal of [() => "", () => "\ud800", () => { throw new Error("secret"); }]) {
      const request = post();
      const got = await idempotent(options({ principal }), done)(request);
      expect([await problemSlug(got), request.bodyUsed]).toStrictEqual(["caller-unknown", false]);
    }
  });

  it("without an optional key pass through unchanged", async () => {
    const request = post();
    request.headers.delete("Idempotency-Key");
    const handler = vi.fn((r: Request) => new Response(String(r === request)));
    expect(await (await idempotent(options({ optional: true, requestBytesMax: 0 }), handler)(request)).text()).toBe("true");
  });

  it("that are already aborted pass the aborted signal to the backend, and log nothing", async () => {
    const claimed = vi.fn((aborted: unknown) => aborted);
    const backend: IdempotencyOptions<Request>["backend"] = {
      do: (_event, _handle, o) => {
        claimed(o?.signal?.aborted);
        return Promise.reject(new WarifuError({ op: "claim", kind: "CANCELED" }));
      },
    };
    warn.mockClear();
    expect(
      await problemSlug(await idempotent(options({ backend }), done)(post("x", {}, AbortSignal.abort()))),
    ).toBe("unavailable");
    expect(claimed).toHaveBeenCalledWith(true);
    expect(warn).not.toHaveBeenCalled();
  });
});

describe("responses", () => {
  function streamOf(end: "close" | "error", ...texts: string[]): ReadableStream<Uint8Array> {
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
    const backend = new MemoryBackend();
    const handler = idempotent(
      options({ backend, responseBytesMax: 4 }),
      () => new Response(streamOf("close", "abc", "def", "g"), { headers: { "content-length": "7" } }),
    );
    const reader = (await handler(post())).body?.getReader();
    let text = "";
    for (let part = await reader?.read(); part?.done === false; part = await reader?.read()) {
      text += new TextDecoder().decode(part.value);
      expect(backend.records.size, text).toBe(text.length < 7 ? 0 : 1);
    }
    expect(text).toBe("abcdefg");
  });

  it("that cannot be stored are truncated, or replaced by outcome-unknown", async () => {
    for (const headers of [{}, { "content-length": "6" }]) {
      const lost = backendLosingCompletion(new Error("commit failed"));
      const got = await idempotent(
        options({ backend: lost, responseBytesMax: 4 }), () => new Response(streamOf("close", "abc", "def"), { headers }),
      )(post());
      await expect(got.text()).rejects.toThrow("could not be stored");
    }
    expect(
      await problemSlug(
        await idempotent(options({ backend: backendLosingCompletion(new Error("commit failed")) }), done)(post()),
      ),
    ).toBe("outcome-unknown");
  });

  it("whose stream fails have an unknown outcome", async () => {
    const backend = new MemoryBackend();
    const broken = idempotent(options({ backend, responseBytesMax: 4 }), () => new Response(streamOf("error", "abc", "def")));
    await expect((await broken(post())).text()).rejects.toThrow("boom");
    await expect(idempotent(options({ backend }), () => new Response(streamOf("error", "abc")))(post())).rejects.toThrow("boom");
    expect([backend.unknownOutcomes.length, backend.records.size]).toStrictEqual([2, 0]);
  });

  it("that are shorter than their Content-Length fail", async () => {
    const got = await idempotent(
      options({ responseBytesMax: 4 }),
      () => new Response(streamOf("close", "abc", "def"), { headers: { "content-length": "9" } }),
    )(post());
    await expect(got.text()).rejects.toThrow("shorter");
  });

  it("are stored in full after the client cancels the stream", async () => {
    const letters = ["a", "b", "c", "d", "e", "f", "g", "h"];
    const backend = new MemoryBackend();
    const runEnded = deferred();
    const handler = idempotent(
      options({ backend }),
      () => new Response(streamOf("close", ...letters), { headers: { "content-type": "text/event-stream" } }),
    );
    const watched: IdempotencyOptions<Request>["backend"] = { do: (e, h) => backend.do(e, h).finally(runEnded.resolve) };
    const first = idempotent(
      options({ backend: watched }),
      () => new Response(streamOf("close", ...letters), { headers: { "content-type": "text/event-stream" } }),
    );
    const reader = (await first(post())).body?.getReader();
    await reader?.read();
    await reader?.cancel();
    await runEnded.promise;
    const again = await handler(post());
    expect([again.headers.get("idempotent-replayed"), await again.text()]).toStrictEqual(["true", "abcdefgh"]);
  });

  it.each<[string, () => Response]>([
    ["Response.error()", () => Response.error()],
    ["a locked body", () => { const used = new Response("x"); used.body?.getReader(); return used; }],
    ["undefined", () => undefined as unknown as Response], // cast: plain JavaScript
    ["a stream of strings", () => new Response(new ReadableStream({ start: (out) => { out.enqueue("5"); out.close(); } }))],
  ])("that are %s throw, and have an unknown outcome", async (_name, createResponse) => {
    const backend = new MemoryBackend();
    await expect(idempotent(options({ backend }), createResponse)(post())).rejects.toThrow();
    expect([backend.unknownOutcomes.length, backend.records.size]).toStrictEqual([1, 0]);
  });

  it("with an invalid status text throw", async () => {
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

  it("drop Transfer-Encoding when they have a Content-Length", async () => {
    for (const responseBytesMax of [1, 9]) {
      const headers = { "transfer-encoding": "chunked", "content-length": "4" };
      const got = await idempotent(options({ responseBytesMax }), () => new Response("done", { headers }))(post());
      expect([await got.text(), got.headers.get("transfer-encoding"), got.headers.get("content-length")]).toStrictEqual(["done", null, "4"]);
    }
  });

  it("keep their status text, and a 204 has no Content-Length", async () => {
    const got = await idempotent(options(), () => new Response(null, { status: 204, statusText: "Nothing" }))(post());
    expect([got.status, got.statusText, got.headers.has("content-length")]).toStrictEqual([204, "Nothing", false]);
  });
});

describe("hono", () => {
  it("regenerates the headers of outer middleware on a replay", async () => {
    let n = 0;
    const app = new Hono();
    app.use(async (c, next) => {
      c.header("X-Request-Id", String(++n));
      await next();
      c.header("X-After", String(n));
    });
    app.use(async (c, next) => {
      c.res.headers.set("Access-Control-Expose-Headers", "X-Request-Id"); // as Hono's cors middleware does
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

  it("responds to an error with onError, and the outcome is unknown", async () => {
    const backend = new MemoryBackend();
    const app = new Hono();
    app.onError((_error, c) => c.text("sorry", 500));
    app.use(honoIdempotent(options({ backend })));
    app.post("/orders", (c) => {
      expect(grantOf(c)?.consumer).toBe("orders");
      throw new Error("boom");
    });
    const got = await app.fetch(post());
    expect([got.status, await got.text(), backend.unknownOutcomes.length]).toStrictEqual([500, "sorry", 1]);
  });

  it("accepts a body that was read as bytes, and fails on one that was read as text", async () => {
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
