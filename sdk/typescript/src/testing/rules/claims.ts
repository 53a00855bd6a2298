/**
 * What a claim does to what is stored of its key: pure, one place, no clock. A claim is
 * decided, makes the one write that its decision needs, and is then decided on what it wrote,
 * so that a fresh grant and the resend of one are the same case.
 */

import type { Digest, Takeover } from "../../api/event.js";
import { mergeDigests, mismatch } from "./digests.js";
import type { Entry, Found, StoredResult, Micros, Terms } from "./record.js";
import { atCap, completed, expired, extendExpiry, lapsed, live, sameResult } from "./record.js";

/** One valid claim. */
export interface ClaimInput {
  readonly attemptId: string;
  readonly digests: readonly Digest[];
  readonly eventTime: Micros | undefined;
  /** The instant from which an absent key is TOO_OLD. */
  readonly insertBefore: Micros;
  readonly lease: Micros;
  readonly terms: Terms;
  readonly acceptNoCommonScheme: boolean;
  /** A duplicate extends what is remembered. */
  readonly sliding: boolean;
  /** The outcome of a one-shot claim. */
  readonly record: StoredResult | undefined;
}

/** The answers; ATTEMPT_ENDED is an error on the wire. */
export type Answer =
  | {
      readonly decision: "GRANTED";
      readonly recorded: boolean;
      readonly takeover: Takeover;
      readonly attempt: number;
      readonly attemptId: string;
      readonly fence: bigint;
      /** What is left of it. */
      readonly lease: Micros;
      readonly expiresAt: Micros;
    }
  | {
      readonly decision: "DUPLICATE";
      readonly ownAttempt: boolean;
      readonly result: StoredResult | undefined;
      readonly endedAt: Micros | undefined;
      readonly expiresAt: Micros;
    }
  | { readonly decision: "IN_PROGRESS"; readonly left: Micros; readonly expiresAt: Micros }
  | { readonly decision: "MISMATCH" }
  | { readonly decision: "IN_DOUBT" }
  | { readonly decision: "TOO_OLD" }
  | { readonly decision: "ATTEMPT_ENDED" };

/** What is stored after a claim, and its answer. Where nothing was written `entry` is what was found. */
export interface Decided {
  readonly entry: Found;
  readonly answer: Answer;
}

/** Answers a claim, and makes its write. */
export function claim(found: Found, input: ClaimInput, now: Micros): Decided {
  const step = decide(found, input, now);
  const entry = step.write === undefined ? found : extendExpiry(step.write, now);
  const { answer } = step.write === undefined ? step : decide(entry, input, now);
  if (answer === undefined) throw new Error("a claim has no decision after its write");
  return { entry, answer };
}

/** An answer, or the write that it needs first; a sliding duplicate has both. */
type Step =
  | { readonly answer: Answer; readonly write?: Entry | undefined }
  | { readonly answer?: undefined; readonly write: Entry };

function decide(found: Found, input: ClaimInput, now: Micros): Step {
  const own = found?.attemptId === input.attemptId;
  if (found === undefined || found.state === "FORGOTTEN" || (expired(found, now) && !own)) {
    if (own) return { answer: { decision: "ATTEMPT_ENDED" } }; // only a tombstone comes here with its own attempt
    if (now >= input.insertBefore) return { answer: { decision: "TOO_OLD" } };
    return { write: firstGrant(input, now, found === undefined ? 0n : found.fence + 1n) };
  }
  if (mismatch(found.digests, input.digests, input.acceptNoCommonScheme)) return { answer: { decision: "MISMATCH" } };
  switch (found.state) {
    case "COMPLETED":
      return replayed(found, input, own, now);
    case "IN_DOUBT":
      return { answer: { decision: "IN_DOUBT" } };
    case "RELEASED":
      return own ? { answer: { decision: "ATTEMPT_ENDED" } } : { write: takenOver(found, input, now) };
    case "IN_PROGRESS":
      return inProgress(found, input, own, now);
  }
}

