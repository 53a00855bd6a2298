/** What a key belongs to, and what must be the same in every try. */

import type { Scheme } from "../digest/index.js";
import type { Digest, Result, WarifuEvent } from "../event.js";
import { hex, messageOf, utf8 } from "../text.js";
import { type Bytes, concat, joinKey, latin1, sha256 } from "./bytes.js";
import { percent } from "./form.js";
import type { RequestView } from "./key.js";

// Scheme names are stored. Change a name's version when the content it covers changes.
const schemeRaw = "http-raw-sha256/v1";
export const schemeForm = "http-form-sha256/v1";
export const schemeIdOnly = "http-id-only/v1";

/** Bounds a scheme's name, in bytes. */
const schemeBytesMax = 64;

/**
 * Tells a request that comes again from another one that reuses its key. It covers the
 * method, the path, and what `content` makes of the rest.
 */
export interface Fingerprint<R> {
  /**
   * Names the fingerprint, version included; 1-64 characters. Change it whenever
   * `content` changes: keys that were used before are then refused unless the consumer
   * accepts digests without a common scheme.
   */
  readonly scheme: string;
  /**
   * Returns the bytes that must be the same in every try. `query` is the raw query of the
   * request line. What it throws refuses the request with 400, and its message is told to
   * the client.
   */
  readonly content: (body: Uint8Array, query: Uint8Array, request: R) => Uint8Array | Promise<Uint8Array>;
}

/** Compares the query and the body byte for byte, even for forms. */
export function rawContent(): Fingerprint<unknown> {
  return { scheme: schemeRaw, content: (body, query) => joinKey(query, body) };
}

/** Matches any content, for senders that change the body between attempts. */
export function idOnly(): Fingerprint<unknown> {
  return { scheme: schemeIdOnly, content: () => new Uint8Array() };
}

/**
 * Compares JSON bodies by their canonical form, so that the order of members and the
 * space between them do not matter, and by the fields that the scheme selects, where
 * tries differ in others. A body that is not JSON, or ambiguous, is refused; an empty one
 * is only like an empty one. Integers of any size are compared exactly, and a leading byte
 * order mark is ignored.
 */
export function jsonContent(scheme: Scheme): Fingerprint<unknown> {
  return {
    scheme: `http-${scheme.name}`,
    content: (body, query) => {
      if (body.length === 0) return joinKey(query);
      try {
        const marked = body[0] === 0xef && body[1] === 0xbb && body[2] === 0xbf;
        return joinKey(query, scheme.canonical(body.subarray(marked ? 3 : 0), { lossless: true }));
      } catch (error) {
        throw new Error(`the body: ${messageOf(error)}`, { cause: error });
      }
    },
  };
}

/** What is wrong with a fingerprint. */
export function fingerprintFaults<R>(f: Fingerprint<R>): string[] {
  const length = utf8(f.scheme).length;
  if (length > 0 && length <= schemeBytesMax && typeof f.content === "function") return [];
  return [`the fingerprint needs content and a scheme of 1-${String(schemeBytesMax)} characters`];
}

/**
 * The ID under which the store knows a request: look an event up, or forget it, by the
 * key that a client reports. Method and path are empty in Stripe's mode and for a webhook
 * receiver, which had better share no consumer. It is a digest, so that neither keys nor
 * names of accounts are stored, and whatever is put in stays apart.
 */
export async function eventId(principal: string, method: string, path: string, key: string): Promise<string> {
  return `http/v1/${hex(await sha256(joinKey(principal, method, path, key)))}`;
}

/** The fingerprint of one request. */
export async function digestOf(scheme: string, method: string, path: string, content: Uint8Array): Promise<Digest> {
  return { scheme, value: await sha256(concat([joinKey(method, path), content])) };
}

/**
 * Claims an event whose digests are the raw one and, optionally, a relaxed one. Records keep
 * the raw digest because earlier releases know no other. A difference in any shared scheme is
 * a mismatch, so after one this claims again with the relaxed digest alone.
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

/**
 * The path as the client wrote it. What may not stand in a path is escaped, as Go does
 * with what it was sent, so that replicas of both languages mean one path.
 */
export function pathOf(view: RequestView): string {
  const [target = ""] = view.target.split("?", 1);
  const path = target.replace(/^[A-Za-z][A-Za-z0-9+.-]*:\/\/[^/]*/, ""); // of a request to a proxy
  if (/^[A-Za-z0-9\-_.~!$&'()*+,;=:@[\]/%]*$/.test(path) || /%(?![0-9A-Fa-f]{2})/.test(path)) return path;
  const decoded = path.replace(/%(..)/g, (_, code: string) => String.fromCharCode(Number.parseInt(code, 16)));
  return decoded.replace(/[^A-Za-z0-9\-_.~$&+,/:;=@]/g, percent);
}
