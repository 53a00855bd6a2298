/** Tests the HTTP transports against responses that are truncated, malformed or not from a Warifu server. */

import { create, toBinary } from "@bufbuild/protobuf";
import { once } from "node:events";
import type { IncomingMessage, RequestListener, ServerResponse } from "node:http";
import { type AddressInfo, Socket } from "node:net";
import process from "node:process";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import type { ClientOptions } from "../../src/index.js";
import { createClient, WarifuError } from "../../src/index.js";
import type { ErrorKind } from "../../src/index.js";
import { nodePost } from "../../src/transport/node-post.js";
import { BatchClaimResponseSchema, Decision } from "../../src/gen/warifu/v1/claim_pb.js";
import { ErrorInfoSchema, Reason } from "../../src/gen/warifu/v1/error_pb.js";
import { hangTimeoutMs, waitUntil } from "../time.js";
import { startHttp } from "../listen.js";
import { socketClosed } from "../sockets.js";

/** Starts a server that handles claims with `listener` and responds 404 to GetPolicy, and a client for it. */
async function startServer(listener: RequestListener, options: ClientOptions = {}) {
  const running = await startHttp((request, response) => {
    if (request.url?.endsWith("/GetPolicy") === true) response.writeHead(404).end();
    else listener(request, response);
  });
  // These servers never recover, so `close` need not wait to abandon an attempt.
  const oneTry = { retry: { tries: 1 }, tryTimeoutMs: hangTimeoutMs, closeTimeoutMs: 1 };
  const client = createClient({ url: `${running.url}/`, apiKey: "wf_test_key", ...oneTry, ...options });
  onTestFinished(async () => {
    await client.close();
    await running.close();
  });
  return { client, server: running.server };
}

const event = { consumer: "billing", id: "e" };

async function errorFrom(work: Promise<unknown>): Promise<WarifuError> {
  const error = await work.then(() => undefined, (e: unknown) => e);
  if (error instanceof WarifuError) return error;
  throw error;
}

function respondWith(
  status: number, type: string, body: string | Uint8Array, headers: Record<string, string> = {},
): RequestListener {
  return (_, response) => {
    response.writeHead(status, { "Content-Type": type, ...headers }).end(body);
  };
}

/** Declares a longer body than it sends, and then closes the connection. */
function respondTruncated(status: number, type: string, body: string | Uint8Array): RequestListener {
  return (_, response) => {
    response.writeHead(status, { "Content-Type": type, "Content-Length": "1000" });
    response.write(body, () => { response.destroy(); });
  };
}

/** Returns a valid BatchClaim response with the decision TOO_OLD. */
function validResponse(): Uint8Array {
  return toBinary(
    BatchClaimResponseSchema,
    create(BatchClaimResponseSchema, {
      results: [{
        result: {
          case: "claim",
          value: { decision: Decision.TOO_OLD, accepted: false, consumer: "billing", eventId: "e", protocolVersion: 1 },
        },
      }],
    }),
  );
}

const proto = "application/proto";
const json = "application/json";
const switching = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n";
/** One byte above the response size limit. */
const large = new Uint8Array((4 << 20) + 1);

/** The client uses node:http on Node, and fetch elsewhere. */
const transports: readonly (readonly [name: string, options: ClientOptions])[] = [
  ["node:http", {}],
  ["fetch", { fetch: globalThis.fetch }],
];

