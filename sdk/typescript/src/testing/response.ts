/** Converts the in-memory test server's decisions and records to API response messages. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import type * as schema from "../gen/warifu/v1/claim_pb.js";
import { type ActivePolicy, undeclaredWindowMax } from "./policy.js";
import type { Answer } from "./rules/claims.js";
import { type Standing, holdsBack, reported, standingOf } from "./rules/progress.js";
import { type Entry, type Found, type Micros, type StoredResult, effectiveState, expired } from "./rules/record.js";
import type { Reply } from "./rules/transitions.js";
import {
  Decision, OnLeaseLoss, OnTooOld, OnUnavailable, Outcome, ResultOmitted, State, Status, StepSource, StepStatus, Takeover,
} from "../gen/warifu/v1/claim_pb.js";

export const protocolVersion = 1;

const retryAfterMax: Micros = 5_000_000;
const doubtRetryAfter: Micros = 60_000_000;

interface EventRef {
  readonly consumer: string;
  readonly eventId: string;
}

export type ClaimAnswer = Exclude<Answer, { readonly decision: "ATTEMPT_ENDED" }> | { readonly decision: "UNPROTECTED" };

/**
 * Builds the response to a claim. `waited` is the time from the claim's arrival to its decision. Unlike the real
 * server, this function adds no jitter to retry delays.
 */
export function claimReply(
  { consumer, eventId }: EventRef,
  answer: ClaimAnswer,
  waited: Micros = 0,
): MessageInitShape<typeof schema.ClaimResponseSchema> {
  const reply = { decision: Decision[answer.decision], consumer, eventId, accepted: false, protocolVersion };
  switch (answer.decision) {
    case "GRANTED": {
      const { fence, attempt, attemptId, recorded } = answer;
      const late = waited > 0 ? { waited: duration(waited) } : {};
      const times = recorded ? {} : { leaseRemaining: duration(answer.lease), ...late };
      const grant = { fence, attempt, attemptId, recorded, takeover: takeovers[answer.takeover], ...times };
      const progress = answer.standing && { progress: progressOf(answer.standing) };
      return { ...reply, accepted: recorded, grant, steps: stepsOf(answer.steps), ...progress, ...expiry(answer.expiresAt) };
    }
    case "DUPLICATE": {
      const result = answer.result === undefined ? {} : { result: stored(answer.result, answer.endedAt) };
      return { ...reply, accepted: true, ownAttempt: answer.ownAttempt, ...result, ...expiry(answer.expiresAt) };
    }
    case "IN_PROGRESS": {
      const left = Math.ceil(Math.min(answer.left, retryAfterMax) / 1000) * 1000;
      return { ...reply, retryAfter: duration(left), ...expiry(answer.expiresAt) };
    }
    case "DEFERRED": {
      const { standing } = answer;
      const retry = standing.dueIn > 0 ? { retryAfter: duration(standing.dueIn) } : {};
      return { ...reply, progress: progressOf(standing), ...retry, ...expiry(answer.expiresAt) };
    }
    case "IN_DOUBT": {
      const doubt = answer.doubt && { doubt: { ...answer.doubt, age: duration(answer.doubt.age) } };
      return { ...reply, retryAfter: duration(doubtRetryAfter), steps: stepsOf(answer.steps), ...doubt };
    }
    case "MISMATCH":
    case "TOO_OLD":
    case "UNPROTECTED":
      return reply;
  }
}

function stepsOf(steps: Entry["steps"] = []): MessageInitShape<typeof schema.StepSchema>[] {
  return steps.map(({ name, status, number, result, omitted, source, at }) => ({
    name, number, result, savedAt: timestamp(at),
    status: StepStatus[status], resultOmitted: omissions[omitted], source: StepSource[source],
  }));
}

function progressOf({ age, dueIn, ...rest }: Standing): MessageInitShape<typeof schema.ProgressSchema> {
  return { ...rest, age: duration(age), ...(dueIn > 0 ? { dueIn: duration(dueIn) } : {}) };
}

/** Returns the fields that the responses to a completion, extension, release and save share. */
export function ownerAnswer(
  { consumer, eventId }: EventRef,
  r: Pick<Reply, "status" | "state">,
): EventRef & { readonly status: Status; readonly state: State } {
  return { status: Status[r.status], state: State[r.state], consumer, eventId };
}

export function completeReply(event: EventRef, r: Reply): MessageInitShape<typeof schema.CompleteResponseSchema> {
  const until = r.state === "IN_DOUBT" ? {} : expiry(r.expiresAt);
  const accepted = r.status === "OK";
  return { ...ownerAnswer(event, r), accepted, protocolVersion, ...until };
}

