/** Derives a request's event ID and content digests. */

import type { Scheme } from "../digest/index.js";
import type { Digest, Result, WarifuEvent } from "../api/event.js";
import { hex, messageOf, utf8 } from "../encoding/text.js";
import { type Bytes, concat, joinKey, latin1, sha256 } from "./bytes.js";
import { percent } from "./form-encoding.js";
import type { RequestView } from "./key.js";

// A scheme names how a digest was computed, and is stored with it. Change its version if the hashed content changes.
const schemeRaw = "http-raw-sha256/v1";
export const schemeForm = "http-form-sha256/v1";
export const schemeProtobuf = "http-proto-sha256/v1";
export const schemeIdOnly = "http-id-only/v1";

const schemeBytesMax = 64;

/**
 * Distinguishes a retry from a different request that reuses the idempotency key. It covers the method, the path, and
 * the bytes that `content` returns.
 */
export interface Fingerprint<R> {
  /**
   * The fingerprint's name and version, in 1-64 characters. Change it whenever `content`
   * changes. Retries of earlier requests are then rejected, unless the consumer's policy sets
   * `accept_no_common_scheme`.
   */
  readonly scheme: string;
  /**
   * Returns the bytes that must be identical in every retry. `query` is the raw query string.
   * If it throws, the response is 400 and includes the error's message.
   */
  readonly content: (body: Uint8Array, query: Uint8Array, request: R) => Uint8Array | Promise<Uint8Array>;
}

/** The bytes that one digest covers. */
export type Content = readonly [scheme: string, bytes: Uint8Array];

export interface RelaxedFingerprint<R> extends Fingerprint<R> {
  /** Returns the content of a second digest for `doRelaxed`, if the body has one. It decompresses at most `max` bytes. */
  readonly relaxed?: (view: RequestView, body: Uint8Array, max: number) => Content | undefined | Promise<Content | undefined>;
}

/** Compares the query and the body byte for byte, even for forms and Protobuf. */
export function rawContent(): Fingerprint<unknown> {
  return { scheme: schemeRaw, content: (body, query) => joinKey(query, body) };
}

/**
 * Matches any content, for senders that change the body between attempts. It does not compare the query either.
 */
export function idOnly(): Fingerprint<unknown> {
  return { scheme: schemeIdOnly, content: () => new Uint8Array() };
}

/**
 * Compares the query and the canonical form of a JSON body, so member order and whitespace do
 * not matter. It compares only the fields that the scheme selects. Invalid or ambiguous JSON is
 * rejected, and an empty body matches only an empty body. Integers of any size are compared
 * exactly, and a leading byte order mark is ignored. Decimals are compared as doubles.
 */
export function jsonContent(scheme: Scheme): Fingerprint<unknown> {
  return {
    scheme: `http-${scheme.name}`,
    content: (body, query) => {
      if (body.length === 0) return joinKey(query);
      try {
        const hasBom = body[0] === 0xef && body[1] === 0xbb && body[2] === 0xbf;
        return joinKey(query, scheme.canonical(body.subarray(hasBom ? 3 : 0), { lossless: true }));
      } catch (error) {
        throw new Error(`invalid body: ${messageOf(error)}`, { cause: error });
      }
    },
  };
}

export function validateFingerprint<R>(fingerprint: Fingerprint<R>): string[] {
  const length = utf8(fingerprint.scheme).length;
  if (length > 0 && length <= schemeBytesMax && typeof fingerprint.content === "function") return [];
  return [`the fingerprint needs content and a scheme of 1-${String(schemeBytesMax)} characters`];
}

/**
 * Returns the event ID under which a request is stored. Use it to look up or forget the event for an idempotency key
 * that a client reports. `principal` identifies that client. It does not cover the `scope` option. Responses
 * carry their event ID in the Idempotency-Event-Id header.
 *
 * Pass an empty method and path for a webhook receiver, and for middleware in Stripe-compatible mode. If you use both,
 * give each its own consumer, because their IDs can collide.
 */
export function eventId(principal: string, method: string, path: string, key: string): Promise<string> {
  return hashEventId(principal, method, path, key);
}

export async function hashEventId(...parts: readonly (string | Uint8Array)[]): Promise<string> {
  return `http/v1/${hex(await sha256(joinKey(...parts)))}`;
}

export async function requestDigest(scheme: string, method: string, path: string, content: Uint8Array): Promise<Digest> {
  return { scheme, value: await sha256(concat([joinKey(method, path), content])) };
}

/**
 * Claims an event that has a byte-exact digest and, optionally, a relaxed one that ignores insignificant differences.
 *
 * The first claim sends both, because a stored record may have only the exact one, and a webhook needs it to notice a
 * changed body. The server reports MISMATCH if either differs. A second claim then sends only the relaxed digest.
 */
export async function doRelaxed(
  event: WarifuEvent,
  claim: (event: WarifuEvent, relaxed: boolean) => Promise<Result>,
): Promise<{ readonly result: Result; readonly relaxed: boolean }> {
  const result = await claim(event, false);
  const digests = event.digests?.slice(1) ?? [];
  if (result.decision !== "MISMATCH" || digests.length === 0) return { result, relaxed: false };
  return { result: await claim({ ...event, digests }, true), relaxed: true };
}

/** The query as the client wrote it, without its question mark. */
export function queryOf(view: RequestView): Bytes {
  const at = view.target.indexOf("?");
  return latin1(at < 0 ? "" : view.target.slice(at + 1));
}

/** The path that the client sent. Invalid characters are escaped as in Go, so both SDKs derive the same event ID. */
export function pathOf(view: RequestView): string {
  const [target = ""] = view.target.split("?", 1);
  const path = target.replace(/^[A-Za-z][A-Za-z0-9+.-]*:\/\/[^/]*/, ""); // strips the origin of an absolute URL
  if (/^[A-Za-z0-9\-_.~!$&'()*+,;=:@[\]/%]*$/.test(path) || /%(?![0-9A-Fa-f]{2})/.test(path)) return path;
  const decoded = path.replace(/%(..)/g, (_, code: string) => String.fromCharCode(Number.parseInt(code, 16)));
  return decoded.replace(/[^A-Za-z0-9\-_.~$&+,/:;=@]/g, percent);
}