describe.each(transports)("%s", (_transport, transportOptions) => {
  const serve = (listener: RequestListener, options: ClientOptions = {}) =>
    startServer(listener, { ...transportOptions, ...options });

  describe("a response that is not from Warifu is classified, with an unknown outcome", () => {
    const rows: [name: string, listener: RequestListener, kind: ErrorKind, text?: string][] = [
      ["login page", respondWith(200, "text/html", "<html>"), "REPLY"],
      ["JSON for a success", respondWith(200, json, "{}"), "REPLY"],
      ["empty success", respondWith(200, proto, ""), "REPLY", "0 responses for 1 items"],
      ["invalid Protobuf", respondWith(200, proto, new Uint8Array([0xff, 0xff, 0xff])), "REPLY"],
      ["not found", respondWith(404, "text/plain", "no"), "REPLY"],
      ["a 500 page", respondWith(500, "text/html", "<html>oops"), "REPLY"],
      ["proxy without upstream", respondWith(502, "text/html", "bad gateway"), "UNAVAILABLE"],
      ["a plain 503", respondWith(503, "text/plain", "try later"), "UNAVAILABLE"],
      ["a 503 with HTML labeled as JSON", respondWith(503, json, "<html>"), "UNAVAILABLE"],
      ["a 503 with other JSON", respondWith(503, json, '{"error":"busy"}'), "UNAVAILABLE"],
      ["a 503 with a JSON array", respondWith(503, json, "[]"), "UNAVAILABLE"],
      ["a truncated 503", respondTruncated(503, json, '{"code":"unava'), "UNAVAILABLE"],
      ["a truncated 500", respondTruncated(500, json, '{"code":"inte'), "UNAVAILABLE"],
      ["gateway timeout", respondWith(504, "text/html", ""), "UNAVAILABLE"],
      ["too many requests", respondWith(429, "text/html", ""), "UNAVAILABLE"],
      ["a proxy's 401", respondWith(401, "text/html", ""), "UNAUTHENTICATED"],
      ["a proxy's 403", respondWith(403, "text/html", ""), "PERMISSION_DENIED"],
      ["redirect", respondWith(307, "text/html", "", { Location: "/elsewhere" }), "REPLY"],
      ["redirect to another method", respondWith(303, "text/html", "", { Location: "/elsewhere" }), "REPLY"],
      ["a truncated success", respondTruncated(200, proto, validResponse().subarray(0, 10)), "UNAVAILABLE"],
      ["a success that is truncated before its body", respondTruncated(200, proto, ""), "UNAVAILABLE"],
      ["connection that is reset", (request) => { request.socket.destroy(); }, "UNAVAILABLE"],
      ["a protocol switch", (request) => { request.socket.write(switching); }, "UNAVAILABLE"],
      ["an oversized success", respondWith(200, proto, large), "OVERLOADED", "too large"],
      ["an oversized 502", respondWith(502, "text/html", large), "UNAVAILABLE"],
      ["a server that does not speak HTTP", (request) => { request.socket.end("SSH-2.0-OpenSSH_9.2\r\n"); }, "UNAVAILABLE"],
    ];
    test.each(rows)("%s", async (...[, listener, kind, text]) => {
      const { client } = await serve((request, response) => {
        expect(request.url).not.toContain("elsewhere"); // following the redirect would leak the API key
        listener(request, response);
      });
      const error = await errorFrom(client.claim(event));
      expect(error).toMatchObject({ kind, outcomeUnknown: true, op: "claim" });
      if (text !== undefined) expect(error.message).toContain(text);
    });
  });

  test("a redirect is not followed", async () => {
    let requests = 0;
    const { client } = await serve((_, response) => {
      requests++;
      response.writeHead(307, { Location: "/elsewhere" }).end();
    }, { retry: { tries: 3, delayMinMs: 1 } });
    await errorFrom(client.claim(event));
    expect(requests).toBe(1);
  });

  test("a large result is copied, so that it does not retain the response's buffer", async () => {
    const body = new Uint8Array(900_000).fill(7);
    const { client } = await serve((request, response) => {
      void readAll(request).then(() => {
        const message = create(BatchClaimResponseSchema, {
          results: [{
            result: {
              case: "claim",
              value: {
                decision: Decision.DUPLICATE, accepted: true, consumer: "billing", eventId: "e", protocolVersion: 1,
                result: { outcome: 1, result: body },
              },
            },
          }],
        });
        response.writeHead(200, { "Content-Type": proto }).end(toBinary(BatchClaimResponseSchema, message));
      });
    });
    const claim = await client.claim(event);
    if (claim.decision !== "DUPLICATE") throw new Error(claim.decision);
    expect(claim.stored.body.length).toBe(body.length);
    expect(claim.stored.body.buffer.byteLength).toBe(body.length);
  });

  test("a response that is delimited by closing the connection is read in full", async () => {
    const { client } = await serve((request) => {
      request.socket.write(`HTTP/1.0 200 OK\r\nContent-Type: ${proto}\r\n\r\n`, () => request.socket.end(validResponse()));
    });
    await expect(client.claim(event)).resolves.toMatchObject({ decision: "TOO_OLD" });
  });

  test.each([
    ["IPv6", "::1", "http://[::1]"],
    ["capitals", "127.0.0.1", "HTTP://127.0.0.1"],
  ])("a URL may have %s, and a path", async (_, host, origin) => {
    const server = await startHttp((request, response) => {
      const found = request.url === "/a/b/warifu.v1.ClaimService/BatchClaim";
      response.writeHead(found ? 200 : 404, { "Content-Type": proto }).end(validResponse());
    }, host);
    const { port } = new URL(server.url);
    const client = createClient({
      url: `${origin}:${port}/a/b/`,
      apiKey: "k",
      retry: { tries: 1 },
      tryTimeoutMs: hangTimeoutMs,
      closeTimeoutMs: 1,
      ...transportOptions,
    });
    onTestFinished(async () => {
      await client.close();
      await server.close();
    });
    await expect(client.claim(event)).resolves.toMatchObject({ decision: "TOO_OLD" });
  });

  test("a claim succeeds after the server closes an idle connection", async () => {
    let served = 0;
    const { client, server } = await serve((_, response) => {
      served++;
      response.writeHead(200, { "Content-Type": proto }).end(validResponse());
    }, { retry: { tries: 3, delayMinMs: 1 } });
    await client.claim(event);
    server.closeAllConnections();
    await expect(client.claim(event)).resolves.toMatchObject({ decision: "TOO_OLD" });
    expect(served).toBe(2);
  });

  test("a request carries its key, content type and timeout, and reuses connections", async () => {
    const requests: IncomingMessage[] = [];
    const sockets = new Set<unknown>();
    const { client } = await serve((request, response) => {
      requests.push(request);
      sockets.add(request.socket);
      response.writeHead(200, { "Content-Type": proto }).end(validResponse());
    });
    for (let n = 0; n < 10; n++) await client.claim(event);
    expect(requests[0]?.headers).toMatchObject({
      authorization: "Bearer wf_test_key", "content-type": proto, "connect-timeout-ms": String(hangTimeoutMs), "connect-protocol-version": "1",
    });
    expect(requests[0]?.url).toBe("/warifu.v1.ClaimService/BatchClaim");
    expect(sockets.size).toBeLessThanOrEqual(2); // the policy request may open a second one
  });

  // A proxy may change the content type. The error must not then look like an outage with an unknown outcome.
  test.each([json, "application/json; charset=utf-8", "Application/JSON", "text/plain"])(
    "an error's details are decoded with the content type %s",
    async (type) => {
      const info = create(
        ErrorInfoSchema, { reason: Reason.STORE_FULL, requestId: "req-7", retryAfter: { seconds: 9n }, notApplied: true },
      );
      const base64 = (b: Uint8Array): string => Buffer.from(b).toString("base64").replace(/=+$/, "");
      const details = [{ type: "warifu.v1.ErrorInfo", value: base64(toBinary(ErrorInfoSchema, info)) }];
      const { client } = await serve(
        respondWith(503, type, JSON.stringify({ code: "unavailable", message: "told by the server", details })),
      );
      expect(await errorFrom(client.claim(event))).toMatchObject({
        kind: "UNAVAILABLE", reason: "STORE_FULL", requestId: "req-7", retryAfterMs: 9000, notApplied: true,
        code: "unavailable", detail: "told by the server",
      });
    },
  );

  test.each([
    ["a gateway's RetryInfo", "google.rpc.RetryInfo", new Uint8Array([0x0a, 0x02, 0x08, 0x03]), 3000],
    ["a corrupt RetryInfo", "google.rpc.RetryInfo", new Uint8Array([0x0a, 0x09, 0x08, 0x03]), 0],
    ["a corrupt ErrorInfo", "warifu.v1.ErrorInfo", new Uint8Array([0xff]), 0],
  ])("a 503 with %s is UNAVAILABLE, with a retry delay only if it is readable", async (_, type, value, retryAfterMs) => {
    const details = [{ type, value: Buffer.from(value).toString("base64") }];
    const { client } = await serve(respondWith(503, json, JSON.stringify({ code: "unavailable", details })));
    expect(await errorFrom(client.claim(event))).toMatchObject({ kind: "UNAVAILABLE", retryAfterMs, notApplied: false });
  });

  test("a refused connection is UNAVAILABLE and not applied", async () => {
    const { client, server } = await serve(() => undefined);
    server.close();
    expect(await errorFrom(client.claim(event))).toMatchObject({ kind: "UNAVAILABLE", notApplied: true, code: "unavailable" });
  });

  test.each(["connect", "getaddrinfo"])("a failure in %s is not applied", async (syscall) => {
    const cause = Object.assign(new Error("unreachable"), { code: "EHOSTUNREACH", syscall });
    const fetch = (): Promise<Response> => Promise.reject(new TypeError("fetch failed", { cause }));
    const { client } = await serve(() => undefined, { fetch });
    expect(await errorFrom(client.claim(event))).toMatchObject({ kind: "UNAVAILABLE", notApplied: true, detail: "unreachable" });
  });

  test.each([
    ["every address fails to connect", ["connect", "connect"], true, "unreachable by connect"],
    ["one address fails after connecting", ["connect", "read"], false, "unreachable by read"],
  ])("an AggregateError is not applied only if nothing was sent: %s", async (_, syscalls, notApplied, detail) => {
    const errors = syscalls.map((syscall) => Object.assign(new Error(`unreachable by ${syscall}`), { syscall }));
    const fetch = (): Promise<Response> => Promise.reject(new TypeError("fetch failed", { cause: new AggregateError(errors) }));
    const { client } = await serve(() => undefined, { fetch });
    expect(await errorFrom(client.claim(event))).toMatchObject({ kind: "UNAVAILABLE", notApplied, detail });
  });

  test("a request to a silent server ends on timeout or abort", async () => {
    const unanswered: ServerResponse[] = [];
    const { client } = await serve((_, response) => { unanswered.push(response); }, { tryTimeoutMs: 30 });
    expect(await errorFrom(client.claim(event))).toMatchObject({
      kind: "UNAVAILABLE", code: "deadline_exceeded", notApplied: false,
    });
    const caller = new AbortController();
    const aborted = errorFrom(client.claim({ ...event, id: "f" }, { signal: caller.signal, waitMs: 1 }));
    caller.abort(new Error("no time"));
    expect(await aborted).toMatchObject({ kind: "CANCELED", cause: new Error("no time") });
  });
});

