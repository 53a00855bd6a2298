/**
 * Implements the Connect protocol for unary calls with binary messages. Node uses `node:http`, because its fetch takes
 * more than twice as long. Other platforms use fetch.
 */

import type { Agent } from "node:http";
import { base64Decode } from "../encoding/text.js";
import { onAbort } from "../runtime/abort.js";
import { after } from "../runtime/clock.js";
import type { RPCOptions } from "./rpc-caller.js";
import { type CodeName, type Detail, NetworkError, RPCError, isCode, timeoutError } from "./rpc-error.js";

const contentType = "application/proto";
/** The largest response that the client reads, the same as in the Go client. The server's responses are always smaller. */
export const responseBytesMax = 4 << 20;

/** Sends an encoded request to a path under the server's URL, and returns the encoded response. */
export type UnaryCall = (
  path: string,
  headers: Readonly<Record<string, string>> | undefined,
  body: Uint8Array<ArrayBuffer>,
  options: Omit<RPCOptions, "headers">,
) => Promise<Uint8Array>;

/** Sends a POST. It follows no redirects, which could leak the API key. */
export type Post = (
  url: string,
  headers: Readonly<Record<string, string>>,
  body: Uint8Array<ArrayBuffer>,
  newConnection: boolean,
  onHandshake: () => void,
) => PendingRequest;

/** It has a method instead of a signal, because an AbortSignal is slow to create on Node. */
export interface PendingRequest {
  /** Rejects unless the whole response arrives. */
  readonly response: Promise<HTTPResponse>;
  readonly cancel: (reason: Error) => void;
}

/** A client's connection pool. */
export interface Pool {
  readonly post: Post;
  /** Stops reusing the open connections. After a timeout, they may all lead to a frozen server. */
  readonly retire: () => void;
  readonly close: () => void;
  /** Set on Node, where a stream takes over one of its connections and so needs no TLS handshake. */
  readonly agent?: Agent;
}

export interface HTTPResponse {
  readonly status: number;
  readonly type: string | null;
  readonly offersStream: boolean;
  /** Undefined if the body exceeds `responseBytesMax`. */
  readonly body: Uint8Array | undefined;
}

export class BodyBuffer {
  readonly #parts: Uint8Array[] = [];
  #length = 0;

  /** Returns false once the body is too large. */
  add(part: Uint8Array): boolean {
    this.#parts.push(part);
    this.#length += part.length;
    return this.#length <= responseBytesMax;
  }

  /** Copies the chunks into a new array, which shares no memory with the network's buffers. */
  joined(): Uint8Array {
    const whole = new Uint8Array(this.#length);
    let at = 0;
    for (const part of this.#parts) {
      whole.set(part, at);
      at += part.length;
    }
    return whole;
  }
}

export function unaryCaller(url: string, pool: Pool, onStreamOffer: () => void): UnaryCall {
  const base = url.replace(/\/+$/, "");
  return async (path, headers, body, options) => {
    const all = {
      ...headers,
      "content-type": contentType,
      "connect-protocol-version": "1",
      "connect-timeout-ms": String(Math.ceil(options.timeoutMs)),
    };
    const response = await postWithTimeout(pool, base + path, all, body, options);
    if (response.status !== 200) throw errorOf(response);
    if (response.type !== contentType) throw new RPCError(`unsupported content type ${response.type ?? ""}`, "unknown");
    if (response.body === undefined) throw new RPCError("the response is too large", "resource_exhausted");
    if (response.offersStream) onStreamOffer();
    return response.body;
  };
}

/** Sends a request, and classifies a failure as a timeout, a cancellation or a network error. */
async function postWithTimeout(
  pool: Pool,
  url: string,
  headers: Readonly<Record<string, string>>,
  body: Uint8Array<ArrayBuffer>,
  { timeoutMs, signal, newConnection = false }: Parameters<UnaryCall>[3],
): Promise<HTTPResponse> {
  let request: PendingRequest | undefined;
  let stopped: RPCError | undefined;
  const stop = (error: RPCError): void => {
    stopped ??= error;
    request?.cancel(error);
  };
  const abort = (): void => stop(new RPCError("the operation was aborted", "canceled"));
  let stopTimer: (() => void) | undefined;
  const startTimer = (): void => {
    stopTimer?.();
    stopTimer = after(timeoutMs, () => stop(timeoutError()));
  };
  startTimer();
  const unsubscribe = onAbort(signal, abort);
  try {
    // If the handshake counted, every new connection on a slow path would be closed before its first response.
    request = pool.post(url, headers, body, newConnection, startTimer);
    if (signal?.aborted === true) abort();
    return await request.response;
  } catch (error) {
    if (stopped?.code === "deadline_exceeded") pool.retire();
    throw stopped ?? new NetworkError(error);
  } finally {
    stopTimer?.();
    unsubscribe();
  }
}

/** The Connect error code for each HTTP status, used if the response body has no code. */
const codeOfStatus: Readonly<Record<number, CodeName>> = {
  400: "internal",
  401: "unauthenticated",
  403: "permission_denied",
  404: "unimplemented",
  429: "unavailable",
  502: "unavailable",
  503: "unavailable",
  504: "unavailable",
};

/**
 * Parses an error response as JSON whatever its content type, which a proxy may change, for example by adding a
 * charset. If the body went unparsed, a rejected request could be mistaken for an outage.
 */
function errorOf({ status, body }: HTTPResponse): RPCError {
  const { message, code, details } = parseJSON(body);
  return new RPCError(
    typeof message === "string" ? message : `HTTP ${status}`,
    isCode(code) ? code : (codeOfStatus[status] ?? "unknown"),
    Array.isArray(details) ? details.flatMap(detailOf) : [],
  );
}

function detailOf(detail: Partial<Record<string, unknown>> | null): Detail[] {
  const { type, value } = detail ?? {};
  if (typeof type !== "string" || typeof value !== "string") return [];
  try {
    return [{ type, value: base64Decode(value) }];
  } catch {
    return [];
  }
}

function parseJSON(body: Uint8Array | undefined): Partial<Record<string, unknown>> {
  try {
    return (JSON.parse(new TextDecoder().decode(body)) ?? {}) as Partial<Record<string, unknown>>; // callers check each field
  } catch {
    return {};
  }
}
