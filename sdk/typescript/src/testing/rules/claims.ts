/**
 * The rules by which the in-memory test server decides claims, as pure functions. If a claim changes the record, the
 * rules run again on the new record to produce the response. A new grant and a resent claim thus share one code path.
 */

import type { Description, Digest, Takeover } from "../../api/event.js";
import { mergeDigests, mismatch } from "./digests.js";
import { type Gate, type Standing, defers, progressPast, reported, standingOf } from "./progress.js";
import type { Entry, Found, Micros, StoredResult, Terms } from "./record.js";
import {
  atCap, completed, effectiveState, expired, extendExpiry, held, live, overdue, sameResult, stepState, withoutResults,
} from "./record.js";
import { type StepChange, withChange } from "./steps.js";

/** A validated claim. */
export interface ClaimInput {
  readonly attemptId: string;
  readonly digests: readonly Digest[];
  readonly eventTime: Micros | undefined;
  readonly description?: Description | undefined;
  /** From this time on, the claim gets TOO_OLD if the event has no record. */
  readonly insertBefore: Micros;
  /** The fencing token of an attempt in doubt whose effect the caller has looked up. */
  readonly recoverFence?: bigint | undefined;
  /** What the caller has found out about that attempt's open steps. */
  readonly lookups?: StepChange | undefined;
  /** If set, it defers a takeover that comes too early or finds too many crashes. */
  readonly gate?: Gate | undefined;
  readonly lease: Micros;
  readonly terms: Terms;
  readonly acceptNoCommonScheme: boolean;
  /** Whether a duplicate extends the record's retention. */
  readonly sliding: boolean;
  /** Set for `client.record`, which claims and completes an event in one call: the result to store. */
  readonly record: StoredResult | undefined;
}

/** The decision on a claim. The service returns ATTEMPT_ENDED as an error. */
export type Answer =
  | {
      readonly decision: "GRANTED";
      readonly recorded: boolean;
      readonly takeover: Takeover;
      readonly attempt: number;
      readonly attemptId: string;
      readonly fence: bigint;
      /** The remaining lease. */
      readonly lease: Micros;
      readonly expiresAt: Micros;
      /** Set if the record has progress. */
      readonly standing: Standing | undefined;
      readonly steps: Entry["steps"];
    }
  | {
      readonly decision: "DUPLICATE";
      readonly ownAttempt: boolean;
      readonly result: StoredResult | undefined;
      readonly endedAt: Micros | undefined;
      readonly expiresAt: Micros;
    }
  | { readonly decision: "IN_PROGRESS"; readonly left: Micros; readonly expiresAt: Micros }
  | { readonly decision: "DEFERRED"; readonly standing: Standing; readonly expiresAt: Micros }
  | { readonly decision: "MISMATCH" }
  | {
      readonly decision: "IN_DOUBT";
      readonly doubt?: { readonly fence: bigint; readonly attempt: number; readonly age: Micros };
      readonly steps?: Entry["steps"];
    }
  | { readonly decision: "TOO_OLD" }
  | { readonly decision: "ATTEMPT_ENDED" };

/** A claim's decision, and the record after it. If nothing was written, `entry` is the same object as before. */
export interface Decided {
  readonly entry: Found;
  readonly answer: Answer;
}

export function claim(found: Found, input: ClaimInput, now: Micros): Decided {
  const step = decide(found, input, now);
  const entry = step.write === undefined ? found : extendExpiry(step.write, now);
  const { answer } = step.write === undefined ? step : decide(entry, input, now);
  if (answer === undefined) throw new Error("a claim has no decision after its write");
  return { entry, answer };
}

/** A decision, or a record to write before deciding. A duplicate that extends the record's retention has both. */
type Step =
  | { readonly answer: Answer; readonly write?: Entry | undefined }
  | { readonly answer?: undefined; readonly write: Entry };

function decide(found: Found, input: ClaimInput, now: Micros): Step {
  const own = found?.attemptId === input.attemptId;
  if (found === undefined || found.state === "FORGOTTEN" || (expired(found, now) && !own)) {
    if (own) return { answer: { decision: "ATTEMPT_ENDED" } }; // the attempt's record was forgotten
    if (now >= input.insertBefore) return { answer: { decision: "TOO_OLD" } };
    return { write: firstGrant(input, now, found === undefined ? 0n : found.fence + 1n) };
  }
  if (mismatch(found.digests, input.digests, input.acceptNoCommonScheme)) return { answer: { decision: "MISMATCH" } };
  switch (found.state) {
    case "COMPLETED":
      return replayed(found, input, own, now);
    case "IN_DOUBT":
      return decideInDoubt(found, input, own, now);
    case "RELEASED":
      return own ? { answer: { decision: "ATTEMPT_ENDED" } } : regrant(found, input, now);
    case "IN_PROGRESS":
      return inProgress(found, input, own, now);
  }
}

function inProgress(found: Entry, input: ClaimInput, own: boolean, now: Micros): Step {
  const failed = reported(found) && effectiveState(found, now) !== "IN_DOUBT";
  // A second run by the same attempt would skip its schedule.
  if (own && failed && input.record === undefined) return { answer: { decision: "ATTEMPT_ENDED" } };
  if (live(found, now)) {
    if (!own) return { answer: { decision: "IN_PROGRESS", left: found.leaseUntil - now, expiresAt: found.expiresAt } };
    if (input.record === undefined) return { answer: granted(found, false, now) };
    return { write: completeIfRecording(found, input, now) };
  }
  if (held(found)) return decideInDoubt(found, input, own, now);
  if (own) return { write: renewed(found, input, now) };
  return regrant(found, input, now);
}

