/**
 * `@warifu/client/fetch`: idempotency keys for handlers of fetch requests, in workers,
 * Deno, Bun and Node.
 *
 * ```ts
 * const createOrder = idempotent({ backend: client, consumer: "orders-api", principal }, handler);
 * export default { fetch: createOrder };
 * ```
 *
 * A request that comes again with the same `Idempotency-Key` gets the first one's
 * response instead of a second run. A response is stored before its end is sent; one that
 * is larger than `responseBytesMax`, or a stream, is sent as it is made, without
 * its end until it is stored. Headers of an outer framework belong outside: all of the
 * response's are stored, but for those that never are.
 *
 * @module
 */

import { Exchange } from "./http/exchange.js";
import { runsUnder } from "./http/judge.js";
import { type IdempotencyOptions, settingsOf } from "./http/options.js";
import { readWebBody, requestWith, serveWeb, toResponse, webStatusMax, webView } from "./http/web.js";

export * from "./http/shared.js";

/**
 * Returns the handler under idempotency keys. It gets the request with its body from
 * memory and a signal that is aborted when the lease is lost; further arguments, such as
 * a worker's environment, are passed on.
 *
 * @throws TypeError that names all that is wrong with the options
 */
export function idempotent<Rest extends readonly unknown[]>(
  options: IdempotencyOptions<Request>,
  handler: (request: Request, ...rest: Rest) => Response | Promise<Response>,
): (request: Request, ...rest: Rest) => Promise<Response> {
  const settings = settingsOf(options, webStatusMax);
  return async (request, ...rest) => {
    const exchange = new Exchange(settings, webView(request), request, new Map());
    const found = await exchange.find((max) => readWebBody(request, max), request);
    if (found.found === "REFUSED") return toResponse(found.reply);
    if (found.found === "PASS") return handler(requestWith(request, exchange), ...rest);
    return serveWeb(exchange, {
      client: request.signal,
      before: new Map(),
      responseBytesMax: settings.responseBytesMax,
      repeats: true,
      handle: (run) => {
        const fresh = requestWith(request, exchange, run.signal);
        runsUnder(run, request, fresh);
        return handler(fresh, ...rest);
      },
    });
  };
}
