/** What a store keeps of one event, and what can be said of it at an instant. */

import type { Digest, Omission, Outcome, State, Takeover } from "../../api/event.js";

/**
 * An instant or a span of the store's clock, in microseconds: what every store can keep, and
 * a whole number that doubles hold for centuries. Infinity is later than every instant.
 */
export type Micros = number;

export const never: Micros = Infinity;

/** What a stored result is. It is never changed once made. */
export interface StoredResult {
  readonly outcome: Outcome;
  readonly omitted: Omission;
  readonly contentType: string;
  /** Sorted by name. */
  readonly metadata: readonly (readonly [name: string, value: string])[];
  readonly body: Uint8Array;
  /** SHA-256 of the plain body in hexadecimal, kept when the body is not; empty where nobody knows it. */
  readonly sum: string;
}

/** Whether two results are the same: outcome, content type, metadata and digest of the plain bytes. */
export function sameResult(a: StoredResult | undefined, b: StoredResult | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return (
    a.outcome === b.outcome &&
    a.contentType === b.contentType &&
    a.sum === b.sum &&
    JSON.stringify(a.metadata) === JSON.stringify(b.metadata)
  );
}

/**
 * What decisions need of a policy. It is kept on the record when a life begins: a change
 * later on touches new records only.
 */
export interface Terms {
  readonly hold: boolean;
  /** 0: no cap. */
  readonly attemptsMax: number;
  readonly window: Micros;
  readonly retention: Micros;
  readonly holdMax: Micros;
  readonly resultBytesMax: number;
}

/** The states that something is kept in. */
export type StoredState = Exclude<State, "UNKNOWN" | "ABSENT">;

export interface Entry {
  readonly state: StoredState;
  readonly takeover: Takeover;
  /** 1 for the first attempt of this life. */
  readonly attempt: number;
  readonly attemptId: string;
  readonly fence: bigint;
  readonly digests: readonly Digest[];
  readonly eventTime: Micros | undefined;
  readonly claimedAt: Micros;
  readonly grantedAt: Micros;
  /** Half open: at exactly this instant the lease is over. */
  readonly leaseUntil: Micros;
  /** No extension goes beyond it. */
  readonly holdUntil: Micros;
  /** Half open: at exactly this instant the record is expired. */
  readonly expiresAt: Micros;
  readonly endedAt: Micros | undefined;
  readonly terms: Terms;
  /** With COMPLETED. */
  readonly result: StoredResult | undefined;
}

/** What is stored of a key: undefined when nothing is. */
export type Found = Entry | undefined;

/** How long expired records are kept before they go. */
export const sweepGrace: Micros = 3_600_000_000;

export function live(entry: Entry, now: Micros): boolean {
  return entry.state === "IN_PROGRESS" && now < entry.leaseUntil;
}

export function lapsed(entry: Entry, now: Micros): boolean {
  return entry.state === "IN_PROGRESS" && now >= entry.leaseUntil;
}

/** The state as decisions see it: what lapsed under HOLD is in doubt before anybody has written so. */
export function effectiveState(found: Found, now: Micros): Exclude<State, "UNKNOWN"> {
  if (found === undefined) return "ABSENT";
  return lapsed(found, now) && found.terms.hold ? "IN_DOUBT" : found.state;
}

/** What is in doubt never expires, written or not, and neither does a live lease. */
function expirable(entry: Entry, now: Micros): boolean {
  return effectiveState(entry, now) !== "IN_DOUBT" && !live(entry, now);
}

/** Whether claims by other attempts see the record as absent. */
export function expired(entry: Entry, now: Micros): boolean {
  return now >= entry.expiresAt && expirable(entry, now);
}

/** Whether the record is deleted: it expired so long ago that no late packet is about it. */
export function sweepable(entry: Entry, now: Micros): boolean {
  return now >= entry.expiresAt + sweepGrace && expirable(entry, now);
}

export function atCap(entry: Entry): boolean {
  return entry.terms.attemptsMax > 0 && entry.attempt >= entry.terms.attemptsMax;
}

/** Whether the lease monitor would put the record in doubt. What is expired stays so. */
export function overdue(entry: Entry, now: Micros): boolean {
  return lapsed(entry, now) && (entry.terms.hold || atCap(entry)) && !expired(entry, now);
}

/** The one expiry rule, after every write: never less than a window after now and the lease. */
export function extendExpiry(entry: Entry, now: Micros): Entry {
  const earliest = Math.max(now, entry.leaseUntil) + entry.terms.window;
  return earliest > entry.expiresAt ? { ...entry, expiresAt: earliest } : entry;
}

/** The entry completed with a result. */
export function completed(entry: Entry, result: StoredResult, now: Micros): Entry {
  return { ...entry, state: "COMPLETED", result, endedAt: now };
}
