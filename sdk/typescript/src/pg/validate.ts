/** Validates the inbox's events and completions. The limits match the server's, so a consumer can use either inbox or server. */

import { WarifuError } from "../api/error.js";
import type { Completion, WarifuEvent } from "../api/event.js";
import { typeOf, utf8, wellFormed } from "../encoding/text.js";
import { eventIdLimit, eventTimeSkewMaxMs, isEventId, isName, isText, nameLimit } from "../api/validate.js";
import { checkTypes } from "../transport/completion-types.js";

const digestsMax = 8;
const schemeCharsMax = 64;
const digestBytesMax = 64;
const contentTypeCharsMax = 255;
const metadataEntriesMax = 16;
const metadataBytesMax = 4 << 10;

/** A validation error, worded like the server's. */
export function invalid(field: string, limit: string): WarifuError {
  return new WarifuError({ op: "inbox", kind: "INVALID", field, limit, notApplied: true });
}

export function checkEvent(e: WarifuEvent): void {
  if (!isName(e.consumer)) throw invalid("consumer", nameLimit);
  if (typeof e.id !== "string") throw invalid("event_id", "a string"); // JavaScript callers can pass any value
  if (!isEventId(e.id)) throw invalid("event_id", eventIdLimit);
  if (e.time !== undefined && Number.isNaN(e.time.getTime())) throw invalid("event_time", "a valid date");
  const digests = e.digests ?? [];
  if (digests.length > digestsMax) throw invalid("digests", "at most 8 digests");
  const seen = new Set<string>();
  for (const { scheme, value } of digests) {
    if (scheme === "" || !isText(scheme) || hasMoreCodePoints(scheme, schemeCharsMax)) {
      throw invalid("digests.scheme", "1-64 characters of UTF-8 without NUL");
    }
    if (value.length === 0 || value.length > digestBytesMax) throw invalid("digests.value", "1-64 bytes");
    if (seen.has(scheme)) throw invalid("digests", "unique by scheme");
    seen.add(scheme);
  }
}

/** The server counts code points, but `length` counts UTF-16 code units. */
function hasMoreCodePoints(text: string, max: number): boolean {
  return text.length > max && Array.from(text).length > max;
}

/** Whether an event is so old that its record may have expired. Throws INVALID if its time is in the future. */
export function isTooOld(eventTime: Date | undefined, nowMs: number, retentionMs: number): boolean {
  const age = ageOf(eventTime, nowMs, retentionMs);
  if (age === "future") throw invalid("event_time", "at most 5 minutes in the future");
  return age === "old";
}

export function ageOf(eventTime: Date | undefined, nowMs: number, retentionMs: number): "old" | "current" | "future" {
  if (eventTime === undefined) return "current";
  if (eventTime.getTime() > nowMs + eventTimeSkewMaxMs) return "future";
  return eventTime.getTime() <= nowMs - retentionMs + eventTimeSkewMaxMs ? "old" : "current";
}

export function checkCompletion(c: Completion): void {
  const body: unknown = c.body;
  const nullBody = body === null && typeOf(c) === "Object"; // counts as empty, because a nullable column is a usual source
  const mistake = checkTypes("inbox", nullBody ? { ...c, body: "" } : c);
  if (mistake !== undefined) throw invalid(mistake.field.replace("completion.", ""), mistake.limit);
  const entries = Object.entries(c.metadata ?? {});
  const contentType = c.contentType ?? "";
  if (hasMoreCodePoints(contentType, contentTypeCharsMax)) throw invalid("content_type", "at most 255 characters");
  let size = 0;
  for (const [key, value] of entries) size += utf8(key).length + utf8(value).length;
  if (entries.length > metadataEntriesMax || size > metadataBytesMax) throw invalid("metadata", "at most 16 entries and 4 KiB in total");
  // A lone surrogate would be stored as U+FFFD, so the replay would differ from the original.
  if (!wellFormed(contentType)) throw invalid("content_type", "valid UTF-8");
  if (!entries.flat().every(wellFormed)) throw invalid("metadata", "valid UTF-8");
  if (typeof c.body === "string" && !wellFormed(c.body)) throw invalid("result", "valid UTF-8");
}
