/** The stored record of one event, and the rules for its state and expiry. */

import type { Description, Digest, Omission, Outcome, State, Takeover } from "../../api/event.js";
import type { StepReport } from "../../api/step-report.js";

/**
 * A time or duration on the store's clock, in whole microseconds as in the real stores. A double holds these exactly
 * for centuries. Infinity means never.
 */
export type Micros = number;

export const never: Micros = Infinity;

export interface StoredResult {
  readonly outcome: Outcome;
  readonly omitted: Omission;
  readonly contentType: string;
  /** Sorted by name. */
  readonly metadata: readonly (readonly [name: string, value: string])[];
  readonly body: Uint8Array;
  /** The body's SHA-256 in hexadecimal, even if the body is omitted. Empty if it is unknown. */
  readonly sum: string;
}

/** Compares bodies by their hashes, so that it also works for omitted ones. */
export function sameResult(a: StoredResult | undefined, b: StoredResult | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return (
    a.outcome === b.outcome &&
    a.contentType === b.contentType &&
    a.sum === b.sum &&
    JSON.stringify(a.metadata) === JSON.stringify(b.metadata)
  );
}

/** The policy settings that are copied to a new record. Later policy changes do not affect the record. */
export interface Terms {
  readonly hold: boolean;
  /** 0 means unlimited. */
  readonly attemptsMax: number;
  readonly window: Micros;
  readonly retention: Micros;
  readonly holdMax: Micros;
  readonly resultBytesMax: number;
}

/** What an unfinished record keeps about its earlier grants. */
export interface Progress {
  /** The consecutive grants whose lease expired without a report. A gated takeover adds the grant that it replaces. */
  readonly crashes: number;
  /** The number of the latest attempt whose end is known, or 0. */
  readonly reported: number;
  /** When the latest failure was reported, or when the latest crashed lease ended. */
  readonly at: Micros | undefined;
  /** When the next run is due. It is `never` if the consumer has given the event up. */
  readonly notBefore: Micros | undefined;
  /** The holder's retry schedule, which is opaque. */
  readonly note: Uint8Array;
}

export interface StoredStep extends StepReport {
  readonly source: "WORKER" | "LOOKUP" | "OPERATOR";
  readonly at: Micros;
}

export type StoredState = Exclude<State, "UNKNOWN" | "ABSENT">;

export interface Entry {
  readonly state: StoredState;
  readonly takeover: Takeover;
  /** Whether the latest attempt was released before its work started. */
  readonly abandoned?: boolean;
  /** The attempt's number, starting at 1 for each new record. */
  readonly attempt: number;
  readonly attemptId: string;
  readonly fence: bigint;
  readonly digests: readonly Digest[];
  readonly eventTime: Micros | undefined;
  readonly description?: Description | undefined;
  readonly claimedAt: Micros;
  readonly grantedAt: Micros;
  /** The first instant at which the lease is expired. */
  readonly leaseUntil: Micros;
  /** The latest time to which the lease can be extended. It is unrelated to the HOLD policy. */
  readonly holdUntil: Micros;
  /** The first instant at which the record is expired. */
  readonly expiresAt: Micros;
  readonly endedAt: Micros | undefined;
  readonly terms: Terms;
  /** Set if the state is COMPLETED. */
  readonly result: StoredResult | undefined;
  readonly progress?: Progress | undefined;
  /** In the order of their first save. A completion drops only their results. */
  readonly steps?: readonly StoredStep[] | undefined;
}

export type Found = Entry | undefined;

/** How long an expired record is kept before it is deleted. */
export const sweepGrace: Micros = 3_600_000_000;

export function live(entry: Entry, now: Micros): boolean {
  return entry.state === "IN_PROGRESS" && now < entry.leaseUntil;
}

export function lapsed(entry: Entry, now: Micros): boolean {
  return entry.state === "IN_PROGRESS" && now >= entry.leaseUntil;
}

export function unfinished({ state }: Entry): boolean {
  return state === "IN_PROGRESS" || state === "RELEASED" || state === "IN_DOUBT";
}

/** Sums up the steps that may have had an effect. A finished event has none. */
export function stepState(entry: Entry): "NONE" | "FINISHED" | "OPEN" {
  const has = (status: StoredStep["status"]): boolean => unfinished(entry) && entry.steps?.some((s) => s.status === status) === true;
  if (has("STARTED")) return "OPEN";
  return has("FINISHED") ? "FINISHED" : "NONE";
}

/** Whether an expired lease allows no other attempt: under HOLD, and while a step is open. */
export function held(entry: Entry): boolean {
  return entry.terms.hold || stepState(entry) === "OPEN";
}

/** The expired lease of a held record counts as IN_DOUBT even before that state is written. */
export function effectiveState(found: Found, now: Micros): Exclude<State, "UNKNOWN"> {
  if (found === undefined) return "ABSENT";
  return lapsed(found, now) && held(found) ? "IN_DOUBT" : found.state;
}

/** A record never expires while it has a live lease, or is or will be in doubt. */
function expirable(entry: Entry, now: Micros): boolean {
  if ((entry.state === "IN_PROGRESS" && atCap(entry)) || stepState(entry) !== "NONE") return false;
  return effectiveState(entry, now) !== "IN_DOUBT" && !live(entry, now);
}

/** Whether claims by other attempts see the record as absent. */
export function expired(entry: Entry, now: Micros): boolean {
  return now >= entry.expiresAt && expirable(entry, now);
}

/** Whether the record can be deleted, because no delayed request can still refer to it. */
export function sweepable(entry: Entry, now: Micros): boolean {
  return now >= entry.expiresAt + sweepGrace && expirable(entry, now);
}

export function atCap(entry: Entry): boolean {
  return entry.terms.attemptsMax > 0 && entry.attempt >= entry.terms.attemptsMax;
}

/** Whether the server's background check for expired leases would put the record in doubt. Steps turn its expiry into doubt. */
export function overdue(entry: Entry, now: Micros): boolean {
  if (lapsed(entry, now) && (held(entry) || atCap(entry))) return true;
  return entry.state !== "IN_DOUBT" && stepState(entry) !== "NONE" && now >= entry.expiresAt;
}

/** Applied after every write. Keeps the record for at least one redelivery window after `now` and after its lease ends. */
export function extendExpiry(entry: Entry, now: Micros): Entry {
  const earliest = Math.max(now, entry.leaseUntil) + entry.terms.window;
  return earliest > entry.expiresAt ? { ...entry, expiresAt: earliest } : entry;
}

export function completed(entry: Entry, result: StoredResult, now: Micros): Entry {
  return { ...entry, state: "COMPLETED", result, endedAt: now, progress: undefined, steps: withoutResults(entry.steps) };
}

export function withoutResults(steps: Entry["steps"]): Entry["steps"] {
  return steps?.map((step) => ({ ...step, result: new Uint8Array(), omitted: "NONE" }));
}

/** Ends the grant. With an open step it only ends the lease, which puts the event in doubt. */
export function released(entry: Entry, now: Micros): Entry {
  if (stepState(entry) === "OPEN") return { ...entry, leaseUntil: Math.min(entry.leaseUntil, now) };
  return { ...entry, state: "RELEASED", endedAt: now };
}

/** Whether a release would change the record. */
export function releasable(entry: Entry, now: Micros): boolean {
  return stepState(entry) === "OPEN" ? live(entry, now) : entry.state === "IN_PROGRESS" || entry.state === "IN_DOUBT";
}