async function readAll(request: IncomingMessage): Promise<void> {
  await request.forEach(() => undefined);
}

test("node:http closes the socket when the caller aborts", async () => {
  const requests: IncomingMessage[] = [];
  let closed = 0;
  const { client } = await startServer((request, response) => {
    requests.push(request);
    if (requests.length > 1) response.writeHead(404).end(); // the request that abandons the claim
    else request.socket.once("close", () => closed++);
  }, { tryTimeoutMs: Infinity }); // so that only the abort closes the socket
  const caller = new AbortController();
  const aborted = errorFrom(client.claim(event, { signal: caller.signal, waitMs: 1 }));
  await waitUntil(() => requests.length === 1);
  caller.abort(new Error("no time"));
  expect(await aborted).toMatchObject({ kind: "CANCELED", cause: new Error("no time") });
  await waitUntil(() => closed === 1);
});

test("node:http fails immediately on a protocol switch", async () => {
  const { client } = await startServer((request) => { request.socket.write(switching); });
  expect(await errorFrom(client.claim(event))).toMatchObject({ code: "unavailable", detail: "closed without a response" });
});

test("node:http closes idle connections when the client closes", async () => {
  const { client, server } = await startServer((_, response) => {
    response.writeHead(200, { "Content-Type": proto }).end(validResponse());
  });
  // Without idle timeouts on either side, only close() can end a connection.
  const idleTimer = vi.spyOn(Socket.prototype, "setTimeout").mockReturnThis();
  onTestFinished(() => { idleTimer.mockRestore(); });
  const ends: Promise<unknown>[] = [];
  server.on("connection", (socket) => { ends.push(socketClosed(socket)); });
  await client.claim(event);
  expect(ends.length).toBeGreaterThan(0);
  await client.close();
  await Promise.all(ends);
});

