import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { createServer as createHttps } from "node:https";
import { type Socket, createServer } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { unaryCaller } from "../../src/transport/http.js";
import { nodePost } from "../../src/transport/node-post.js";
import { listen } from "../listen.js";

// A pre-shared key needs no certificate.
const psk = Buffer.alloc(32, 1);
const tls = { ciphers: "PSK", maxVersion: "TLSv1.2" } as const;

// The TLS handshake and the request have separate timeouts. If they shared one, every new connection on a slow path would be
// closed before its first response.
test.each([
  [4000, 4000, "answered"],
  [4000, 5000, "deadline_exceeded"],
])("after a handshake of %d ms, a request of %d ms is %s", async (handshakeMs, responseMs, expected) => {
  const front = createServer({ pauseOnConnect: true });
  const server = createHttps({ ...tls, pskCallback: () => psk });
  const url = `https://127.0.0.1:${await listen(front)}`;
  const pool = nodePost(url)!;
  const { options } = pool.agent as unknown as { options: object };
  Object.assign(options, tls, { pskCallback: () => ({ psk, identity: "test" }), checkServerIdentity: () => undefined });
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => {
    vi.useRealTimers();
    pool.close();
    front.close();
  });

  const result = unaryCaller(url, pool, () => undefined)("/call", undefined, new Uint8Array(), { timeoutMs: 5000 });
  const outcome = result.then(() => "answered", (error: unknown) => (error as { code: string }).code);
  const [socket] = (await once(front, "connection")) as [Socket];
  vi.advanceTimersByTime(handshakeMs);
  server.emit("connection", socket);
  const [, response] = (await once(server, "request")) as [unknown, ServerResponse];
  vi.advanceTimersByTime(responseMs);
  response.writeHead(200, { "content-type": "application/proto" }).end();
  expect([await outcome, vi.getTimerCount()]).toEqual([expected, 0]);
});
