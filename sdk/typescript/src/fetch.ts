/**
 * `@warifu/client/fetch`: idempotency keys for fetch handlers in Next.js, edge runtimes, Deno, Bun and Node.
 *
 * ```ts
 * const createOrder = idempotent({ backend: client, consumer: "orders-api", principal }, handler);
 * export default { fetch: createOrder };
 * ```
 *
 * A request that repeats an `Idempotency-Key` gets the first response, and the handler does not run again. The
 * wrapper stores a response before it finishes sending it. If the response exceeds `responseBytesMax` or is a
 * stream, it is sent as it is written and only its end is held back.
 *
 * The wrapper stores all response headers except cookies, credentials and connection-specific ones. If a header must
 * be fresh on every response, add it outside the wrapper.
 *
 * @module
 */

import { Exchange } from "./http/exchange.js";
import { fromFetch } from "./http/headers.js";
import { attachRun } from "./http/key-action.js";
import { type IdempotencyOptions, settingsOf } from "./http/options.js";
import { restoreTarget, thrownResponse } from "./http/thrown-response.js";
import { readWebBody, requestWith, serveWeb, toResponse, webStatusMax, webView } from "./http/web-adapter.js";

export * from "./http/public-api.js";

/**
 * Wraps a handler with idempotency keys. The handler receives the request with a buffered body and a signal that
 * aborts when the lease is lost. Further arguments, such as a Cloudflare `env`, are passed through.
 *
 * A thrown Response counts as the handler's response, and so do the redirects and HTTP errors of Next.js, SvelteKit,
 * React Router, TanStack Start, Hono and h3. `principal` may also throw them. Its response is sent without a claim.
 *
 * @throws TypeError that lists every invalid option.
 */
export function idempotent<Rest extends readonly unknown[], R extends Request>(
  options: IdempotencyOptions<R>,
  handler: (request: R, ...rest: Rest) => Response | Promise<Response>,
): (request: R, ...rest: Rest) => Promise<Response>;
/** Wraps a handler that takes a plain Request. */
export function idempotent<Rest extends readonly unknown[]>(
  options: IdempotencyOptions<Request>,
  handler: (request: Request, ...rest: Rest) => Response | Promise<Response>,
): (request: Request, ...rest: Rest) => Promise<Response>;
export function idempotent<Rest extends readonly unknown[], R extends Request>(
  options: IdempotencyOptions<R>,
  handler: (request: R, ...rest: Rest) => Response | Promise<Response>,
): (request: R, ...rest: Rest) => Promise<Response> {
  const settings = settingsOf(options, webStatusMax);
  return async (request, ...rest) => {
    const exchange = new Exchange(settings, webView(request), request, new Map());
    const found = await exchange.identify((max, keep) => readWebBody(request, max, keep), request);
    if (found.found === "REFUSED") return restoreTarget(thrownResponse(found.error, request) ?? toResponse(found.reply));
    if (found.found === "PASS") {
      const response = await handler(requestWith(request, exchange), ...rest);
      if (request.method === "OPTIONS") exchange.observePreflight(fromFetch(response.headers));
      return response;
    }
    return serveWeb(exchange, {
      client: request.signal,
      outerHeaders: new Map(),
      limits: settings,
      canRerun: true,
      handle: async (run) => {
        const fresh = requestWith(request, exchange, run.signal);
        attachRun(run, request, fresh);
        try {
          const returned = await handler(fresh, ...rest);
          return thrownResponse(returned, request) ?? returned; // TanStack and React Router also return theirs
        } catch (error) {
          const response = thrownResponse(error, request);
          if (response === undefined) throw error;
          return response;
        }
      },
    }).then(restoreTarget);
  };
}