test("node:http uses TLS for an HTTPS URL in capitals", async () => {
  const { server } = await startServer(() => undefined);
  const { port } = server.address() as AddressInfo; // it listens on TCP
  const handshakeError = once(server, "clientError");
  const client = createClient({ url: `HTTPS://127.0.0.1:${port}`, apiKey: "k", retry: { tries: 1 }, closeTimeoutMs: 1 });
  onTestFinished(() => client.close());
  expect(await errorFrom(client.claim(event))).toMatchObject({ kind: "UNAVAILABLE" });
  const [, socket] = await handshakeError as [Error, Socket];
  socket.destroy();
});

test.each([
  ["Node", {}, true],
  ["Node without getBuiltinModule", { process: { ...process, getBuiltinModule: undefined } }, false],
  ["Bun", { process: { ...process, versions: { ...process.versions, bun: "1.4.5" } } }, false],
  ["Deno", { process: { ...process, versions: { ...process.versions, deno: "2.9.6" } } }, false],
  ["a Cloudflare worker with Node compatibility", { navigator: { userAgent: "Cloudflare-Workers" } }, false],
  ["a browser", { process: undefined, navigator: { userAgent: "Mozilla/5.0" } }, false],
])("node:http is used only on real Node: %s", (_, globals, usesNodeHttp) => {
  for (const [name, value] of Object.entries(globals)) vi.stubGlobal(name, value);
  onTestFinished(() => { vi.unstubAllGlobals(); });
  expect(nodePost("http://127.0.0.1") !== undefined).toBe(usesNodeHttp);
});
