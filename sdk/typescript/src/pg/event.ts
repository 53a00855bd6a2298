/** Validates events and completions. The limits match the server's, so a consumer can switch between the two. */

import { WarifuError } from "../api/error.js";
import type { Completion, Digest, WarifuEvent } from "../api/event.js";
import { hex, isBytes, utf8, wellFormed } from "../encoding/text.js";
import { eventIdLimit, isEventId, isName, isText, nameLimit } from "../validate.js";

const digestsMax = 8;
const schemeCharsMax = 64;
const digestBytesMax = 64;
const contentTypeCharsMax = 255;
const metadataEntriesMax = 16;
const metadataBytesMax = 4 << 10;
/** The clock error allowed for the producer of an event. */
const eventTimeSkewMaxMs = 5 * 60_000;

/** A validation error, worded like the server's. */
export function invalid(field: string, limit: string): WarifuError {
  return new WarifuError({ op: "inbox", kind: "INVALID", field, limit, notApplied: true });
}

/** Throws INVALID if the event breaks a limit. */
export function checkEvent(e: WarifuEvent): void {
  if (!isName(e.consumer)) throw invalid("consumer", nameLimit);
  if (!isEventId(e.id)) throw invalid("event_id", eventIdLimit);
  if (e.time !== undefined && Number.isNaN(e.time.getTime())) throw invalid("event_time", "a valid date");
  const digests = e.digests ?? [];
  if (digests.length > digestsMax) throw invalid("digests", "at most 8 digests");
  const seen = new Set<string>();
  for (const { scheme, value } of digests) {
    if (scheme === "" || !isText(scheme) || codePointCount(scheme) > schemeCharsMax) {
      throw invalid("digests.scheme", "1-64 characters of UTF-8 without NUL");
    }
    if (value.length === 0 || value.length > digestBytesMax) throw invalid("digests.value", "1-64 bytes");
    if (seen.has(scheme)) throw invalid("digests", "unique by scheme");
    seen.add(scheme);
  }
}

/** The server counts code points, but `length` counts UTF-16 code units. */
function codePointCount(text: string): number {
  return Array.from(text).length;
}

/** Whether an event is so old that its record may have expired. Throws INVALID if its time is in the future. */
export function isTooOld(eventTime: Date | undefined, nowMs: number, retentionMs: number): boolean {
  const age = ageOf(eventTime, nowMs, retentionMs);
  if (age === "future") throw invalid("event_time", "at most 5 minutes in the future");
  return age === "old";
}

/** Classifies an event time by one clock. */
export function ageOf(eventTime: Date | undefined, nowMs: number, retentionMs: number): "old" | "current" | "future" {
  if (eventTime === undefined) return "current";
  if (eventTime.getTime() > nowMs + eventTimeSkewMaxMs) return "future";
  return eventTime.getTime() <= nowMs - retentionMs + eventTimeSkewMaxMs ? "old" : "current";
}

/** Throws INVALID if the completion breaks a limit. */
export function checkCompletion(c: Completion): void {
  const entries = Object.entries(c.metadata ?? {});
  const contentType = c.contentType ?? "";
  const outcome: string = c.outcome ?? "SUCCEEDED";
  if (outcome !== "SUCCEEDED" && outcome !== "REJECTED") throw invalid("outcome", "SUCCEEDED or REJECTED");
  if (codePointCount(contentType) > contentTypeCharsMax) throw invalid("content_type", "at most 255 characters");
  let size = 0;
  for (const [key, value] of entries) size += utf8(key).length + utf8(value).length;
  if (entries.length > metadataEntriesMax || size > metadataBytesMax) throw invalid("metadata", "at most 16 entries and 4 KiB in total");
  // A lone surrogate would be stored as U+FFFD, so the replay would differ from the original.
  if (!wellFormed(contentType)) throw invalid("content_type", "valid UTF-8");
  if (!entries.flat().every(wellFormed)) throw invalid("metadata", "valid UTF-8");
  const body: unknown = c.body ?? ""; // a JavaScript handler can return any value
  if (typeof body !== "string" && !isBytes(body)) throw invalid("result", "a Uint8Array or a string");
  if (typeof body === "string" && !wellFormed(body)) throw invalid("result", "valid UTF-8");
}

/** The primary key. The parts are length-prefixed, so different keys never hash the same bytes. */
export async function keyHash(tenant: string, e: WarifuEvent): Promise<Uint8Array> {
  const parts = [tenant, e.consumer, e.id].map(utf8);
  const joined = new Uint8Array(parts.reduce((n, part) => n + 4 + part.length, 0));
  const view = new DataView(joined.buffer);
  let at = 0;
  for (const part of parts) {
    view.setUint32(at, part.length);
    joined.set(part, at + 4);
    at += 4 + part.length;
  }
  return new Uint8Array(await crypto.subtle.digest("SHA-256", joined));
}

/** A JSON object that maps each scheme to its hex digest, so that operators can read the column. */
export function encodeDigests(digests: readonly Digest[]): string {
  return encodeMap(digests.map(({ scheme, value }) => [scheme, hex(value)]));
}

/** Encodes a JSON object as Go's encoding/json does: keys sorted by bytes, and HTML characters escaped. */
export function encodeMap(entries: readonly (readonly [key: string, value: string])[]): string {
  const sorted = [...entries].sort(([a], [b]) => compareBytes(utf8(a), utf8(b)));
  return `{${sorted.map((pair) => pair.map(quoted).join(":")).join(",")}}`;
}

function quoted(text: string): string {
  return JSON.stringify(text).replace(/[<>&\u2028\u2029]/g, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const shared = Math.min(a.length, b.length);
  for (let i = 0; i < shared; i++) {
    const difference = (a[i] ?? 0) - (b[i] ?? 0);
    if (difference !== 0) return difference;
  }
  return a.length - b.length;
}

/** The reverse of `encodeMap`. Throws for malformed text. */
export function decodeMap(text: string): ReadonlyMap<string, string> {
  const value: unknown = JSON.parse(text);
  if (typeof value !== "object" || value === null || Array.isArray(value)) throw new Error("not a JSON object");
  const map = new Map<string, string>();
  for (const [key, entry] of Object.entries(value)) {
    if (typeof entry !== "string") throw new Error("a value is not a string");
    map.set(key, entry);
  }
  return map;
}

/**
 * Whether a delivery has the stored event's content. The two must share at least one scheme and agree on every shared
 * scheme, unless neither has any digests.
 */
export function digestsMatch(stored: string, given: readonly Digest[]): boolean {
  const byScheme = decodeMap(stored);
  let common = 0;
  for (const { scheme, value } of given) {
    const other = byScheme.get(scheme);
    if (other === undefined) continue;
    if (other !== hex(value)) return false;
    common++;
  }
  return common > 0 || (byScheme.size === 0 && given.length === 0);
}
