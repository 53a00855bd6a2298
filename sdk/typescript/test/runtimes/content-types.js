// Serves each kind of body without the middleware, through it, and as a replay. Prints what an HTTP client receives.

import process from "node:process";
import { createClient } from "@warifu/client";
import { idempotent } from "@warifu/client/fetch";
import { idempotent as honoIdempotent } from "@warifu/client/hono";
import { Hono } from "hono";

const { url, apiKey, name } = JSON.parse(process.argv[2]);
const client = createClient({ url, apiKey });
const options = { backend: client, consumer: "content-types", principal: () => name };
const handlers = {
  text: () => new Response("café"),
  long: () => new Response("é".repeat(200_000)),
  json: () => Response.json({ a: 1 }),
  blob: () => new Response(new Blob(["<p>"], { type: "text/html" })),
  params: () => new Response(new URLSearchParams("a=1")),
  bytes: () => new Response(Uint8Array.of(0xff, 0xfe)),
  empty: () => new Response(null),
};
const bare = (request) => handlers[request.headers.get("idempotency-key")]();
const routes = {
  "/bare": bare,
  "/fetch": idempotent(options, bare),
  "/hono": new Hono().use(honoIdempotent(options)).post("*", (c) => bare(c.req.raw)).fetch,
};
const server = globalThis.Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: (q) => routes[new URL(q.url).pathname](q) });
const received = {};
for (const kind of Object.keys(handlers)) {
  received[kind] = [];
  // A long body is replayed without its body.
  for (const path of kind === "long" ? ["bare", "fetch", "hono"] : ["bare", "fetch", "fetch", "hono", "hono"]) {
    const response = await fetch(new URL(path, server.url), { method: "POST", headers: { "Idempotency-Key": kind } });
    received[kind].push(`${response.status} ${response.headers.get("content-type")} ${(await response.text()).length}`);
  }
}
console.log(JSON.stringify(received));
await server.stop(true);
await client.close();