function inProgress(found: Entry, input: ClaimInput, own: boolean, now: Micros): Step {
  if (live(found, now)) {
    if (!own) return { answer: { decision: "IN_PROGRESS", left: found.leaseUntil - now, expiresAt: found.expiresAt } };
    return input.record === undefined ? { answer: granted(found, false, now) } : { write: completeIfRecording(found, input, now) };
  }
  if (found.terms.hold) return { answer: { decision: "IN_DOUBT" } };
  if (own) return { write: renewed(found, input, now) };
  if (atCap(found)) return { write: inDoubt(found, now) };
  return { write: takenOver(found, input, now) };
}

/**
 * A one-shot claim that meets its own record had its reply lost: it is granted again. One
 * that brings another result than it recorded is told what is stored.
 */
function replayed(found: Entry, input: ClaimInput, own: boolean, now: Micros): Step {
  if (own && input.record !== undefined && sameResult(input.record, found.result)) {
    return { answer: granted(found, true, now) };
  }
  const { result, endedAt, expiresAt } = found;
  const answer: Answer = { decision: "DUPLICATE", ownAttempt: own, result, endedAt, expiresAt };
  return { answer, write: input.sliding ? slideExpiry(found, now) : undefined };
}

function granted(entry: Entry, recorded: boolean, now: Micros): Answer {
  const { takeover, attempt, attemptId, fence, expiresAt } = entry;
  const lease = recorded ? 0 : entry.leaseUntil - now;
  return { decision: "GRANTED", recorded, takeover, attempt, attemptId, fence, lease, expiresAt };
}

/** The first grant of a life. */
function firstGrant(input: ClaimInput, now: Micros, floor: bigint): Entry {
  const entry: Entry = {
    state: "IN_PROGRESS",
    takeover: "NONE",
    attempt: 1,
    attemptId: input.attemptId,
    fence: larger(BigInt(now), floor),
    digests: input.digests,
    eventTime: input.eventTime,
    claimedAt: now,
    grantedAt: now,
    leaseUntil: now + input.lease,
    holdUntil: now + Math.max(input.terms.holdMax, input.lease),
    expiresAt: now + input.terms.retention,
    endedAt: undefined,
    terms: input.terms,
    result: undefined,
  };
  // Before its one-shot outcome, so that both are kept for as long.
  return completeIfRecording(extendExpiry(entry, now), input, now);
}

/** The next attempt of the same life: its terms, its first claim and its event time stay. */
function takenOver(found: Entry, input: ClaimInput, now: Micros): Entry {
  const entry: Entry = {
    ...found,
    state: "IN_PROGRESS",
    takeover: found.state === "RELEASED" ? "RELEASED" : "LEASE_LAPSED",
    attempt: found.attempt + 1,
    attemptId: input.attemptId,
    fence: larger(BigInt(now), found.fence + 1n),
    digests: mergeDigests(found.digests, input.digests),
    grantedAt: now,
    leaseUntil: now + input.lease,
    holdUntil: now + Math.max(found.terms.holdMax, input.lease),
    endedAt: undefined,
  };
  return completeIfRecording(entry, input, now);
}

/** The same grant again, after its own lapsed lease. */
function renewed(found: Entry, input: ClaimInput, now: Micros): Entry {
  const holdUntil = now + Math.max(found.terms.holdMax, input.lease);
  return completeIfRecording({ ...found, leaseUntil: now + input.lease, holdUntil }, input, now);
}

/** What a one-shot claim leaves of what it was just granted. */
function completeIfRecording(entry: Entry, input: ClaimInput, now: Micros): Entry {
  return input.record === undefined ? entry : completed(entry, input.record, now);
}

/** What the lease monitor writes, and who meets the attempt cap. */
export function inDoubt(found: Entry, now: Micros): Entry {
  if (!lapsed(found, now)) throw new Error("only an expired lease can put an event in doubt");
  return { ...found, state: "IN_DOUBT", endedAt: now };
}

/** A duplicate's write: made when it is worth a sixteenth of the retention, and never of what is expired. */
function slideExpiry(found: Entry, now: Micros): Entry | undefined {
  const retention = found.terms.retention;
  const step = Math.max(retention / 16, Math.min(1_000_000, retention / 2));
  const worthWriting = now < found.expiresAt && now + retention >= found.expiresAt + step;
  return worthWriting ? { ...found, expiresAt: now + retention } : undefined;
}

function larger(a: bigint, b: bigint): bigint {
  return a > b ? a : b;
}
