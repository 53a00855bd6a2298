/**
 * How an HTTP response is stored as an event's result. The format matches Go's idemhttp, so each SDK can replay the
 * other's responses. The body is stored unchanged as the result's body, so an operator sees what the client received.
 * Everything else is metadata, which is kept even if the body is omitted. Headers are form-encoded, because they can
 * contain any bytes.
 */

import type { Completion, Omission, Stored } from "../api/event.js";
import { type Bytes, copyOf, latin1 } from "./bytes.js";
import { corsHeaders } from "./cors.js";
import { decodeForm, encodeForm } from "./form-encoding.js";
import { canonicalName, type HeaderLines, isCredentialHeader, joined, headerNamesIn, set } from "./headers.js";
import { headerOmitted, neverStoredHeaders, responseBytesMax } from "./options.js";
import type { Settings } from "./settings.js";
import { type Reply, completeReply } from "./problem.js";

const metaStatus = "http-status";
const metaHeader = "http-header";
/** The metadata key for the request's host name. The result of a webhook or an operator has none, nor one that 0.2.0 stored. */
export const metaHost = "http-host";
/** The metadata key for the time at which the idempotency key expires, in RFC 3339. */
const metaExpires = "http-expires";
/** The metadata keys for the body's length and hash. They are set only if the body is omitted. */
const metaLength = "http-length";
const metaSum = "http-sha256";

/** Bounds the encoded headers, so that the metadata stays below the server's 4 KiB limit. */
const headerBytesMax = 3 << 10;
/** The longest content type that the Warifu server accepts, in bytes. */
const contentTypeMax = 255;

/** The handler's finished response. */
export interface CapturedResponse {
  readonly status: number;
  /** Only the headers that the handler added or changed. */
  readonly headers: HeaderLines;
  readonly body: Bytes;
  /** Set if the body was dropped because it was too large or interrupted. */
  readonly tooLarge: { readonly size: number; readonly sha256: string } | undefined;
  /** Whether the headers have already been sent. */
  readonly streaming: boolean;
  /** True if the stream was stopped because it ran too long after its client disconnected. */
  readonly interrupted?: boolean;
}

/** Returns the stored form of a response, and the names of the headers that did not fit. */
export function completionOf(
  s: Settings,
  response: CapturedResponse,
  expires: Date | undefined,
  host: string,
): { readonly completion: Completion; readonly dropped: readonly string[] } {
  const { lines, dropped } = encodeHeader(storableHeaders(s, response.headers));
  const metadata: Record<string, string> = { [metaStatus]: String(response.status), [metaHeader]: lines, [metaHost]: host };
  if (expires !== undefined) metadata[metaExpires] = `${expires.toISOString().slice(0, 19)}Z`;
  let body = response.body;
  if (response.tooLarge !== undefined) {
    // The real body was dropped. Pass an oversized placeholder, so that the SDK marks the result as TOO_LARGE and sends
    // only a hash. Every placeholder has the same hash, so the metadata carries the real body's hash to tell responses
    // apart.
    body = new Uint8Array(responseBytesMax + 1);
    metadata[metaLength] = String(response.tooLarge.size);
    metadata[metaSum] = response.tooLarge.sha256;
  }
  const contentType = storableType(response.headers.get("Content-Type")?.[0] ?? "");
  return { completion: { body, metadata, ...(contentType === "" ? {} : { contentType }) }, dropped };
}

/** Returns "" for a content type that the Warifu server would reject. Such a type is stored only among the headers. */
function storableType(line: string): string {
  if (line.length > contentTypeMax || /[\x00-\x1f\x7f]/.test(line)) return "";
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(latin1(line));
  } catch {
    return "";
  }
}

function storableHeaders(s: Settings, headers: HeaderLines): HeaderLines {
  const deny = new Set([...neverStoredHeaders, ...s.deny, ...headerNamesIn(joined(headers, "Connection")), ...headerNamesIn(joined(headers, "Trailer"))]);
  const lines: HeaderLines = new Map();
  for (const [name, values] of headers) {
    const canonical = canonicalName(name);
    const named = s.allow.includes(canonical) || corsHeaders.includes(canonical);
    const allowed = named || ((s.allow.length === 0 || s.allow.includes("*")) && !isCredentialHeader(canonical));
    if (allowed && !deny.has(canonical)) lines.set(canonical, values);
  }
  return lines;
}

/** Encodes as many headers as fit. Content-*, Location and Etag have priority, followed by the shortest headers. */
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

export interface Replay {
  /** 0 if no valid status was stored. */
  readonly status: number;
  readonly headers: HeaderLines;
  readonly body: Bytes;
  readonly omitted: Omission;
  readonly expires: Date | undefined;
  /** Why the stored response is corrupt, or "". */
  readonly error: string;
}

/** Decodes a stored response. A result from another source, such as an operator, has no status or headers. */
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
  // Without its encryption key, a result keeps only the status. That is of no use in a redirect.
  if (!(metaHeader in stored.metadata) && omitted !== "NONE" && code >= 300 && code < 400) {
    return { ...none, error: `the stored redirect's headers are omitted: ${omitted}` };
  }
  const expires = at === undefined ? undefined : new Date(at);
  if (expires !== undefined && Number.isNaN(expires.getTime())) return { ...none, error: "invalid stored expiry" };
  return { ...none, status: code, headers: storableHeaders(s, headers), expires }; // the deny list may have grown
}

/** These describe the body, so a replay without its body omits them. */
const bodyHeaders = [
  "Content-Type", "Content-Encoding", "Content-Language", "Content-Disposition", "Content-Range", "Content-Location",
  "Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Etag",
]; // prettier-ignore

/**
 * Builds the reply for a replay, with the given headers. If the body was omitted, a header gives the reason. The
 * status stays the original one, so that the client does not repeat the request with a new key.
 */
export function replayReply(replay: Replay, headers: HeaderLines): Reply {
  if (replay.omitted !== "NONE") {
    for (const name of bodyHeaders) headers.delete(name);
    set(headers, headerOmitted, replay.omitted);
  }
  return completeReply(replay.status, headers, replay.body);
}
