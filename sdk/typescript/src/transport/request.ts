/** From the public types to the wire, checked as far as a client can. */

import type { ClaimOptions } from "../api/call.js";
import type { Op } from "../api/error.js";
import type { Completion, Omission, Stored, WarifuEvent } from "../api/event.js";
import { Failure, invalid } from "./errors.js";
import * as pb from "../gen/warifu/v1/claim_pb.js";
import type * as wire from "../gen/warifu/v1/claim_wire.js";
import { utf8LengthBound, isBytes, utf8, wellFormed } from "../encoding/text.js";
import { timestampOf, durationOf } from "../encoding/time.js";

/** What a message costs on the wire beyond its texts and bodies. */
const itemBytes = 128;
/** The contract's hard cap for a result. */
const resultBytesMax = 512 << 10;

/** What belongs to one attempt. */
export interface Attempt {
  readonly attemptId: string;
  /** Nobody else knows the attempt ID. */
  readonly generatedId: boolean;
  readonly leaseMs: number | undefined;
  readonly waitMs: number | undefined;
  /** This client is stricter than the consumer's policy, or has to be. */
  readonly failClosed: boolean;
  /** Empty if there is none. */
  readonly traceId: string;
}

/** What is empty or 0 was not given: a text from a form, a number from a configuration. */
export function attemptOf(options: ClaimOptions | undefined): Attempt {
  return {
    attemptId: options?.attemptId || crypto.randomUUID(),
    generatedId: !options?.attemptId,
    leaseMs: options?.leaseMs === 0 ? undefined : options?.leaseMs, // NaN is refused
    waitMs: options?.waitMs === 0 ? undefined : options?.waitMs,
    failClosed: false,
    traceId: options?.traceId ?? "",
  };
}

/** As it was asked for: the caller may leave, and change it, while a sender still reads. */
export function copyEvent(e: WarifuEvent): WarifuEvent {
  const { consumer, id } = e;
  const digests = (e.digests ?? []).map(({ scheme, value }) => ({ scheme, value: new Uint8Array(value) }));
  return e.time === undefined ? { consumer, id, digests } : { consumer, id, digests, time: new Date(e.time) };
}

/** A completion on its way; what is sent, and what will be stored of it. */
export interface PreparedCompletion {
  readonly message: wire.Completion;
  readonly stored: Stored;
  readonly bytes: number;
}

/**
 * The completion for the wire. Bodies above every limit, and those the server found too
 * large, are left out; their digest lets a resend be recognised.
 */
export async function prepareCompletion(op: Op, c: Completion, omit = false): Promise<PreparedCompletion | Failure> {
  return checkCompletion(op, c) ?? (await encodeCompletion(c, omit));
}

/** As `draftOf`, for a completion that is known to be well formed. */
export async function encodeCompletion(c: Completion, omit: boolean): Promise<PreparedCompletion> {
  // A copy: the caller may change its own while a sender still reads.
  let body: Uint8Array<ArrayBuffer> = typeof c.body === "string" ? utf8(c.body) : new Uint8Array(c.body ?? []);
  const outcome = c.outcome ?? "SUCCEEDED";
  const contentType = c.contentType ?? "";
  const metadata = { ...c.metadata };
  let omitted: Omission = "NONE";
  let sha256 = new Uint8Array();
  if (omit || body.length > resultBytesMax) {
    omitted = "TOO_LARGE";
    sha256 = new Uint8Array(await crypto.subtle.digest("SHA-256", body));
  }
  const stored: Stored = { outcome, body, contentType, metadata, omitted, completedAt: undefined };
  if (omitted !== "NONE") body = new Uint8Array();
  let bytes = estimateSize(contentType) + body.length;
  for (const entry of Object.entries(metadata)) bytes += estimateSize(...entry);
  const message = {
    outcome: pb.Outcome[outcome],
    result: body,
    contentType,
    metadata,
    resultOmitted: omitted === "NONE" ? pb.ResultOmitted.UNSPECIFIED : pb.ResultOmitted[omitted],
    resultSha256: sha256,
  };
  return { message, stored, bytes };
}

/** The server's refusal of a body above the consumer's limit, which only the server knows. */
export function isResultTooLarge(f: unknown, prepared: PreparedCompletion): boolean {
  if (!(f instanceof Failure) || f.kind !== "INVALID") return false;
  return prepared.stored.body.length > 0 && /(^|\.)result$/.test(f.field);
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
    record: record?.message,
    onUnavailable: a.failClosed ? pb.OnUnavailable.FAIL_CLOSED : pb.OnUnavailable.UNSPECIFIED,
    historyWorker: worker,
    historyTraceId: a.traceId,
  };
}

export function sizeOfClaim(e: WarifuEvent, a: Attempt, record: PreparedCompletion | undefined, worker: string): number {
  let n = estimateSize(e.consumer, e.id, a.attemptId, worker) + a.traceId.length + (record?.bytes ?? 0);
  for (const d of e.digests ?? []) n += estimateSize(d.scheme) + d.value.length;
  return n;
}

/** What a message with these texts takes, estimated from above. */
export function estimateSize(...texts: readonly string[]): number {
  let n = itemBytes;
  for (const text of texts) n += utf8LengthBound(text);
  return n;
}

// Limits that are checked before sending, because one message that cannot be encoded
// would fail all that travel with it. All others are the server's.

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
  return checkMs("claim", "lease", a.leaseMs) ?? checkMs("claim", "wait", a.waitMs);
}

export function isTraceId(id: unknown): boolean {
  return typeof id === "string" && /^[\da-f]{32}$/i.test(id);
}

/** What every request about an attempt begins with. */
export function checkNames(op: Op, consumer: string, eventId: string, attemptId: string): Failure | undefined {
  return checkText(op, "consumer", consumer) ?? checkText(op, "event_id", eventId) ?? checkText(op, "attempt_id", attemptId);
}

export function checkText(op: Op, field: string, text: string): Failure | undefined {
  if (typeof text !== "string") return invalid(op, field, "a string"); // said by JavaScript's callers
  return wellFormed(text) ? undefined : invalid(op, field, "valid UTF-8");
}

/** Durations that a message can carry. */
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
    return invalid(op, "completion.result", "a string or bytes"); // said by JavaScript's callers
  }
  const outcome: string | undefined = c.outcome; // whatever JavaScript's callers say
  if (outcome !== undefined && outcome !== "SUCCEEDED" && outcome !== "REJECTED") {
    return invalid(op, "completion.outcome", "SUCCEEDED or REJECTED");
  }
  for (const [key, value] of Object.entries(c.metadata ?? {})) {
    const bad = checkText(op, "completion.metadata", key) ?? checkText(op, "completion.metadata", value);
    if (bad !== undefined) return bad;
  }
  return undefined;
}
