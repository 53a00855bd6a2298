/**
 * Validates responses and converts them to the public types. A response must name the requested event, use this
 * protocol version and have all required fields. An unknown decision from a newer server is never treated as a grant.
 */

import type { Op } from "../api/error.js";
import type { Claim, EventRecord, ProtectedGrant, State, StepRecord, Stored, WarifuEvent } from "../api/event.js";
import type { Progress } from "../api/progress.js";
import { descriptionOf } from "../encoding/description.js";
import { type Span, msOf } from "../encoding/time.js";
import * as pb from "../gen/warifu/v1/claim_pb.js";
import { outcomeNames, resultOmittedNames, stateNames, takeoverNames } from "../gen/warifu/v1/claim_wire.js";
import type * as wire from "../gen/warifu/v1/claim_wire.js";
import { leaseClock } from "../runtime/clock.js";
import { type Try, Failure, fromItemError, invalidResponse, notAppliedError } from "./errors.js";
import { readStep, withSteps } from "./step-messages.js";

const protocolVersion = 1;

const wrongEvent = "the result is for another event";

interface Echo {
  readonly consumer: string;
  readonly eventId: string;
  readonly protocolVersion?: number;
}

function checkEcho(op: Op, reply: Echo, consumer: string, eventId: string): Failure | undefined {
  return (
    checkVersion(op, reply.protocolVersion) ??
    (reply.consumer === consumer && reply.eventId === eventId ? undefined : invalidResponse(op, wrongEvent))
  );
}

/** Checks a response's protocol version, which is undefined for response types that do not carry one. */
export function checkVersion(op: Op, version: number | undefined): Failure | undefined {
  if (version === undefined || version === protocolVersion) return undefined;
  return invalidResponse(op, `protocol version ${version} instead of ${protocolVersion}`);
}

/** The parts of a claim that its response must match. */
export interface SentClaim {
  readonly event: WarifuEvent;
  readonly attemptId: string;
  readonly recording: boolean;
  readonly gated?: boolean;
}

function unknownEnum(op: Op, field: string, n: number): Failure {
  return invalidResponse(op, `unknown ${field} ${n === 0 ? `${field.toUpperCase()}_UNSPECIFIED` : String(n)}`);
}

/** What a recovery needs to know about an IN_DOUBT decision. As a property, its bigint would break `JSON.stringify`. */
export const doubts = new WeakMap<Claim, wire.Doubt>();

/** The record's progress, for a gated claim that was granted or deferred. A deferral has the decision IN_PROGRESS. */
export const progressFound = new WeakMap<Claim, Progress>();

function withProgress(claim: Claim, progress: wire.Progress | undefined): Claim {
  if (progress === undefined) return claim;
  const { crashes, attempt, age, dueIn, givenUp } = progress;
  const note = new TextDecoder().decode(progress.note);
  progressFound.set(claim, { crashes, attempt, ageMs: msOf(age), dueInMs: msOf(dueIn), givenUp, note });
  return claim;
}

export function readClaim(sent: SentClaim, r: wire.ClaimResponse, sentAtMs: number): Try<Claim> {
  const failure = checkEcho("claim", r, sent.event.consumer, sent.event.id);
  if (failure !== undefined) return failure;
  if (r.accepted === undefined) return invalidResponse("claim", "accepted is missing");
  const { accepted } = r;
  const local = false;
  const expiresAt = dateOf(r.expiresAt);
  const retryAfterMs = Math.ceil(msOf(r.retryAfter));
  switch (r.decision) {
    case pb.Decision.GRANTED: {
      const grant = readGrant(sent, r.grant, sentAtMs);
      if (grant instanceof Failure) return grant;
      return withSteps(withProgress({ decision: "GRANTED", accepted, local, expiresAt, grant }, r.progress), r);
    }
    case pb.Decision.DUPLICATE: {
      const stored = readStored("claim", r.result);
      if (stored instanceof Failure) return stored;
      return { decision: "DUPLICATE", accepted, local, expiresAt, stored, ownAttempt: r.ownAttempt };
    }
    case pb.Decision.IN_PROGRESS:
      return { decision: "IN_PROGRESS", accepted, local, expiresAt, retryAfterMs };
    case pb.Decision.DEFERRED:
      if (sent.gated !== true || r.progress === undefined) return invalidResponse("claim", "a deferral needs a gate and progress");
      return withProgress({ decision: "IN_PROGRESS", accepted, local, expiresAt, retryAfterMs }, r.progress);
    case pb.Decision.MISMATCH:
      return { decision: "MISMATCH", accepted, local, expiresAt };
    case pb.Decision.IN_DOUBT: {
      const claim: Claim = { decision: "IN_DOUBT", accepted, local, expiresAt, retryAfterMs };
      if (r.doubt !== undefined && r.doubt.fence > 0n) doubts.set(claim, r.doubt);
      return withSteps(claim, r);
    }
    case pb.Decision.TOO_OLD:
      return { decision: "TOO_OLD", accepted, local, expiresAt };
    case pb.Decision.UNPROTECTED:
      return { decision: "UNPROTECTED", accepted, local, expiresAt, grant: undefined };
    case pb.Decision.UNSPECIFIED:
    default:
      return unknownEnum("claim", "decision", r.decision);
  }
}

function readGrant(sent: SentClaim, g: wire.Grant | undefined, sentAtMs: number): Try<ProtectedGrant> {
  if (g === undefined || g.fence <= 0n) return invalidResponse("claim", "the grant has no fence");
  if (g.attemptId !== sent.attemptId) return invalidResponse("claim", "the grant is for another attempt");
  if (g.recorded !== sent.recording) return invalidResponse("claim", "the grant does not match the claim");
  return {
    unprotected: false,
    consumer: sent.event.consumer,
    eventId: sent.event.id,
    attemptId: g.attemptId,
    fence: g.fence,
    attempt: g.attempt,
    takeover: takeoverNames[g.takeover] ?? "NONE",
    leaseUntilMs: g.recorded ? 0 : earliestGrantTime(g, sentAtMs) + msOf(g.leaseRemaining),
    recorded: g.recorded,
  };
}