/** Lets another attempt take over, unless the record has reached its attempt cap, or its steps have kept it from expiring. */
function regrant(found: Entry, input: ClaimInput, now: Micros): Step {
  if (!overdue(found, now)) return takeOver(found, input, now);
  const doubtful = inDoubt(found, now);
  return { write: decideInDoubt(doubtful, input, false, now).write ?? doubtful };
}

/** Lets another attempt recover the event. The attempt cap limits runs, so it does not stop a recorded result. */
function decideInDoubt(found: Entry, input: ClaimInput, own: boolean, now: Micros): Step {
  if (own) return { answer: { decision: "IN_DOUBT" } };
  const { fence, attempt } = found;
  const recovers = input.recoverFence === fence && (input.record !== undefined || !atCap(found));
  const lookedUp = input.lookups ? withChange(found, input.lookups, now).entry : found;
  // The effect that an event's own lookup has found is only one of several.
  const accountsForSteps = input.record === undefined ? stepState(lookedUp) !== "OPEN" : stepState(found) === "NONE";
  if (recovers && accountsForSteps) return takeOver(found, input, now, lookedUp.steps);
  const doubt = { fence, attempt, age: Math.max(0, now - found.leaseUntil) };
  return { answer: { decision: "IN_DOUBT", doubt, steps: withoutResults(found.steps) } };
}

/**
 * Decides a claim for a completed event. A `record` call that finds its own attempt and result is a resend, and is
 * granted again. Any other claim is a duplicate.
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
  const standing = entry.progress && standingOf(entry, now);
  return { decision: "GRANTED", recorded, takeover, attempt, attemptId, fence, lease, expiresAt, standing, steps: entry.steps };
}

/** Creates a record. `floor` is the smallest fencing token allowed. */
function firstGrant(input: ClaimInput, now: Micros, floor: bigint): Entry {
  const entry: Entry = {
    state: "IN_PROGRESS",
    takeover: "NONE",
    attempt: 1,
    attemptId: input.attemptId,
    fence: larger(BigInt(now), floor),
    digests: input.digests,
    eventTime: input.eventTime,
    description: input.description,
    claimedAt: now,
    grantedAt: now,
    leaseUntil: now + input.lease,
    holdUntil: now + Math.max(input.terms.holdMax, input.lease),
    expiresAt: now + input.terms.retention,
    endedAt: undefined,
    terms: input.terms,
    result: undefined,
  };
  // `client.record` claims and completes in one call. Extend the expiry between those two steps, so that the record
  // expires at the same time as it would after two separate calls.
  return completeIfRecording(extendExpiry(entry, now), input, now);
}

/** Grants the event to another attempt, unless the claim's gate defers it. A `record` call runs nothing, so it always passes. */
function takeOver(found: Entry, input: ClaimInput, now: Micros, steps = found.steps): Step {
  const { gate } = input;
  if (gate === undefined || input.record !== undefined) return { write: takenOver({ ...found, steps }, input, now) };
  const standing = standingOf(found, now);
  if (defers(gate, standing)) return { answer: { decision: "DEFERRED", standing, expiresAt: found.expiresAt } };
  return { write: takenOver({ ...found, steps, progress: progressPast(gate, found, now) }, input, now) };
}

/** Grants the next attempt. The record keeps its policy settings (`terms`), first claim time and event time. */
function takenOver(found: Entry, input: ClaimInput, now: Micros): Entry {
  const entry: Entry = {
    ...found,
    state: "IN_PROGRESS",
    // An abandoned attempt never saw its cause, so it passes an expired lease on.
    takeover: found.state === "RELEASED" && !(found.abandoned === true && found.takeover === "LEASE_LAPSED") ? "RELEASED" : "LEASE_LAPSED",
    abandoned: false,
    attempt: found.attempt + 1,
    attemptId: input.attemptId,
    fence: larger(BigInt(now), found.fence + 1n),
    digests: mergeDigests(found.digests, input.digests),
    description: input.description ?? found.description,
    grantedAt: now,
    leaseUntil: now + input.lease,
    holdUntil: now + Math.max(found.terms.holdMax, input.lease),
    endedAt: undefined,
  };
  return completeIfRecording(entry, input, now);
}

/** Renews the grant of an attempt that claims again after its lease expired. */
function renewed(found: Entry, input: ClaimInput, now: Micros): Entry {
  const holdUntil = now + Math.max(found.terms.holdMax, input.lease);
  return completeIfRecording({ ...found, leaseUntil: now + input.lease, holdUntil }, input, now);
}

function completeIfRecording(entry: Entry, input: ClaimInput, now: Micros): Entry {
  return input.record === undefined ? entry : completed(entry, input.record, now);
}

export function inDoubt(found: Entry, now: Micros): Entry {
  if (!overdue(found, now)) throw new Error("only an overdue event can be put in doubt");
  return { ...found, state: "IN_DOUBT", endedAt: now };
}

/**
 * Extends an unexpired record's retention after a duplicate. To save writes, it returns undefined if the expiry would
 * move by less than about a sixteenth of the retention.
 */
function slideExpiry(found: Entry, now: Micros): Entry | undefined {
  const retention = found.terms.retention;
  const step = Math.max(retention / 16, Math.min(1_000_000, retention / 2));
  const worthWriting = now < found.expiresAt && now + retention >= found.expiresAt + step;
  return worthWriting ? { ...found, expiresAt: now + retention } : undefined;
}

function larger(a: bigint, b: bigint): bigint {
  return a > b ? a : b;
}
