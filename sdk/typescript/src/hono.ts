/**
 * `@warifu/client/hono`: idempotency keys for Hono.
 *
 * ```ts
 * app.use("/orders/*", idempotent({ backend: client, consumer: "orders-api", principal: (c) => c.get("account") }));
 * ```
 *
 * A request that comes again with the same `Idempotency-Key` gets the first one's
 * response instead of a second run. A response is stored before its end is sent; one that
 * is larger than `responseBytesMax`, or a stream, is sent as it is made, without
 * its end until it is stored, and broken off when it is not.
 *
 * Put it before whatever reads the body: where it was read by something other than
 * `c.req.arrayBuffer()`, every request is answered 500. What changes a response for one
 * client only belongs before it too: authentication, CORS, compression. An error that the
 * handler throws is answered by `app.onError`, and that answer is judged as any other.
 *
 * @module
 */

import type { Context, Env, MiddlewareHandler } from "hono";
import { Exchange } from "./http/exchange.js";
import type { BodyRead } from "./http/unread.js";
import { fromFetch } from "./http/headers.js";
import { runsUnder } from "./http/judge.js";
import type { RequestView } from "./http/key.js";
import { type IdempotencyOptions, settingsOf } from "./http/options.js";
import { nodeView } from "./http/node-request.js";
import { readWebBody, requestWith, serveWeb, toResponse, webStatusMax, webView } from "./http/web.js";

export * from "./http/shared.js";

/**
 * Returns the middleware. `release`, `fail`, `grantOf` and `signalOf` take the context.
 *
 * @throws TypeError that names all that is wrong with the options
 */
export function idempotent<E extends Env = Env>(options: IdempotencyOptions<Context<E>>): MiddlewareHandler<E> {
  const settings = settingsOf(options, webStatusMax);
  return async (c, next) => {
    const { raw } = c.req;
    const before = fromFetch(c.newResponse(null).headers); // what others have set already
    const exchange = new Exchange<Context<E>>(settings, viewOf(c), c, before);
    const found = await exchange.find((max) => readBody(c, max), c);
    if (found.found === "REFUSED") {
      replace(c, toResponse(found.reply));
      return;
    }
    if (found.found === "PASS") {
      c.req.raw = requestWith(raw, exchange);
      await next();
      return;
    }
    const response = await serveWeb(exchange, {
      client: raw.signal,
      before,
      responseBytesMax: settings.responseBytesMax,
      repeats: false,
      handle: async (run) => {
        c.req.raw = requestWith(raw, exchange, run.signal);
        runsUnder(run, c, raw, c.req.raw);
        await next();
        return c.res;
      },
    });
    replace(c, response);
  };
}

/** Makes this the response, without what Hono would add of the one before. */
function replace(c: Context, response: Response): void {
  c.res = undefined;
  c.res = response;
}

/** Over Node's server its own request tells what was sent, before URL and Headers changed it. */
function viewOf<E extends Env>(c: Context<E>): RequestView {
  const env: unknown = c.env;
  const incoming = typeof env === "object" && env !== null && "incoming" in env ? env.incoming : undefined;
  return isIncoming(incoming) ? nodeView(incoming, incoming.url ?? "") : webView(c.req.raw);
}

function isIncoming(value: unknown): value is Parameters<typeof nodeView>[0] {
  return typeof value === "object" && value !== null && "rawHeaders" in value && Array.isArray(value.rawHeaders);
}

async function readBody<E extends Env>(c: Context<E>, max: number): Promise<BodyRead> {
  const kept: ArrayBuffer | undefined = await Promise.resolve(c.req.bodyCache.arrayBuffer);
  if (kept === undefined) return readWebBody(c.req.raw, max);
  return kept.byteLength > max ? { read: "TOO_LARGE" } : { read: "BODY", body: new Uint8Array(kept) };
}
