/**
 * `@warifu/client/express`: idempotency keys for Express, and for anything else whose
 * handlers are `(req, res, next)` over Node's server.
 *
 * ```ts
 * app.use(authenticate, idempotent({ backend: client, consumer: "orders-api", principal: (req) => req.account }));
 * app.use(express.json());
 * ```
 *
 * A request that comes again with the same `Idempotency-Key` gets the first one's
 * response instead of a second run. A response is stored before its end is sent; one that
 * is larger than `responseBytesMax`, a stream, or one whose head the handler
 * flushes is sent as it is made, without its end until it is stored, and the connection
 * is cut when it is not. To a client of HTTP/1.0 a cut looks like an end, and to Node's
 * fetch too when the response says `Connection: close`.
 *
 * Put it before body parsers: it reads the body as it came, and parsers behind it find it
 * as if it had just come. A parser before it has to keep the bytes, as
 * `express.json({ verify: (req, _res, bytes) => { req.rawBody = bytes } })` does, or
 * `express.raw()`, or `rawBody: true` in NestJS. Where they are gone, every request is
 * answered 500 and the log names the fix. What changes a response for one client only belongs
 * before it too: authentication, CORS, compression.
 *
 * A handler that has begun is not ended because its client went away, and reads the body
 * all the same. Body parsers do not when they run later than the middleware by then: put
 * them directly behind it. What gives up by itself when the client is gone, as
 * `res.sendFile` and `pipeline` do, leaves the key as an error would. An error that it
 * passes on is answered by the error handlers behind it, and that answer is judged as any
 * other. Who takes the connection away (`res.socket`) takes the response away.
 *
 * @module
 */

import type { Request, RequestHandler } from "express";
import { Exchange } from "./http/exchange.js";
import { fromNode } from "./http/headers.js";
import { nodeStatusMax, serveNode } from "./http/node.js";
import { keepReadable, nodeView, readNodeBody } from "./http/node-request.js";
import { sendReply } from "./http/node-response.js";
import { type IdempotencyOptions, settingsOf } from "./http/options.js";

export * from "./http/shared.js";

/**
 * Returns the middleware.
 *
 * @throws TypeError that names all that is wrong with the options
 */
export function idempotent(options: IdempotencyOptions<Request>): RequestHandler {
  const settings = settingsOf(options, nodeStatusMax);
  return (request, response, next) => {
    const before = fromNode(response.getHeaders());
    const exchange = new Exchange(settings, nodeView(request, request.originalUrl || request.url), request, before);
    const restore = keepReadable(request);
    const begin = (): void => {
      restore();
      next();
    };
    const act = async (): Promise<void> => {
      const found = await exchange.find((max) => readNodeBody(request, max), request);
      if (found.found === "REFUSED") {
        sendReply(response, found.reply);
      } else if (found.found === "PASS") {
        begin();
      } else {
        const { responseBytesMax } = settings;
        await serveNode(exchange, { response, known: [request], before, responseBytesMax, begin });
      }
    };
    act().catch(next);
  };
}
