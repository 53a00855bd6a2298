/** Converts between inbox rows and results. */

import type { Completion, Duplicate, InDoubt, Mismatch, Omission, Outcome, Stored, WarifuEvent } from "../api/event.js";
import { utf8 } from "../encoding/text.js";
import { digestsMatch, decodeMap, encodeMap, hexOf } from "./columns.js";
import { bytesArray, textArray } from "./parameters.js";

/** The outcomes, indexed by the number stored in the row, as in the Go SDK. 0 is a record without an outcome. */
const outcomes: readonly (Outcome | undefined)[] = [undefined, "SUCCEEDED", "REJECTED"];
const omissions: readonly Omission[] = [
  "NONE",
  "TOO_LARGE",
  "SHREDDED",
  "BATCH_BUDGET",
  "STORE_FULL",
  "UNREADABLE",
  "UNPROTECTED",
];

export const notAccepted = { accepted: false, local: false, expiresAt: undefined } as const;

/**
 * Returns the decision for an existing record. It compares the digests first, so a delivery with different content
 * learns nothing about the record. A corrupt record throws and is never treated as absent.
 */
export function replay(row: unknown, event: WarifuEvent): Duplicate | Mismatch | InDoubt {
  const read = rowReader(row);
  if (!decodeField("digests", () => digestsMatch(read("digests"), event.digests ?? []))) return { decision: "MISMATCH", ...notAccepted };
  const outcome = Number(read("outcome"));
  if (outcome === 0) return { decision: "IN_DOUBT", retryAfterMs: 0, ...notAccepted };
  const stored: Stored = {
    outcome: known(outcomes[outcome], "outcome"),
    omitted: known(omissions[Number(read("omitted"))], "omission"),
    body: bytesOf(read.raw("body")),
    contentType: read("content_type"),
    metadata: metadataOf(read("metadata")),
    completedAt: dateOf(read("recorded_ms")),
  };
  return duplicateOf(stored);
}

export function duplicateOf(stored: Stored): Duplicate {
  return { decision: "DUPLICATE", accepted: true, local: false, expiresAt: undefined, ownAttempt: false, stored };
}

function metadataOf(text: string): Readonly<Record<string, string>> {
  return text === "" ? {} : decodeField("metadata", () => Object.fromEntries(decodeMap(text)));
}

function decodeField<T>(field: string, read: () => T): T {
  try {
    return read();
  } catch (cause) {
    throw new Error(`inbox: cannot read the record's ${field}`, { cause });
  }
}

function known<T>(value: T | undefined, field: string): T {
  if (value === undefined) throw new Error(`inbox: the record has an unknown ${field}; a newer version wrote it`);
  return value;
}

/** Returns an accessor for a row's TEXT columns. Its `raw` method reads a column of any type. */
export function rowReader(row: unknown): { (column: string): string; raw(column: string): unknown } {
  const columns = new Map<string, unknown>();
  for (const [name, value] of typeof row === "object" && row !== null ? Object.entries(row) : []) columns.set(folded(name), value);
  const read = (column: string): string => {
    const value = columns.get(folded(column));
    if (typeof value !== "string") throw new Error(`inbox: column ${column} has type ${typeof value}, not string`);
    return value;
  };
  return Object.assign(read, { raw: (column: string): unknown => columns.get(folded(column)) });
}

/** Makes a column's name independent of hooks that convert it to camelCase or another style. */
function folded(name: string): string {
  return name.replace(/[-_]/g, "").toLowerCase();
}

function bytesOf(body: unknown): Uint8Array {
  if (body === null) return new Uint8Array();
  if (typeof body !== "string" || /[^\da-f]/.test(body)) throw new Error("inbox: cannot read the record's body");
  return new Uint8Array(Buffer.from(body, "hex")); // copied, because a Buffer may be a view of shared memory
}

/** Parses Unix milliseconds. */
export function dateOf(text: string): Date {
  const date = new Date(Number(text));
  if (Number.isNaN(date.getTime())) throw new Error(`inbox: "${text}" is not a valid time`);
  return date;
}

/** The stored form of a completion. A body above `maxBody` is omitted. */
export function storedOf(c: Completion, maxBody: number, completedAt: Date): Stored {
  const body = typeof c.body === "string" ? utf8(c.body) : (c.body ?? new Uint8Array());
  const omitted = body.length > maxBody ? "TOO_LARGE" : "NONE";
  return {
    outcome: c.outcome ?? "SUCCEEDED",
    body: omitted === "NONE" ? body : new Uint8Array(),
    contentType: c.contentType ?? "",
    metadata: { ...c.metadata },
    omitted,
    completedAt,
  };
}

/** Whether a record that was inserted as succeeded already has this completion. */
export function isBareSuccess({ outcome, omitted, body, contentType, metadata }: Stored): boolean {
  if (outcome !== "SUCCEEDED" || omitted !== "NONE") return false;
  return body.length === 0 && contentType === "" && Object.keys(metadata).length === 0;
}

type CompletionValues = [outcome: string, omitted: string, contentType: string, metadata: string, bodyHex: string | null];

/** Returns a completion as SQL parameters, in the order of the UPDATE that stores it. The caller prepends the row's key. */
export function completionValues(s: Stored): CompletionValues {
  const [outcome, omitted] = [outcomes.indexOf(s.outcome), omissions.indexOf(s.omitted)];
  return [String(outcome), String(omitted), s.contentType, encodeMetadata(s.metadata), s.body.length > 0 ? hexOf(s.body) : null];
}

/** Like `completionValues`, with an array for each parameter. */
export function completionColumns(all: readonly Stored[]): string[] {
  const rows = all.map(completionValues);
  const texts = ([0, 1, 2, 3] as const).map((column) => textArray(rows.map((row) => row[column])));
  return [...texts, bytesArray(rows.map((row) => row[4]))];
}

function encodeMetadata(metadata: Stored["metadata"]): string {
  const entries = Object.entries(metadata);
  return entries.length > 0 ? encodeMap(entries) : "";
}
