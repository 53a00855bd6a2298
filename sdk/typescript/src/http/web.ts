/** A response of a fetch handler, held back until it is stored. */

import { copyOf } from "./bytes.js";
import { restrictEncodings } from "./encoding.js";
import type { Exchange } from "./exchange.js";
import type { SendAction } from "./host.js";
import type { BodyRead } from "./unread.js";
import { changedHeaders, fromFetch, type HeaderLines, joined, set, toFetch, bodyAllowed } from "./headers.js";
import { declaredLength, BodyBuffer, streamAfterMs, isStreamType } from "./held.js";
import type { RunState } from "./judge.js";
import type { RequestView } from "./key.js";
import type { ResponseLimits } from "./options.js";
import type { Reply } from "./problem.js";
import { readStream } from "./read-stream.js";
import { abandonedStreamMs, Pacer, SlowClientTimer } from "./slow-client.js";
import type { CapturedResponse } from "./stored.js";

/** The largest status that a Response can have. */
export const webStatusMax = 599;

/** The view of a request; `target` where the runtime knows the request line better than its URL does. */
export function webView(request: Request, target?: string): RequestView {
  return {
    method: request.method,
    target: target ?? request.url.replace(/#.*$/s, ""),
    joinsLines: true,
    lines: (name) => {
      const line = request.headers.get(name);
      return line === null ? [] : [line];
    },
  };
}

/** Reads a request's body, unless it is too long. */
export async function readWebBody(request: Request, max: number): Promise<BodyRead> {
  const declared = declaredLength(request.headers.get("content-length") ?? "");
  if (declared > max) return { read: "TOO_LARGE" };
  if (request.bodyUsed) return { read: "READ_BEFORE" };
  const read = await readStream(request.body, max);
  return read.read === "BODY" && declared >= 0 && declared !== read.body.length ? { read: "READ_BEFORE" } : read;
}

/** The request with its body from memory, if it is there, and the signal of its run. */
export function requestWith<R>(request: Request, exchange: Exchange<R>, signal?: AbortSignal): Request {
  const body = exchange.bodyCopy();
  if (body === undefined) return request;
  const copy = copyRequest(request, { ...(signal ? { signal } : {}), ...(request.body === null ? {} : { body }) });
  const offered = copy.headers.get("accept-encoding");
  if (signal !== undefined && offered !== null) copy.headers.set("accept-encoding", restrictEncodings(offered));
  return copy;
}

function copyRequest(request: Request, init: RequestInit): Request {
  try {
    return new Request(request, init); // keeps a runtime's own fields, such as Cloudflare's `cf`
  } catch {
    // The native constructor rejects a look-alike, such as that of @hono/node-server.
    return new Request(request.url, { method: request.method, headers: request.headers, signal: request.signal, ...init });
  }
}

/** A reply as a fetch handler returns it. */
export function toResponse(reply: Reply): Response {
  // Runtimes guess the type of a body, but of none.
  return new Response(reply.body.length > 0 ? reply.body : null, { status: reply.status, headers: toFetch(reply.headers) });
}

/** What a framework adds to fetch. */
export interface WebAdapter {
  readonly client: AbortSignal;
  /** Headers that others set before the handler, and that are in its response all the same. */
  readonly outerHeaders: HeaderLines;
  readonly limits: ResponseLimits;
  readonly canRerun: boolean;
  readonly handle: (run: RunState) => Response | Promise<Response>;
}

/** Serves an exchange. It settles when a response can be sent: when it is stored, or its first part is more than is held. */
export function serveWeb<R>(exchange: Exchange<R>, adapter: WebAdapter): Promise<Response> {
  return new Promise((resolve, reject) => {
    let capture: WebCapture | undefined;
    const run = async (r: RunState): Promise<CapturedResponse> => {
      const response = await adapter.handle(r);
      capture = new WebCapture(response, adapter, (headers, status) => {
        exchange.addHandlerHeaders(headers, status);
      });
      return capture.capture(resolve);
    };
    const { client, canRerun } = adapter;
    exchange
      .serve({ client, canRerun, run })
      .then((action) => {
        settle(action, capture, resolve, reject);
      })
      .catch(reject);
  });
}

function settle(
  action: SendAction,
  capture: WebCapture | undefined,
  resolve: (response: Response) => void,
  reject: (error: unknown) => void,
): void {
  switch (action.send) {
    case "CAPTURED":
      if (capture !== undefined) resolve(capture.send());
      break;
    case "REPLY":
      resolve(toResponse(action.reply));
      break;
    case "THROW":
      capture?.abort(action.error);
      reject(action.error);
      break;
    case "ABORT":
      capture?.abort(new Error("the response could not be stored"));
  }
}

class WebCapture {
  private readonly buffer: BodyBuffer;
  private readonly reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
  private readonly headers: HeaderLines;
  private out: ReadableStreamDefaultController<Uint8Array> | undefined;
  readonly #slowClient: SlowClientTimer;
  /** The runtime may still be sending an earlier part. */
  #largestPart = 0;
  readonly #pacer = new Pacer();
  #reading = true;
  #abandonTimer: ReturnType<typeof setTimeout> | undefined;
  #onPull: () => void = () => undefined;

  constructor(
    private readonly response: Response,
    private readonly adapter: WebAdapter,
    private readonly addHeaders: (headers: HeaderLines, status: number) => void,
  ) {
    if (response.status < 200) throw new RangeError(`status ${String(response.status)} cannot be replayed`);
    this.buffer = new BodyBuffer(adapter.limits.responseBytesMax);
    this.#slowClient = new SlowClientTimer(adapter.limits.slowClientTimeoutMs, () => {
      this.abort(new Error("the client reads too slowly"));
    });
    this.headers = fromFetch(response.headers);
    this.reader = bodyAllowed(response.status) ? response.body?.getReader() : undefined;
  }

  /** Reads the response to its end. Where that is more than is held, `send` gets what goes out meanwhile. */
  async capture(send: (response: Response) => void): Promise<CapturedResponse> {
    const { reader, buffer } = this;
    if (reader !== undefined && isStreamType(joined(this.headers, "Content-Type"))) send(this.#startStreaming());
    const ensureStreaming = (): void => {
      if (!buffer.streaming) send(this.#startStreaming());
    };
    let holdTimer: ReturnType<typeof setTimeout> | undefined;
    try {
      for (;;) {
        const part = await reader?.read();
        if (part === undefined || part.done) break;
        const value: unknown = part.value; // whatever a stream's source puts there
        if (!(value instanceof Uint8Array)) throw new TypeError("response chunks must be Uint8Array");
        this.#largestPart = Math.max(this.#largestPart, value.length);
        const appended = buffer.append(value);
        if (appended === "FULL") ensureStreaming();
        else if (typeof appended !== "string") await this.#forward(appended);
        else if (!this.headers.has("Content-Length")) holdTimer ??= setTimeout(ensureStreaming, streamAfterMs);
      }
    } finally {
      this.#reading = false;
      clearTimeout(holdTimer);
      clearTimeout(this.#abandonTimer);
    }
    return buffer.response(this.response.status, changedHeaders(this.adapter.outerHeaders, this.headers));
  }

  /** The response that goes out while it is made. Its end comes with `send`. */
  #startStreaming(): Response {
    const headers: HeaderLines = new Map(this.headers);
    const { first, declared } = this.buffer.stream(declaredLength(joined(headers, "Content-Length")));
    headers.delete(declared < 0 ? "Content-Length" : "Transfer-Encoding");
    this.addHeaders(headers, this.response.status);
    const body = new ReadableStream<Uint8Array>(
      {
        start: (out) => {
          this.out = out;
          if (first.length > 0) out.enqueue(copyOf(first));
        },
        pull: () => {
          this.#onPull();
        },
        cancel: () => {
          this.#continueWithoutClient();
        },
      },
      { highWaterMark: 1 },
    );
    if (this.adapter.client.aborted) this.abort(this.adapter.client.reason); // the runtime may neither read nor cancel the body
    return new Response(body, { ...this.#statusLine(), headers: toFetch(headers) });
  }

  /** Lets the stream finish for the client's retry, within a limit. */
  #continueWithoutClient(): void {
    this.out = undefined;
    this.#onPull();
    if (!this.#reading) return;
    this.#abandonTimer ??= setTimeout(() => {
      this.buffer.interrupt();
      this.reader?.cancel().catch(() => undefined);
    }, abandonedStreamMs(this.adapter.limits.slowClientTimeoutMs));
  }

  /** Passes a part on, and waits until the client has room. */
  async #forward(part: Uint8Array): Promise<void> {
    if (part.length > 0) this.out?.enqueue(copyOf(part));
    if (this.out === undefined && this.#pacer.due(part.length)) await new Promise((resolve) => setTimeout(resolve));
    while (this.out !== undefined && (this.out.desiredSize ?? 1) <= 0) {
      this.#slowClient.start(this.#largestPart);
      await new Promise<void>((resolve) => {
        this.#onPull = resolve;
      });
      this.#slowClient.stop();
    }
  }

  /** The handler's response, or the end of what is being sent. */
  send(): Response {
    const { buffer, out } = this;
    if (buffer.streaming) {
      if (buffer.lastByte !== undefined) out?.enqueue(buffer.lastByte);
      if (buffer.complete) out?.close();
      else out?.error(new Error("response is shorter than its Content-Length"));
      return new Response(null); // the other one was returned long ago
    }
    const headers: HeaderLines = new Map(this.headers);
    const { body } = buffer.response(0, headers);
    this.addHeaders(headers, this.response.status);
    headers.delete("Content-Length");
    headers.delete("Transfer-Encoding");
    if (!bodyAllowed(this.response.status)) return new Response(null, { ...this.#statusLine(), headers: toFetch(headers) });
    set(headers, "Content-Length", String(body.length));
    return new Response(body, { ...this.#statusLine(), headers: toFetch(headers) });
  }

  /** Breaks off what is being sent, so that nobody takes it for whole. */
  abort(error: unknown): void {
    this.out?.error(error);
    this.#continueWithoutClient();
  }

  #statusLine(): { status: number; statusText: string } {
    return { status: this.response.status, statusText: this.response.statusText };
  }
}
