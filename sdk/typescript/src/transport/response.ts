/**
 * Replies are believed only when they name the event that was asked about, in this
 * protocol, and say everything that their kind must say. What a newer server may add is
 * never taken for a grant.
 */

import { leaseClock } from "../runtime/clock.js";
import type { Op } from "../api/error.js";
import type { Claim, EventRecord, ProtectedGrant, State, Stored, WarifuEvent } from "../api/event.js";
import { Failure, answered, distrust, type Try } from "./errors.js";
import * as pb from "../gen/warifu/v1/claim_pb.js";
import type * as wire from "../gen/warifu/v1/claim_wire.js";
import type { Span } from "../encoding/time.js";
import { msOf } from "../encoding/time.js";
import { wordOf } from "../encoding/enum.js";

/** The only one this client speaks. */
const protocolVersion = 1;

const unasked = "the result is for another event";

interface Echo {
  readonly consumer: string;
  readonly eventId: string;
  readonly protocolVersion?: number;
}

function checkEcho(op: Op, reply: Echo, consumer: string, eventId: string): Failure | undefined {
  return (
    checkVersion(op, reply.protocolVersion) ??
    (reply.consumer === consumer && reply.eventId === eventId ? undefined : distrust(op, unasked))
  );
}

/** Undefined where that kind of reply has none. */
export function checkVersion(op: Op, version: number | undefined): Failure | undefined {
  if (version === undefined || version === protocolVersion) return undefined;
  return distrust(op, `protocol version ${String(version)} instead of ${String(protocolVersion)}`);
}

/** What was asked. */
export interface Asked {
  readonly event: WarifuEvent;
  readonly attemptId: string;
  readonly recording: boolean;
}

/** What a newer server says, or what it leaves out. */
function unknown(op: Op, what: string, n: number): Failure {
  return distrust(op, `unknown ${what} ${n === 0 ? `${what.toUpperCase()}_UNSPECIFIED` : String(n)}`);
}

export function readClaim(asked: Asked, r: wire.ClaimResponse, sentAtMs: number): Try<Claim> {
  const fault = checkEcho("claim", r, asked.event.consumer, asked.event.id);
  if (fault !== undefined) return fault;
  if (r.accepted === undefined) return distrust("claim", "accepted is missing");
  const { accepted } = r;
  const local = false;
  const expiresAt = dateOf(r.expiresAt);
  const retryAfterMs = Math.ceil(msOf(r.retryAfter));
  switch (r.decision) {
    case pb.Decision.GRANTED: {
      const grant = readGrant(asked, r.grant, sentAtMs);
      return grant instanceof Failure ? grant : { decision: "GRANTED", accepted, local, expiresAt, grant };
    }
    case pb.Decision.DUPLICATE: {
      const stored = readStored("claim", r.result);
      if (stored instanceof Failure) return stored;
      return { decision: "DUPLICATE", accepted, local, expiresAt, stored, ownAttempt: r.ownAttempt };
    }
    case pb.Decision.IN_PROGRESS:
      return { decision: "IN_PROGRESS", accepted, local, expiresAt, retryAfterMs };
    case pb.Decision.MISMATCH:
      return { decision: "MISMATCH", accepted, local, expiresAt };
    case pb.Decision.IN_DOUBT:
      return { decision: "IN_DOUBT", accepted, local, expiresAt, retryAfterMs };
    case pb.Decision.TOO_OLD:
      return { decision: "TOO_OLD", accepted, local, expiresAt };
    case pb.Decision.UNPROTECTED:
      return { decision: "UNPROTECTED", accepted, local, expiresAt, grant: undefined };
    case pb.Decision.UNSPECIFIED:
    default:
      return unknown("claim", "decision", r.decision);
  }
}

function readGrant(asked: Asked, g: wire.Grant | undefined, sentAtMs: number): Try<ProtectedGrant> {
  if (g === undefined || g.fence <= 0n) return distrust("claim", "the grant has no fence");
  if (g.attemptId !== asked.attemptId) return distrust("claim", "the grant is for another attempt");
  if (g.recorded !== asked.recording) return distrust("claim", "the grant does not match the claim");
  return {
    unprotected: false,
    consumer: asked.event.consumer,
    eventId: asked.event.id,
    attemptId: g.attemptId,
    fence: g.fence,
    attempt: g.attempt,
    takeover: wordOf(pb.Takeover, g.takeover) ?? "NONE",
    leaseUntilMs: g.recorded ? 0 : decidedAfter(g, sentAtMs) + msOf(g.leaseRemaining),
    recorded: g.recorded,
  };
}

