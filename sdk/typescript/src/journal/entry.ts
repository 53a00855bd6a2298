/** Encodes journal entries, and fits them into the protocol's limits. */

import type { Stored } from "../api/event.js";
import { Reader, Writer } from "../encoding/protobuf.js";
import { utf8 } from "../encoding/text.js";
import { msOf } from "../encoding/time.js";
import { Outcome, ResultOmitted } from "../gen/warifu/v1/claim_pb.js";
import { type Completion, type ReconcileItem, readReconcileItem, writeReconcileItem } from "../gen/warifu/v1/claim_wire.js";
import { sha256Of } from "../transport/request.js";

/** Upper bounds on the values that the server accepts. `digests` is a count, and the others are bytes. */
const limits = { consumer: 512, event: 512, attempt: 64, digests: 8, scheme: 256, value: 64 };
// The protocol counts a content type in characters, each of up to four bytes.
const completionLimits = { body: 512 << 10, contentType: 4 * 255, metadata: 16, metadataBytes: 4 << 10, sha256: 32 };

/** Returns when an unprotected run was allowed to start, in Unix milliseconds. */
export function runAt(item: ReconcileItem): number {
  return msOf(item.ranAt);
}

export function withinLimits(item: ReconcileItem): boolean {
  const fits = (s: string, max: number): boolean => s !== "" && utf8Length(s) <= max;
  return (
    fits(item.consumer, limits.consumer) &&
    fits(item.eventId, limits.event) &&
    fits(item.attemptId, limits.attempt) &&
    item.digests.length <= limits.digests &&
    item.digests.every((d) => fits(d.scheme, limits.scheme) && d.value.length <= limits.value)
  );
}

function completionWithinLimits(c: Completion): boolean {
  const pairs = Object.entries(c.metadata);
  return (
    c.result.length <= completionLimits.body &&
    utf8Length(c.contentType) <= completionLimits.contentType &&
    c.resultSha256.length <= completionLimits.sha256 &&
    pairs.length <= completionLimits.metadata &&
    pairs.reduce((n, [k, v]) => n + utf8Length(k) + utf8Length(v), 0) <= completionLimits.metadataBytes
  );
}

function utf8Length(s: string): number {
  return utf8(s).length;
}

export function encodeEntry(item: ReconcileItem): Uint8Array {
  const w = new Writer();
  writeReconcileItem(w, item);
  return w.finish();
}

/** Throws if the data is corrupt. */
export function decodeEntry(data: Uint8Array): ReconcileItem {
  return readReconcileItem(new Reader(data), data.length);
}

/** Keeps only the outcome and the reason why the result was omitted. */
export function withoutResult(c: Partial<Completion>): Completion {
  const { outcome = Outcome.UNSPECIFIED, resultOmitted = ResultOmitted.UNSPECIFIED } = c;
  return { outcome, result: new Uint8Array(), contentType: "", metadata: {}, resultOmitted, resultSha256: new Uint8Array() };
}

/** The number of increasingly strict levels at which `trimCompletion` can shrink a completion. */
export const trimLevels = 3;

/**
 * Shrinks a completion for the journal. Level 0 keeps all of it. Level 1 replaces the body with its hash. Level 2 also
 * drops the content type and metadata. Returns undefined if it still exceeds the limits, which cannot happen at level
 * 2.
 */
export async function trimCompletion(c: Completion, level: number): Promise<Completion | undefined> {
  if (level === 0) return completionWithinLimits(c) ? c : undefined;
  const trimmed = { ...withoutResult(c), resultSha256: c.resultSha256 };
  if (c.result.length > 0 || c.resultOmitted === ResultOmitted.UNSPECIFIED) {
    trimmed.resultOmitted = ResultOmitted.TOO_LARGE;
    trimmed.resultSha256 = await sha256Of(c.result);
  }
  if (level > 1) {
    trimmed.resultSha256 = trimmed.resultSha256.slice(0, completionLimits.sha256);
    return trimmed;
  }
  trimmed.contentType = c.contentType;
  trimmed.metadata = c.metadata;
  return completionWithinLimits(trimmed) ? trimmed : undefined;
}

export function storedOf(c: Completion): Stored {
  return {
    outcome: c.outcome === Outcome.REJECTED ? "REJECTED" : "SUCCEEDED",
    body: c.result,
    contentType: c.contentType,
    metadata: c.metadata,
    omitted: c.resultOmitted === ResultOmitted.UNSPECIFIED ? "NONE" : "TOO_LARGE", // only size causes omission here
    completedAt: undefined,
  };
}
