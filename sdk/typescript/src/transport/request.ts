/** Validates the public types and converts them to request messages. */

import type { ClaimOptions } from "../api/call.js";
import type { Op } from "../api/error.js";
import type { Completion, Digest, Omission, Stored, WarifuEvent } from "../api/event.js";
import type { Gate } from "../api/progress.js";
import { type StepReport, sizeOfSteps } from "../api/step-report.js";
import { descriptionOf } from "../encoding/description.js";
import { isBytes, utf8, utf8LengthBound, wellFormed } from "../encoding/text.js";
import { durationOf, timestampOf } from "../encoding/time.js";
import * as pb from "../gen/warifu/v1/claim_pb.js";
import type * as wire from "../gen/warifu/v1/claim_wire.js";
import { Failure, invalid } from "./errors.js";
import { stepMessage } from "./step-messages.js";

/** The estimated overhead of a message, excluding its strings and bodies. */
const itemBytes = 128;
/** The protocol's limit for a result. */
const resultBytesMax = 512 << 10;
const noSteps: readonly wire.StepReport[] = [];

export interface Attempt {
  /** Empty until `withId` generates it. */
  readonly attemptId: string;
  /** True if the client generated the attempt ID, so the caller cannot reuse it. */
  readonly generatedId: boolean;
  /** Counts the claim's tries. */
  sends: number;
  readonly leaseMs: number | undefined;
  readonly waitMs: number | undefined;
  /** Forbids an unprotected run, regardless of the consumer's policy. */
  readonly failClosed: boolean;
  /** The fencing token of the attempt in doubt whose effect was looked up. */
  readonly recoverFence?: bigint;
  /** What the lookups of that attempt's open steps have found. */
  readonly recoveredSteps?: readonly StepReport[];
  /** Only the consumer loop sets it. */
  readonly gate: Gate | undefined;
  /** Empty if the call is not traced. */
  readonly traceId: string;
}

/** Builds an attempt from the caller's options, treating empty strings and zeros as unset. */
export function attemptOf(options: ClaimOptions | undefined, gate?: Gate): Attempt {
  return {
    attemptId: options?.attemptId || "",
    sends: 0,
    generatedId: !options?.attemptId,
    leaseMs: options?.leaseMs === 0 ? undefined : options?.leaseMs, // NaN is kept for `checkClaim` to reject
    waitMs: options?.waitMs === 0 ? undefined : options?.waitMs,
    failClosed: gate?.failClosed === true,
    gate,
    traceId: options?.traceId ?? "",
  };
}

/** Copies an attempt, and generates its ID unless it has one. */
export function withId(attempt: Attempt): Attempt {
  return { ...attempt, attemptId: attempt.attemptId || crypto.randomUUID() };
}

/** Copies an event, which the caller may modify while the claim is queued or being retried, and repairs its description. */
export function copyEvent(e: WarifuEvent): WarifuEvent {
  const { consumer, id, redeliveryWindowMs } = e;
  const undated = { consumer, id, digests: copyDigests(e.digests ?? []), redeliveryWindowMs };
  const copy = e.time === undefined ? undated : { ...undated, time: new Date(e.time) };
  return e.description ? { ...copy, description: descriptionOf(e.description.operation, e.description.reference) } : copy;
}

export function copyDigests(digests: readonly Digest[]): Digest[] {
  return digests.map(({ scheme, value }) => ({ scheme, value: new Uint8Array(value) }));
}

/** A completion as a request message and as a stored result, with the message's estimated size. */
export interface PreparedCompletion {
  readonly message: wire.Completion;
  readonly stored: Stored;
  readonly bytes: number;
}

/**
 * Validates and encodes a completion. If the body exceeds the protocol's limit, the message carries
 * the body's SHA-256 instead. The server uses that to recognize a resend.
 */
export async function prepareCompletion(op: Op, c: Completion): Promise<PreparedCompletion | Failure> {
  return checkCompletion(op, c) ?? (await encodeCompletion(c, false));
}

/** Like `prepareCompletion`, but without validation. `omit` leaves out a body of any size. */
export async function encodeCompletion(c: Completion, omit: boolean): Promise<PreparedCompletion> {
  // Copy the body, because the caller may modify it before it is sent.
  let body: Uint8Array<ArrayBuffer> = typeof c.body === "string" ? utf8(c.body) : new Uint8Array(c.body ?? []);
  const outcome = c.outcome ?? "SUCCEEDED";
  const contentType = c.contentType ?? "";
  const metadata = { ...c.metadata };
  let omitted: Omission = "NONE";
  let sha256 = new Uint8Array();
  if (omit || body.length > resultBytesMax) {
    omitted = "TOO_LARGE";
    sha256 = await sha256Of(body);
  }
  const stored: Stored = { outcome, body, contentType, metadata, omitted, completedAt: undefined };
  if (omitted !== "NONE") body = new Uint8Array();
  let bytes = estimateSize(contentType) + body.length;
  for (const entry of Object.entries(metadata)) bytes += estimateSize(...entry);
  const message = {
    outcome: outcome === "REJECTED" ? pb.Outcome.REJECTED : pb.Outcome.SUCCEEDED,
    result: body,
    contentType,
    metadata,
    resultOmitted: omitted === "NONE" ? pb.ResultOmitted.UNSPECIFIED : pb.ResultOmitted.TOO_LARGE,
    resultSha256: sha256,
  };
  return { message, stored, bytes };
}

/** Hashes a copy, because WebCrypto rejects a view of shared memory. */
export async function sha256Of(body: Uint8Array): Promise<Uint8Array<ArrayBuffer>> {
  return new Uint8Array(await crypto.subtle.digest("SHA-256", new Uint8Array(body)));
}

