/** A server freezes behind a TCP balancer. Clients have two tries, so the freeze may cost only one. */

import { afterAll, beforeAll, expect, test } from "vitest";
import { type ClientOptions, createClient } from "../../src/index.js";
import { http2Transport } from "../../src/node/http2.js";
import { startDev } from "../../src/testing/dev.js";
import { balance } from "../balancer.js";
import { hangTimeoutMs, waitUntil } from "../time.js";
import { grantOf } from "./harness.js";

const server = await startDev();
afterAll(() => server[Symbol.asyncDispose]());

// As long as possible for a busy machine, but below the 4 s after which an idle connection would be closed anyway.
const common = { apiKey: server.apiKey, tryTimeoutMs: 3500, retry: { tries: 2 } };
const transports: [string, (url: string) => ClientOptions][] = [
  ["node:http", (url) => ({ url })],
  ["fetch", (url) => ({ url, fetch, tryTimeoutMs: 5000 })], // the default, which outlasts Node's idle connections
  ["HTTP/2", (url) => ({ transport: http2Transport({ url }) })],
];

// The first use of a transport loads its code, which would hold up the tries of the concurrent tests.
beforeAll(async () => {
  for (const [id, options] of transports) {
    await using client = createClient({ ...common, ...options(server.url), tryTimeoutMs: hangTimeoutMs });
    await client.lookup("frozen", id);
  }
});

test.concurrent.each(transports)("%s retries on a new connection when its open ones freeze", async (id, options) => {
  using balancer = await balance(server.url);
  await using client = createClient({ ...common, ...options(balancer.url) });
  // This opens several connections, which all freeze.
  await Promise.all(Array.from({ length: 8 }, () => client.lookup("frozen", id)));
  balancer.freeze();
  expect(await client.lookup("frozen", id)).toMatchObject({ state: "ABSENT" });
  expect(await client.do({ consumer: "frozen", id }, () => ({}))).toMatchObject({ decision: "GRANTED" });
});

// Node's fetch has no way to avoid its idle connections, so it is left out.
test.concurrent.each(transports.filter(([id]) => id !== "fetch"))("%s hedges a renewal on a new connection", async (id, options) => {
  using balancer = await balance(server.url);
  await using client = createClient({ ...common, ...options(balancer.url), tryTimeoutMs: 20_000, retry: { tries: 1 } });
  await client.policy("frozen"); // so that no policy request is sent during the freeze
  const grant = grantOf(await client.claim({ consumer: "frozen", id: `renewed-${id}` }));
  await Promise.all(Array.from({ length: 8 }, () => client.lookup("frozen", id)));
  balancer.freeze();
  const frozenConnections = balancer.accepted();
  expect(await client.extend(grant)).toMatchObject({ fence: grant.fence });
  expect(balancer.hung()).toBe(1); // only the first request went to a frozen connection
  if (id === "HTTP/2") return; // its only connection has lost data
  // On a slow path, new handshakes would make every later call slower still.
  balancer.thaw();
  await client.lookup("frozen", id);
  await client.lookup("frozen", id); // a hedge that lost has ended by now
  // The last call used one of the connections from before the freeze.
  expect(balancer.latest()).toBeLessThanOrEqual(frozenConnections);
});

test.concurrent.each(transports)("%s times out a frozen TLS handshake and reconnects", async (id, options) => {
  using balancer = await balance(server.url);
  balancer.freeze(Infinity);
  await using client = createClient({ ...common, ...options(balancer.url.replace("http:", "https:")), tryTimeoutMs: 300 });
  await expect(client.lookup("frozen", id)).rejects.toMatchObject({ kind: "UNAVAILABLE" });
  await waitUntil(() => balancer.accepted() >= 2);
});

test.concurrent("an abandoned wait keeps its HTTP/2 connection", async () => {
  using balancer = await balance(server.url);
  await using client = createClient({ apiKey: server.apiKey, transport: http2Transport({ url: balancer.url }) });
  const event = { consumer: "frozen", id: "held" };
  await client.claim(event);
  await expect(client.claim(event, { waitMs: 20_000, timeoutMs: 200 })).rejects.toMatchObject({ kind: "UNAVAILABLE" });
  await client.claim(event);
  expect(balancer.accepted()).toBe(1);
});
