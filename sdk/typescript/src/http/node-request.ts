/** A request of Node's server, and its body. */

import type { IncomingMessage } from "node:http";
import type { Readable } from "node:stream";
import { concat, copyOf } from "./bytes.js";
import type { BodyRead } from "./unread.js";
import type { RequestView } from "./key.js";

/** What body parsers leave on a request. */
export interface ParsedMessage extends IncomingMessage {
  readonly body?: unknown;
  /** Set by who keeps the bytes: `express.json({ verify: (req, _res, bytes) => { req.rawBody = bytes } })`. */
  readonly rawBody?: unknown;
}

/** The view of a request; `target` is the request line's, which routers rewrite. */
export function nodeView(request: IncomingMessage, target: string): RequestView {
  const raw = request.rawHeaders;
  return {
    method: request.method ?? "",
    target,
    joinsLines: raw.length === 0 || !("complete" in request), // not from a socket
    lines: (name) => {
      const lower = name.toLowerCase();
      const lines: string[] = [];
      for (let i = 0; i + 1 < raw.length; i += 2) {
        if (raw[i]?.toLowerCase() === lower) lines.push(raw[i + 1] ?? "");
      }
      // Lambda adapters, and middleware that supplies a header, set only `headers`.
      return lines.length > 0 ? lines : [request.headers[lower] ?? []].flat();
    },
  };
}

/** Bodies that were read here, so that a second middleware around the same handler has them. */
const bodies = new WeakMap<IncomingMessage, Uint8Array>();

/**
 * Reads a body that is not too long, and puts it back for whoever reads next. What a
 * parser kept as bytes (`rawBody`, or a `body` of bytes) is taken as it is; what was read
 * without a trace is READ_BEFORE. `source` is the stream that the parser will read.
 */
export async function readNodeBody(request: ParsedMessage, max: number, source: Readable = request): Promise<BodyRead> {
  const kept = [bodies.get(request), request.rawBody, request.body].find((b): b is Uint8Array => b instanceof Uint8Array);
  const declared = Number(request.headers["content-length"] ?? Number.NaN);
  if (declared > max || (kept !== undefined && kept.length > max)) return { read: "TOO_LARGE" };
  if (kept !== undefined) return { read: "BODY", body: copyOf(kept) };
  const none = declared === 0 || (Number.isNaN(declared) && request.headers["transfer-encoding"] === undefined);
  // Only HTTP/1 on a socket announces every body. An injected request has no `complete`.
  const announced = request.httpVersionMajor < 2 && "complete" in request;
  if (none && announced) return { read: "BODY", body: new Uint8Array() };
  if (source.readableDidRead || source.readableEnded) return { read: "READ_BEFORE" };
  const read = await readAll(source, max);
  if (read.read === "BODY") bodies.set(request, read.body);
  if (hasBody(request)) deferRequestDestroy(request);
  return read;
}

/**
 * serverless-express marks a request unreadable after the first `await`, and body parsers then skip
 * it. The returned function undoes that, as long as the body is still there.
 */
export function keepReadable(request: IncomingMessage): () => void {
  const { readable } = request;
  return () => {
    if (readable && !request.readable && !request.readableEnded) request.readable = true;
  };
}

/** The body was put back. */
export function hasBody(request: IncomingMessage): boolean {
  return (bodies.get(request)?.length ?? 0) > 0;
}

/**
 * Keeps the body for a handler that reads it when the client is gone: Node destroys the
 * request then, and what was put back with it.
 */
function deferRequestDestroy(request: IncomingMessage): void {
  const destroy = request.destroy.bind(request);
  request.destroy = (error) => {
    if (request.readableEnded || !request.socket.destroyed) return destroy(error);
    return request.once("end", () => destroy(error));
  };
}

/**
 * Reads all, and puts it back before the stream says that it has ended: a parser behind
 * this one finds it as if it had just come.
 */
function readAll(request: Readable, max: number): Promise<BodyRead> {
  return new Promise((resolve) => {
    const parts: Uint8Array[] = [];
    let size = 0;
    const finish = (read: BodyRead): void => {
      request.off("readable", onReadable).off("end", onReadable).off("error", onBroken).off("aborted", onBroken).off("close", onBroken);
      resolve(read);
    };
    const onBroken = (): void => {
      finish({ read: "BROKEN" });
    };
    const onReadable = (): void => {
      // Reading an empty stream would end it, and a parser would then wait for its "end" forever.
      while (request.readableLength > 0) {
        const part: unknown = request.read();
        if (!(part instanceof Uint8Array)) break;
        parts.push(part);
        size += part.length;
        if (size > max) {
          finish({ read: "TOO_LARGE" });
          request.resume(); // as Node does with a body that nobody reads: the connection can be used again
          return;
        }
      }
      if (!hasArrived(request)) return;
      const body = concat(parts);
      if (size > 0) request.unshift(body);
      finish({ read: "BODY", body });
    };
    if (hasArrived(request) && request.readableLength === 0) {
      onReadable();
      return;
    }
    request.on("readable", onReadable).on("end", onReadable).on("error", onBroken).on("aborted", onBroken).on("close", onBroken);
    if (request.destroyed) onBroken();
  });
}

/**
 * Whether the whole body has arrived, read or not. A plain stream, such as Fastify's injected
 * request, has no public flag for that before "end", which is too late to put the body back.
 */
function hasArrived(request: Readable & { readonly _readableState?: { readonly ended: boolean } }): boolean {
  return request._readableState?.ended === true;
}
