/**
 * How a response is stored, the same as in Go, so that replicas of both languages replay
 * each other's: its body is the result's body, so that whoever looks at the event reads
 * what the client read; the rest is metadata, which stays when a body is omitted. Header
 * lines are form-encoded, which takes any bytes.
 */

import type { Completion, Omission, Stored } from "../api/event.js";
import { type Bytes, copyOf, latin1 } from "./bytes.js";
import { decodeForm, encodeForm } from "./form.js";
import { canonicalName, type HeaderLines, joined, headerNamesIn, set } from "./headers.js";
import { headerOmitted, neverStoredHeaders, responseBytesMax, type Settings } from "./options.js";
import { type Reply, completeReply } from "./problem.js";

const metaStatus = "http-status";
const metaHeader = "http-header";
/** RFC 3339. */
const metaExpires = "http-expires";
/** With `metaSum`: of a body that is not kept. */
const metaLength = "http-length";
const metaSum = "http-sha256";

/** Bounds the encoded header lines, so that all metadata stays below the contract's 4 KiB. */
const headerBytesMax = 3 << 10;
/** The contract's bound, in bytes. */
const contentTypeMax = 255;

/** What a handler made, whole. */
export interface CapturedResponse {
  readonly status: number;
  /** What the handler changed. */
  readonly headers: HeaderLines;
  readonly body: Bytes;
  /** Of a body that was too large to be held. */
  readonly tooLarge: { readonly size: number; readonly sha256: string } | undefined;
  /** Its head has been sent. */
  readonly streaming: boolean;
  /** It was stopped, because it did not end after its client had gone. */
  readonly interrupted?: boolean;
}

/** The stored form of a response, and which headers found no room. */
export function completionOf(
  s: Settings,
  r: CapturedResponse,
  expires: Date | undefined,
): { readonly completion: Completion; readonly dropped: readonly string[] } {
  const { lines, dropped } = encodeHeader(storableHeaders(s, r.headers));
  const metadata: Record<string, string> = { [metaStatus]: String(r.status), [metaHeader]: lines };
  if (expires !== undefined) metadata[metaExpires] = `${expires.toISOString().slice(0, 19)}Z`;
  let body = r.body;
  if (r.tooLarge !== undefined) {
    // Longer than any result may be, it makes the client complete with TOO_LARGE. What is
    // sent in its place is its digest; the digest of the true body is in the metadata, so
    // that another result is still told apart.
    body = new Uint8Array(responseBytesMax + 1);
    metadata[metaLength] = String(r.tooLarge.size);
    metadata[metaSum] = r.tooLarge.sha256;
  }
  const contentType = storableType(r.headers.get("Content-Type")?.[0] ?? "");
  return { completion: { body, metadata, ...(contentType === "" ? {} : { contentType }) }, dropped };
}

/**
 * A content type as the contract takes it; empty when it does not: that would cost the
 * completion. It stays in the header lines.
 */
function storableType(line: string): string {
  if (line.length > contentTypeMax || /[\x00-\x1f\x7f]/.test(line)) return "";
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(latin1(line));
  } catch {
    return "";
  }
}

/** The headers that may be stored, and replayed. */
function storableHeaders(s: Settings, headers: HeaderLines): HeaderLines {
  const deny = new Set([...neverStoredHeaders, ...s.deny, ...headerNamesIn(joined(headers, "Connection")), ...headerNamesIn(joined(headers, "Trailer"))]);
  const lines: HeaderLines = new Map();
  for (const [name, values] of headers) {
    const canonical = canonicalName(name);
    if (!deny.has(canonical) && (s.allow.length === 0 || s.allow.includes(canonical))) lines.set(canonical, values);
  }
  return lines;
}

/**
 * Writes header lines, as many as have room: those that say what the body is before the
 * others, and short ones first.
 */
function encodeHeader(headers: HeaderLines): { readonly lines: string; readonly dropped: readonly string[] } {
  const all = [...headers].map(([name, values]) => {
    const size = encodeForm(new Map([[name, values]])).length + 1;
    const first = name.startsWith("Content-") || name === "Location" || name === "Etag";
    return { name, values, size, rank: first ? 0 : size };
  });
  all.sort((a, b) => a.rank - b.rank || (a.name < b.name ? -1 : 1));
  const fit: HeaderLines = new Map();
  const dropped: string[] = [];
  let bytesLeft = headerBytesMax;
  for (const { name, values, size } of all) {
    if (size <= bytesLeft) {
      bytesLeft -= size;
      fit.set(name, values);
    } else {
      dropped.push(name);
    }
  }
  return { lines: encodeForm(fit), dropped };
}

/** A stored response. */
export interface Replay {
  /** 0: it is not known any more. */
  readonly status: number;
  readonly headers: HeaderLines;
  readonly body: Bytes;
  readonly omitted: Omission;
  readonly expires: Date | undefined;
  /** What was stored is broken. */
  readonly error: string;
}

/**
 * Reads a stored response back. What another program stored for the event, such as an
 * operator who resolved it, has a body at most.
 */
export function readStored(s: Settings, stored: Stored): Replay {
  const { [metaStatus]: status, [metaHeader]: lines = "", [metaExpires]: at } = stored.metadata;
  const omitted = stored.omitted === "NONE" && metaSum in stored.metadata ? "TOO_LARGE" : stored.omitted;
  const body = omitted === "NONE" ? copyOf(stored.body) : new Uint8Array();
  const none: Replay = { status: 0, headers: new Map(), body, omitted, expires: undefined, error: "" };
  if (status === undefined) return none;
  const headers = decodeForm(lines);
  if (headers === undefined) return { ...none, error: "invalid stored header" };
  const code = Number(status);
  if (!/^\d{1,9}$/.test(status) || code < 200 || code > s.statusMax) return { ...none, error: "invalid stored status" };
  const expires = at === undefined ? undefined : new Date(at);
  if (expires !== undefined && Number.isNaN(expires.getTime())) return { ...none, error: "invalid stored expiry" };
  return { ...none, status: code, headers: storableHeaders(s, headers), expires }; // also what was stored before a name was denied
}

/** Headers that describe a body, and go when it does. */
const bodyHeaders = [
  "Content-Type", "Content-Encoding", "Content-Language", "Content-Disposition", "Content-Range", "Content-Location",
  "Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Etag",
]; // prettier-ignore

/**
 * Puts a replay behind the headers that are there. Without its body it has the status
 * that the client is to know, so that it does not try again under another key, and a
 * header that says what is missing.
 */
export function replayReply(p: Replay, headers: HeaderLines, addHeaders: (headers: HeaderLines) => void): Reply {
  for (const [name, values] of p.headers) headers.set(name, values);
  if (p.omitted !== "NONE") {
    for (const name of bodyHeaders) headers.delete(name);
    set(headers, headerOmitted, p.omitted);
  }
  addHeaders(headers);
  return completeReply(p.status, headers, p.body);
}