/**
 * Returns the earliest time at which the server can have granted the claim. That is the send time, plus the time that
 * the server says the claim waited there, but never later than now.
 */
function earliestGrantTime(g: wire.Grant, sentAtMs: number): number {
  return sentAtMs + Math.max(0, Math.min(msOf(g.waited), leaseClock() - sentAtMs));
}

function readStored(op: Op, r: wire.StoredResult | undefined): Try<Stored> {
  const outcome = outcomeNames[r?.outcome ?? pb.Outcome.UNSPECIFIED];
  if (r === undefined || outcome === undefined) {
    return unknownEnum(op, "outcome", r?.outcome ?? pb.Outcome.UNSPECIFIED);
  }
  return {
    outcome,
    // Copy the body, so that it does not keep the whole batch response in memory.
    body: new Uint8Array(r.result),
    contentType: r.contentType,
    metadata: r.metadata,
    // An unknown reason from a newer server still means that the body is missing.
    omitted: r.resultOmitted === pb.ResultOmitted.UNSPECIFIED ? "NONE" : (resultOmittedNames[r.resultOmitted] ?? "UNREADABLE"),
    completedAt: dateOf(r.completedAt),
  };
}

export function stateOf(s: pb.State): State {
  return stateNames[s] ?? "UNKNOWN";
}

function readStatus(op: Op, status: pb.Status, state: pb.State): Failure | undefined {
  if (status === pb.Status.OK) return undefined;
  if (status !== pb.Status.STALE && status !== pb.Status.RESULT_CONFLICT) {
    return unknownEnum(op, "status", status);
  }
  const f = notAppliedError(op, status === pb.Status.STALE ? "STALE" : "RESULT_CONFLICT");
  f.state = stateOf(state);
  return f;
}

interface EventRef {
  readonly consumer: string;
  readonly eventId: string;
}

export function readComplete(g: EventRef, r: wire.CompleteResponse): Failure | undefined {
  const failure = checkEcho("complete", r, g.consumer, g.eventId);
  if (failure !== undefined) return failure;
  if (r.accepted === undefined) return invalidResponse("complete", "accepted is missing");
  return readStatus("complete", r.status, r.state);
}

/** Returns the grant with its new lease expiry. */
export function readExtend(g: ProtectedGrant, r: wire.ExtendAnswer, sentAtMs: number): Try<ProtectedGrant> {
  const failure = checkEcho("extend", r, g.consumer, g.eventId) ?? readStatus("extend", r.status, r.state);
  if (failure !== undefined) return failure;
  return { ...g, leaseUntilMs: Math.max(g.leaseUntilMs, sentAtMs + msOf(r.leaseRemaining)) };
}

export function readRelease(g: EventRef, r: wire.ReleaseResponse): Failure | undefined {
  return checkEcho("release", r, g.consumer, g.eventId) ?? readStatus("release", r.status, r.state);
}

export function readSave(g: EventRef, r: wire.SaveResponse): Failure | undefined {
  const failure = checkVersion("release", r.protocolVersion);
  if (failure !== undefined) return failure;
  const result = r.results[0]?.result;
  if (result === undefined || r.results.length > 1) return invalidResponse("release", "the number of results is wrong");
  if (result.case !== "save") return fromItemError("release", result);
  return readSaveAnswer("release", g, result.value);
}

export function readSaveAnswer(op: Op, g: EventRef, r: wire.SaveAnswer): Failure | undefined {
  return checkEcho(op, r, g.consumer, g.eventId) ?? readStatus(op, r.status, r.state);
}

export function readLookup(consumer: string, eventId: string, r: wire.LookupResponse): Try<EventRecord> {
  const record = r.record;
  const failure = checkVersion("lookup", r.protocolVersion);
  if (failure !== undefined) return failure;
  if (record?.consumer !== consumer || record.eventId !== eventId) return invalidResponse("lookup", wrongEvent);
  const state = stateNames[record.state];
  if (state === undefined) {
    return record.state === pb.State.UNSPECIFIED ? invalidResponse("lookup", "the state is missing") : unknownEnum("lookup", "state", record.state);
  }
  const stored = state === "COMPLETED" ? readStored("lookup", record.result) : undefined;
  if (stored instanceof Failure) return stored;
  const steps: StepRecord[] = [];
  for (const message of record.steps) {
    const step = readStep("lookup", message);
    if (step instanceof Failure) return step;
    steps.push({ name: step.name, status: step.status, savedAt: dateOf(message.savedAt) });
  }
  const description = descriptionOf(record.operation, record.reference);
  return {
    state,
    attemptId: record.attemptId,
    attempt: record.attempt,
    fence: record.fence,
    takeover: takeoverNames[record.takeover] ?? "NONE",
    digestSchemes: record.digestSchemes,
    claimedAt: dateOf(record.claimedAt),
    grantedAt: dateOf(record.grantedAt),
    leaseUntil: dateOf(record.leaseUntil),
    expiresAt: dateOf(record.expiresAt),
    eventTime: dateOf(record.eventTime),
    stored,
    hold: record.onLeaseLoss === pb.OnLeaseLoss.HOLD,
    ...(description && { description }),
    ...(steps.length > 0 && { steps }),
  };
}

export function dateOf(t: Span | undefined): Date | undefined {
  return t === undefined ? undefined : new Date(msOf(t));
}
