// A Worker with one client at module scope. Every effect is a request to the test.

import { env } from "cloudflare:workers";
import { createClient } from "@warifu/client";
import { idempotent } from "@warifu/client/fetch";
import { idempotent as honoIdempotent } from "@warifu/client/hono";
import { jwtPrincipal } from "@warifu/client/jwt";
import { createReceiver, headerKey } from "@warifu/client/webhook";
import { Hono } from "hono";

const { url, apiKey, backend, consumer, leaseMs, waitMs } = env.SETTINGS;
const client = createClient({ url, apiKey });
const options = { backend: client, consumer, principal: () => "ann", leaseMs, waitMs };
const keyOf = (request) => request.headers.get("idempotency-key");
const effect = async (key) => (await fetch(`${backend}/effect/${key}`)).text();
const handler = async (request) => new Response(await effect(keyOf(request)));
const stream = (request) => {
  const pull = async (out) => {
    out.enqueue(new TextEncoder().encode(await effect(keyOf(request))));
    out.close();
  };
  return new Response(new ReadableStream({ pull }), { headers: { "content-type": "text/event-stream" } });
};
const principal = jwtPrincipal({ jwksUrl: `${backend}/jwks`, anyIssuer: true, anyAudience: true });
const receiver = createReceiver({
  backend: client, consumer, sender: () => "shop", id: headerKey("Idempotency-Key"), handle: ({ id }) => effect(id),
});

const routes = {
  fetch: idempotent(options, handler),
  stream: idempotent(options, stream),
  jwt: idempotent({ ...options, principal }, handler),
  hono: new Hono().use(honoIdempotent(options)).post("*", (c) => handler(c.req.raw)).fetch,
  webhook: (request) => receiver.fetch(request),
  do: async (request) => {
    const result = await client.do({ consumer, id: keyOf(request) }, async () => ({ body: await effect(keyOf(request)) }));
    return new Response(result.decision);
  },
  policy: async () => new Response((await client.policy(consumer)).onUnavailable),
  // The client counts a jump of the wall clock as time that has passed.
  skipMinute: () => {
    const now = Date.now;
    Date.now = () => now() + 60_000;
    return new Response();
  },
};

export default {
  fetch(request, _, context) {
    // Cloudflare ends a request 30 s after its response, or at its CPU limit. This does it when the test responds.
    if (request.headers.has("x-end")) context.waitUntil(fetch(`${backend}/end`).then(() => context.abort()));
    return routes[new URL(request.url).pathname.slice(1)](request);
  },
};