export function extendAnswer(event: EventRef, r: Reply): MessageInitShape<typeof schema.ExtendAnswerSchema> {
  const left = r.status === "OK" ? { leaseRemaining: duration(r.lease) } : {};
  return { ...ownerAnswer(event, r), ...left };
}

/** Reports an expired record as absent, even if it has not been swept. */
export function recordReply(
  { consumer, eventId }: EventRef,
  found: Found,
  now: Micros,
): MessageInitShape<typeof schema.ClaimRecordSchema> {
  if (found === undefined || expired(found, now)) return { consumer, eventId, state: State.ABSENT };
  const state = effectiveState(found, now);
  const { attemptId, attempt, fence } = found;
  return {
    consumer, eventId, state: State[state], attemptId, attempt, fence, takeover: takeovers[found.takeover],
    digestSchemes: found.digests.map((d) => d.scheme),
    operation: found.description?.operation ?? "", reference: found.description?.reference ?? "",
    claimedAt: timestamp(found.claimedAt), grantedAt: timestamp(found.grantedAt),
    onLeaseLoss: onLeaseLoss(found.terms.hold),
    ...(state === "IN_PROGRESS" ? { leaseUntil: timestamp(found.leaseUntil) } : {}),
    ...(state === "IN_DOUBT" ? {} : expiry(found.expiresAt)),
    ...(found.eventTime === undefined ? {} : { eventTime: timestamp(found.eventTime) }),
    ...(found.result === undefined ? {} : { result: stored(found.result, found.endedAt) }),
    ...visibleProgress(found, now),
    failed: state === "IN_PROGRESS" && reported(found),
    steps: stepsOf(found.steps),
  };
}

/** Shows the progress, without its note, only if the record has stored crashes or a schedule. */
function visibleProgress(found: Entry, now: Micros): { readonly progress?: ReturnType<typeof progressOf> } {
  if (!holdsBack(found)) return {};
  return { progress: progressOf({ ...standingOf(found, now), note: new Uint8Array() }) };
}

export function policyReply(consumer: string, p: ActivePolicy): MessageInitShape<typeof schema.GetPolicyResponseSchema> {
  const policy = {
    onLeaseLoss: onLeaseLoss(p.terms.hold),
    onUnavailable: OnUnavailable[p.onUnavailable],
    redeliveryWindow: duration(p.terms.window), retention: duration(p.terms.retention),
    leaseDefault: duration(p.lease), leaseMax: duration(p.leaseMax), holdMax: duration(p.terms.holdMax),
    attemptsMax: p.terms.attemptsMax, resultBytesMax: p.terms.resultBytesMax, digestRequired: p.digestRequired,
    acceptNoCommonScheme: p.acceptNoCommonScheme, sliding: p.sliding, eventTimeRequired: p.eventTimeRequired,
    onTooOld: p.grantTooOld ? OnTooOld.GRANT : OnTooOld.REFUSE,
  };
  const { version, declared } = p;
  const limit = p.setsWindow ? {} : { redeliveryWindowMax: duration(undeclaredWindowMax) };
  return { consumer, policy, version, declared, protocolVersion, refreshAfter: duration(30_000_000), ...limit };
}

function stored(result: StoredResult, endedAt: Micros | undefined): MessageInitShape<typeof schema.StoredResultSchema> {
  return {
    outcome: Outcome[result.outcome], result: result.body, contentType: result.contentType,
    metadata: Object.fromEntries(result.metadata), resultOmitted: omissions[result.omitted],
    ...(endedAt === undefined ? {} : { completedAt: timestamp(endedAt) }),
  };
}

function onLeaseLoss(hold: boolean): OnLeaseLoss {
  return hold ? OnLeaseLoss.HOLD : OnLeaseLoss.REGRANT;
}

const takeovers = { ...Takeover, NONE: Takeover.UNSPECIFIED };
const omissions = { ...ResultOmitted, NONE: ResultOmitted.UNSPECIFIED };

function expiry(at: Micros | undefined): { readonly expiresAt?: ReturnType<typeof timestamp> } {
  return at === undefined || at === Infinity ? {} : { expiresAt: timestamp(at) };
}

function timestamp(at: Micros): { readonly seconds: bigint; readonly nanos: number } {
  return duration(at);
}

function duration(micros: Micros): { readonly seconds: bigint; readonly nanos: number } {
  const seconds = Math.floor(micros / 1_000_000);
  return { seconds: BigInt(seconds), nanos: (micros - seconds * 1_000_000) * 1000 };
}
