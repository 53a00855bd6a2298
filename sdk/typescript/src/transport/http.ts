/**
 * The Connect protocol, as far as the service needs it: unary calls in the binary form. Over
 * `node:http` in Node, where fetch takes more than twice as long, and over fetch elsewhere.
 */

import { deadline } from "../runtime/clock.js";
import type { CodeName, Detail } from "./rpc-error.js";
import { NetworkError, RPCError, isCode } from "./rpc-error.js";
import { base64Decode } from "../encoding/text.js";

const contentType = "application/proto";
/** Bounds a reply, as the Go client does; the server's are below. */
const responseBytesMax = 4 << 20;

/** Makes one call of the service: the path behind its URL, headers, and a message for a message. */
export type UnaryCall = (
  path: string,
  headers: Readonly<Record<string, string>>,
  body: Uint8Array<ArrayBuffer>,
  options: { readonly signal?: AbortSignal; readonly timeoutMs: number },
) => Promise<Uint8Array>;

/**
 * Posts a body, and follows no redirect: the API key goes where it was meant to go. It rejects
 * where the reply did not come, or not all of it.
 */
export type Post = (
  url: string,
  headers: Readonly<Record<string, string>>,
  body: Uint8Array<ArrayBuffer>,
  signal: AbortSignal,
) => Promise<HTTPResponse>;

/** The connections that a client posts on. */
export interface Pool {
  readonly post: Post;
  /** Stops reusing the open connections. After a timeout, they may all lead to a frozen server. */
  readonly retire: () => void;
  readonly close: () => void;
}

/** A reply, whatever it says. */
export interface HTTPResponse {
  readonly status: number;
  readonly type: string | null;
  /** Undefined where it is too large to be one of the server's. */
  readonly body: Uint8Array | undefined;
}

/** The parts of a reply as they come. */
export class BodyBuffer {
  readonly #parts: Uint8Array[] = [];
  #length = 0;

  /** False when it is too large by now. */
  add(part: Uint8Array): boolean {
    this.#parts.push(part);
    this.#length += part.length;
    return this.#length <= responseBytesMax;
  }

  /** All of them in memory of their own, which shares nothing with what the network reads into. */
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

/** Calls of the server at `url`. */
export function unaryCaller(url: string, pool: Pool): UnaryCall {
  const base = url.replace(/\/+$/, "");
  return async (path, headers, body, { timeoutMs, signal }) => {
    const all = {
      ...headers,
      "content-type": contentType,
      "connect-protocol-version": "1",
      "connect-timeout-ms": String(Math.ceil(timeoutMs)),
    };
    const response = await postWithTimeout(pool, base + path, all, body, timeoutMs, signal);
    if (response.status !== 200) throw errorOf(response);
    if (response.type !== contentType) throw new RPCError(`unsupported content type ${response.type ?? ""}`, "unknown");
    if (response.body === undefined) throw new RPCError("the response is too large", "resource_exhausted");
    return response.body;
  };
}

/**
 * Posts, and tells a network that failed, before or within the reply, from a reply that is
 * wrong: the first may be asked again.
 */
async function postWithTimeout(
  pool: Pool,
  url: string,
  headers: Readonly<Record<string, string>>,
  body: Uint8Array<ArrayBuffer>,
  timeoutMs: number,
  outer: AbortSignal | undefined,
): Promise<HTTPResponse> {
  const timeout = deadline(timeoutMs, outer);
  try {
    return await pool.post(url, headers, body, timeout.signal);
  } catch (error) {
    if (timeout.passed()) {
      pool.retire();
      throw new RPCError("the operation timed out", "deadline_exceeded");
    }
    if (timeout.signal.aborted) throw new RPCError("the operation was aborted", "canceled");
    throw new NetworkError(error);
  } finally {
    timeout.clear();
  }
}

/** What a status means by the protocol, where the body does not say. */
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
 * The error of a reply that is one. What is no Connect error is what its status says. It
 * goes by the body alone: a proxy that puts another content type on it, such as one with a
 * charset, must not turn what the server refused into what nobody answered.
 */
function errorOf({ status, body }: HTTPResponse): RPCError {
  const { message, code, details } = parseJSON(body);
  return new RPCError(
    typeof message === "string" ? message : `HTTP ${String(status)}`,
    isCode(code) ? code : (codeOfStatus[status] ?? "unknown"),
    Array.isArray(details) ? details.flatMap(detailOf) : [],
  );
}

/** A detail that is damaged says nothing. */
function detailOf(detail: Partial<Record<string, unknown>> | null): Detail[] {
  const { type, value } = detail ?? {};
  if (typeof type !== "string" || typeof value !== "string") return [];
  try {
    return [{ type, value: base64Decode(value) }];
  } catch {
    return [];
  }
}

/** It is whatever it is, and looked at as such. */
function parseJSON(body: Uint8Array | undefined): Partial<Record<string, unknown>> {
  try {
    return (JSON.parse(new TextDecoder().decode(body)) ?? {}) as Partial<Record<string, unknown>>; // each is looked at
  } catch {
    return {};
  }
}
