/**
 * Reads the headers and body of a Node.js request, and leaves the body readable for later middleware. A request may be
 * synthetic: built by a Lambda adapter or a test helper, and not parsed from a socket.
 */

import type { IncomingMessage } from "node:http";
import type { Readable } from "node:stream";
import { concat, copyOf } from "./bytes.js";
import type { BodyRead, Collect } from "./request-body.js";
import type { RequestView } from "./key.js";

/** The properties that body parsers add to a request. */
export interface ParsedMessage extends IncomingMessage {
  readonly body?: unknown;
  /** Set by the app, as in `express.json({ verify: (req, _res, bytes) => { req.rawBody = bytes } })`. */
  readonly rawBody?: unknown;
}

/** Adapts a Node.js request. Pass its original path and query as `target`, because routers rewrite `request.url`. */
export function nodeView(request: IncomingMessage, target: string): RequestView {
  const raw = request.rawHeaders;
  return {
    method: request.method ?? "",
    target,
    joinsLines: raw.length === 0 || !("complete" in request), // synthetic requests join repeated headers into one line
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

/** Caches each body, in case the middleware is mounted twice. */
const bodies = new WeakMap<IncomingMessage, Uint8Array>();

/**
 * Reads a body of at most `max` bytes, and puts it back into `source` for a later parser. If an earlier parser kept the
 * bytes in `rawBody` or `body`, returns those. If a parser consumed them and kept no copy, returns READ_BEFORE.
 * With `collect`, the body is not put back.
 */
export async function readNodeBody(
  request: ParsedMessage,
  max: number,
  keep = false,
  source: Readable = request,
  collect?: Collect,
): Promise<BodyRead> {
  const kept = [bodies.get(request), request.rawBody, request.body].find((b): b is Uint8Array => b instanceof Uint8Array);
  const declared = Number(request.headers["content-length"] ?? Number.NaN);
  if (declared > max || (kept !== undefined && kept.length > max)) return { read: "TOO_LARGE" };
  if (kept !== undefined) return { read: "BODY", body: copyOf(kept) };
  const none = declared === 0 || (Number.isNaN(declared) && request.headers["transfer-encoding"] === undefined);
  // In HTTP/1, a request without Content-Length or Transfer-Encoding has no body. An HTTP/2 request may still have one,
  // and so may a synthetic request, which is recognized by its missing `complete` property.
  const announced = request.httpVersionMajor < 2 && "complete" in request;
  if (none && announced) return { read: "BODY", body: new Uint8Array() };
  if (source.readableDidRead || source.readableEnded) return { read: "READ_BEFORE" };
  // resume() discards the rest of a rejected body, so that the connection can be reused.
  if (collect) return collect(source.iterator({ destroyOnReturn: false })).finally(() => source.resume());
  // A stream from another library may lack the field that `hasArrived` reads, and the request would then hang.
  if (!("_readableState" in source)) throw new TypeError("warifu: the request's body must be a stream of node:stream");
  const read = await readAll(source, max, keep);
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

/** Whether `readNodeBody` read a non-empty body and put it back. */
export function hasBody(request: IncomingMessage): boolean {
  return (bodies.get(request)?.length ?? 0) > 0;
}

/** Keeps the body readable after a client disconnect, when Node would destroy the request and its buffer. */
function deferRequestDestroy(request: IncomingMessage): void {
  const destroy = request.destroy.bind(request);
  request.destroy = (error) => {
    if (request.readableEnded || !request.socket.destroyed) return destroy(error);
    return request.once("end", () => destroy(error));
  };
}

/** Reads the whole stream, and unshifts the data before "end" is emitted, so that a later parser can read it. */
function readAll(request: Readable, max: number, keep: boolean): Promise<BodyRead> {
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
          if (keep) request.unshift(concat(parts));
          else request.resume(); // discards the rest, so that the connection can be reused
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
 * Whether the whole body has arrived, read or not. It uses a private field, because the only public signal of a plain
 * stream (such as a request from Fastify's `inject`) is "end", which comes too late to put the body back.
 */
export function hasArrived(request: Readable & { readonly _readableState?: { readonly ended?: boolean } }): boolean {
  return request._readableState?.ended === true;
}
