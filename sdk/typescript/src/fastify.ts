/**
 * `@warifu/client/fastify`: idempotency keys for Fastify.
 *
 * ```ts
 * app.addHook("onRequest", authenticate);
 * await app.register(idempotency, { backend: client, consumer: "orders-api", principal: (req) => req.account });
 * ```
 *
 * A request that comes again with the same `Idempotency-Key` gets the first one's
 * response instead of a second run. A response is stored before its end is sent; one that
 * is larger than `responseBytesMax`, or a stream, is sent as it is made, without
 * its end until it is stored, and the connection is cut when it is not.
 *
 * It is for all routes of the instance that it is registered in, and for those declared
 * after it. Key, principal and body are looked at before the body is parsed: authenticate
 * in an `onRequest` hook. The key is claimed when the body has been parsed and validated,
 * before the handler, so that a request that is not valid uses up no key. Headers that
 * were set by then are made anew for every response; those of later hooks are the
 * handler's, and so is compression in an `onSend` hook. What is answered without the
 * handler passes `onSend` hooks by.
 *
 * @module
 */

import type { Readable } from "node:stream";
import type { FastifyPluginCallback, FastifyReply, FastifyRequest } from "fastify";
import { Exchange } from "./http/exchange.js";
import type { Found } from "./http/host.js";
import { fromNode } from "./http/headers.js";
import { nodeStatusMax, serveNode } from "./http/node.js";
import { nodeView, readNodeBody } from "./http/node-request.js";
import { sendReply } from "./http/node-response.js";
import { type IdempotencyOptions, type Reading, settingsOf } from "./http/options.js";
import type { Reply } from "./http/problem.js";

export * from "./http/shared.js";

/** A request that has been looked at. */
interface Begun {
  readonly exchange: Exchange<FastifyRequest>;
  readonly found: Found;
}

/**
 * The plugin; `register` fails with a TypeError that names all that is wrong with the
 * options.
 */
export const idempotency: FastifyPluginCallback<IdempotencyOptions<FastifyRequest>> = (app, options, done) => {
  let settings: Reading<FastifyRequest>;
  try {
    settings = settingsOf(options, nodeStatusMax);
  } catch (error) {
    done(error instanceof Error ? error : new Error(String(error)));
    return;
  }
  const begun = new WeakMap<FastifyRequest, Begun>();
  app.addHook("preParsing", (request, reply, payload, next) => {
    look(settings, request, reply, payload).then((b) => {
      if (b.found.found === "REFUSED") {
        answer(reply, b.found.reply, next);
        return;
      }
      if (b.found.found === "EVENT") begun.set(request, b);
      next();
    }, next);
  });
  app.addHook("preHandler", (request, reply, next) => {
    const b = begun.get(request);
    if (b === undefined) {
      next();
      return;
    }
    serveNode(b.exchange, {
      response: reply.raw,
      known: [request, request.raw],
      before: headersOf(reply),
      responseBytesMax: settings.responseBytesMax,
      begin: next,
      reply: (r) => {
        answer(reply, r, next);
      },
    }).catch(next);
  });
  done();
};
// The hooks are for the instance that registers the plugin, and not for one of its own.
Object.defineProperty(idempotency, Symbol.for("skip-override"), { value: true });

async function look(
  settings: Reading<FastifyRequest>,
  request: FastifyRequest,
  reply: FastifyReply,
  payload: Readable,
): Promise<Begun> {
  const view = nodeView(request.raw, request.originalUrl);
  const exchange = new Exchange(settings, view, request, headersOf(reply));
  const found = await exchange.find((max) => readNodeBody(request.raw, max, payload), request, request.raw);
  return { exchange, found };
}

/** What was set so far, by hooks and around Fastify. */
function headersOf(reply: FastifyReply): ReturnType<typeof fromNode> {
  return fromNode({ ...reply.raw.getHeaders(), ...reply.getHeaders() });
}

/** Answers in place of the handler. Headers that others set may be none that can be sent. */
function answer(reply: FastifyReply, r: Reply, fail: (error: Error) => void): void {
  try {
    sendReply(reply.raw, r);
  } catch (error) {
    fail(error instanceof Error ? error : new Error(String(error)));
    return;
  }
  reply.hijack();
}