/**
 * An instant before which the grant was not decided: when it was asked for, or as much
 * later as the server waited before it decided. More than has passed here is not believed.
 */
function decidedAfter(g: wire.Grant, sentAtMs: number): number {
  return sentAtMs + Math.max(0, Math.min(msOf(g.waited), leaseClock() - sentAtMs));
}

function readStored(op: Op, r: wire.StoredResult | undefined): Try<Stored> {
  const outcome = wordOf(pb.Outcome, r?.outcome ?? pb.Outcome.UNSPECIFIED);
  if (r === undefined || outcome === undefined) {
    return unknown(op, "outcome", r?.outcome ?? pb.Outcome.UNSPECIFIED);
  }
  return {
    outcome,
    // A copy: the reply of a whole batch is not to live as long as one of its results.
    body: new Uint8Array(r.result),
    contentType: r.contentType,
    metadata: r.metadata,
    // A body that is missing for a reason which only a newer server knows is missing.
    omitted: r.resultOmitted === pb.ResultOmitted.UNSPECIFIED ? "NONE" : (wordOf(pb.ResultOmitted, r.resultOmitted) ?? "UNREADABLE"),
    completedAt: dateOf(r.completedAt),
  };
}

export function stateOf(s: pb.State): State {
  return wordOf(pb.State, s) ?? "UNKNOWN";
}

function readStatus(op: Op, status: pb.Status, state: pb.State): Failure | undefined {
  if (status === pb.Status.OK) return undefined;
  if (status !== pb.Status.STALE && status !== pb.Status.RESULT_CONFLICT) {
    return unknown(op, "status", status);
  }
  const f = answered(op, status === pb.Status.STALE ? "STALE" : "RESULT_CONFLICT");
  f.state = stateOf(state);
  return f;
}

/** What every grant is known by. */
interface Named {
  readonly consumer: string;
  readonly eventId: string;
}

export function readComplete(g: Named, r: wire.CompleteResponse): Failure | undefined {
  const fault = checkEcho("complete", r, g.consumer, g.eventId);
  if (fault !== undefined) return fault;
  if (r.accepted === undefined) return distrust("complete", "accepted is missing");
  return readStatus("complete", r.status, r.state);
}

/** The grant with its new end. */
export function readExtend(g: ProtectedGrant, r: wire.ExtendAnswer, sentAtMs: number): Try<ProtectedGrant> {
  const fault = checkEcho("extend", r, g.consumer, g.eventId) ?? readStatus("extend", r.status, r.state);
  if (fault !== undefined) return fault;
  return { ...g, leaseUntilMs: Math.max(g.leaseUntilMs, sentAtMs + msOf(r.leaseRemaining)) };
}

export function readRelease(g: Named, r: wire.ReleaseResponse): Failure | undefined {
  return checkEcho("release", r, g.consumer, g.eventId) ?? readStatus("release", r.status, r.state);
}

export function readLookup(consumer: string, eventId: string, r: wire.LookupResponse): Try<EventRecord> {
  const k = r.record;
  const fault = checkVersion("lookup", r.protocolVersion);
  if (fault !== undefined) return fault;
  if (k?.consumer !== consumer || k.eventId !== eventId) return distrust("lookup", unasked);
  const state = wordOf(pb.State, k.state);
  if (state === undefined) {
    return k.state === pb.State.UNSPECIFIED ? distrust("lookup", "the state is missing") : unknown("lookup", "state", k.state);
  }
  const stored = state === "COMPLETED" ? readStored("lookup", k.result) : undefined;
  if (stored instanceof Failure) return stored;
  return {
    state,
    attemptId: k.attemptId,
    attempt: k.attempt,
    fence: k.fence,
    takeover: wordOf(pb.Takeover, k.takeover) ?? "NONE",
    digestSchemes: k.digestSchemes,
    claimedAt: dateOf(k.claimedAt),
    grantedAt: dateOf(k.grantedAt),
    leaseUntil: dateOf(k.leaseUntil),
    expiresAt: dateOf(k.expiresAt),
    eventTime: dateOf(k.eventTime),
    stored,
    hold: k.onLeaseLoss === pb.OnLeaseLoss.HOLD,
  };
}

export function dateOf(t: Span | undefined): Date | undefined {
  return t === undefined ? undefined : new Date(msOf(t));
}