/** Reports whether the server rejected the body for exceeding the consumer's limit. */
export function isResultTooLarge(result: unknown, prepared: PreparedCompletion): boolean {
  if (!(result instanceof Failure) || result.kind !== "INVALID") return false;
  return prepared.stored.body.length > 0 && /(^|\.)result$/.test(result.field);
}

/** Sends a completion. If the server rejects its body as too large, sends it again without the body. */
export async function sendOmittingLargeResult<T>(
  prepared: PreparedCompletion,
  send: (sent: PreparedCompletion) => Promise<T>,
): Promise<T> {
  const result = await send(prepared);
  return isResultTooLarge(result, prepared) ? send(await encodeCompletion(prepared.stored, true)) : result;
}

export function claimRequest(
  e: WarifuEvent,
  a: Attempt,
  record: PreparedCompletion | undefined,
  worker: string,
): wire.ClaimRequest {
  return {
    consumer: e.consumer,
    eventId: e.id,
    attemptId: a.attemptId,
    digests: e.digests ?? [],
    eventTime: e.time && timestampOf(e.time.getTime()),
    lease: a.leaseMs === undefined ? undefined : durationOf(a.leaseMs),
    wait: a.waitMs === undefined ? undefined : durationOf(a.waitMs),
    redeliveryWindow: e.redeliveryWindowMs ? durationOf(e.redeliveryWindowMs) : undefined,
    record: record?.message,
    recoverFence: a.recoverFence ?? 0n,
    recoveredSteps: a.recoveredSteps?.map(stepMessage) ?? noSteps,
    onUnavailable: a.failClosed ? pb.OnUnavailable.FAIL_CLOSED : pb.OnUnavailable.UNSPECIFIED,
    gate: a.gate,
    historyWorker: worker,
    historyTraceId: a.traceId,
    historyOperation: e.description?.operation ?? "",
    historyReference: e.description?.reference ?? "",
  } as wire.ClaimRequest; // only observe mode sets the other fields, and an absent flag is false
}

export function sizeOfClaim(e: WarifuEvent, a: Attempt, record: PreparedCompletion | undefined, worker: string): number {
  let n = estimateSize(e.consumer, e.id, a.attemptId, worker) + a.traceId.length + (record?.bytes ?? 0);
  for (const d of e.digests ?? []) n += estimateSize(d.scheme) + d.value.length;
  if (a.recoveredSteps) n += sizeOfSteps(a.recoveredSteps);
  if (e.description) n += estimateSize(e.description.operation ?? "", e.description.reference ?? "");
  return n;
}

/** Returns an upper bound on the size of a message with these strings. */
export function estimateSize(...texts: readonly string[]): number {
  let n = itemBytes;
  for (const text of texts) n += utf8LengthBound(text);
  return n;
}

// The functions below check only that values can be encoded, because one that cannot would fail its whole batch. The
// server checks all other limits.

export function checkClaim(e: WarifuEvent, a: Attempt): Failure | undefined {
  const failure = checkNames("claim", e.consumer, e.id, a.attemptId);
  if (failure !== undefined) return failure;
  for (const d of e.digests ?? []) {
    const bad = checkText("claim", "digests.scheme", d.scheme);
    if (bad !== undefined) return bad;
    if (!isBytes(d.value)) return invalid("claim", "digests.value", "bytes");
  }
  if (e.time !== undefined && Number.isNaN(e.time.getTime())) return invalid("claim", "event_time", "a valid date");
  if (a.traceId !== "" && !isTraceId(a.traceId)) return invalid("claim", "history_trace_id", "32 hexadecimal digits");
  return checkMs("claim", "lease", a.leaseMs) ?? checkMs("claim", "wait", a.waitMs)
    ?? checkMs("claim", "redelivery_window", e.redeliveryWindowMs);
}

export function isTraceId(id: unknown): boolean {
  return typeof id === "string" && /^[\da-f]{32}$/i.test(id);
}

export function checkNames(op: Op, consumer: string, eventId: string, attemptId: string): Failure | undefined {
  return checkText(op, "consumer", consumer) ?? checkText(op, "event_id", eventId) ?? checkText(op, "attempt_id", attemptId);
}

export function checkText(op: Op, field: string, text: string): Failure | undefined {
  if (typeof text !== "string") return invalid(op, field, "a string"); // for untyped callers
  return wellFormed(text) ? undefined : invalid(op, field, "valid UTF-8");
}

export function checkMs(op: Op, field: string, ms: number | undefined): Failure | undefined {
  if (ms === undefined || Math.abs(ms) <= Number.MAX_SAFE_INTEGER) return undefined;
  return invalid(op, field, "a number of milliseconds");
}

function checkCompletion(op: Op, c: Completion): Failure | undefined {
  const failure = checkText(op, "completion.content_type", c.contentType ?? "");
  if (failure !== undefined) return failure;
  const { body } = c;
  if (typeof body === "string" && !wellFormed(body)) return invalid(op, "completion.result", "valid UTF-8");
  if (body !== undefined && typeof body !== "string" && !isBytes(body)) {
    return invalid(op, "completion.result", "a string or bytes"); // for untyped callers
  }
  const outcome: string | undefined = c.outcome; // untyped callers can pass any value
  if (outcome !== undefined && outcome !== "SUCCEEDED" && outcome !== "REJECTED") {
    return invalid(op, "completion.outcome", "SUCCEEDED or REJECTED");
  }
  for (const [key, value] of Object.entries(c.metadata ?? {})) {
    const bad = checkText(op, "completion.metadata", key) ?? checkText(op, "completion.metadata", value);
    if (bad !== undefined) return bad;
  }
  return undefined;
}
