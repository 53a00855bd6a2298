/** Validates requests to the in-memory test server, and converts them to the inputs of its claim logic in `rules/`. */

import type { Duration, Timestamp } from "@bufbuild/protobuf/wkt";
import type { Digest, Outcome } from "../api/event.js";
import { isName, nameLimit } from "../api/validate.js";
import { descriptionOf } from "../encoding/description.js";
import { sha256Hex } from "../encoding/sha256.js";
import { durationText, hex, utf8 } from "../encoding/text.js";
import type * as pb from "../gen/warifu/v1/claim_pb.js";
import { Evidence, Outcome as WireOutcome, ResultOmitted } from "../gen/warifu/v1/claim_pb.js";
import { ServerError, invalid } from "./errors.js";
import { type ActivePolicy, termsFor, undeclaredWindowMax } from "./policy.js";
import { termsOfEvent } from "./rules/bookkeeping.js";
import type { ClaimInput } from "./rules/claims.js";
import { insertBefore } from "./rules/event-age.js";
import type { Save } from "./rules/progress.js";
import { type Run, markUnprotected } from "./rules/reconcile.js";
import { type Found, type Micros, type StoredResult, live, never } from "./rules/record.js";
import { parseSteps } from "./validate-steps.js";

const second: Micros = 1_000_000;
const day: Micros = 86_400 * second;
const skewMax: Micros = 300 * second;
export const resultBytesMax = 512 << 10;
const batchBytesMax = 1 << 20;
const uuid = "a non-nil UUID (36 characters or 32 hexadecimal digits)";

export function checkEvent(m: { readonly consumer: string; readonly eventId: string }): void {
  checkConsumer(m.consumer);
  const bytes = bytesOf(m.eventId);
  if (bytes < 1 || bytes > 512 || m.eventId.includes("\0")) throw invalid("event_id", "1-512 bytes of UTF-8 without NUL");
}

export function checkConsumer(name: string): void {
  if (!isName(name)) throw invalid("consumer", nameLimit);
}

export function checkBatch(items: readonly unknown[], bytes: number): void {
  if (items.length < 1 || items.length > 500) throw invalid("items", "1-500 items");
  if (bytes > batchBytesMax) throw invalid("items", `at most ${String(batchBytesMax)} bytes`);
}

export function parseClaim(m: pb.ClaimRequest, p: ActivePolicy, now: Micros): ClaimInput {
  const sourceWindow = m.redeliveryWindow === undefined ? 0 : durationMicros(m.redeliveryWindow);
  if (!(sourceWindow >= 0)) throw invalid("redelivery_window", "a duration that is not negative");
  const attemptId = claimAttempt(m.attemptId, p);
  checkCaller(m);
  if (m.recoverFence < 0n) throw invalid("recover_fence", "the fencing token of the attempt in doubt");
  if (m.recoveredSteps.length > 0 && (m.recoverFence === 0n || m.record !== undefined)) {
    throw invalid("recovered_steps", "set only with recover_fence, and without record");
  }
  const lookups = parseSteps(m.recoveredSteps, "LOOKUP", p);
  const digests = digestsOf(m.digests, p.digestRequired);
  const lease = leaseOf(m.lease, p);
  if (m.lease !== undefined && durationMicros(m.lease) > p.leaseMax) {
    throw invalid("lease", `at most ${formatDuration(p.leaseMax)}, the maximum lease of this consumer`);
  }
  const eventTime = eventTimeOf(m.eventTime, p, now);
  const record = m.record === undefined ? undefined : withinField("record", () => parseCompletion(m.record, p));
  const { sliding, acceptNoCommonScheme } = p;
  const terms = termsOfEvent(m.eventId, termsFor(p, sourceWindow));
  return {
    attemptId, digests, lease, eventTime, record, terms, sliding, acceptNoCommonScheme,
    description: descriptionOf(m.historyOperation, m.historyReference),
    insertBefore: p.grantTooOld ? never : insertBefore(p.history, eventTime, p.skew),
    recoverFence: m.recoverFence,
    lookups,
    gate: m.gate,
  };
}

/** Validates the fields that identify the caller in an event's history. This server keeps no history, so it does not use them. */
function checkCaller(m: pb.ClaimRequest): void {
  if (bytesOf(m.historyWorker) > 128 || m.historyWorker.includes("\0")) {
    throw invalid("history_worker", "at most 128 bytes of UTF-8 without NUL");
  }
  if (!/^([\da-f]{32})?$/i.test(m.historyTraceId)) throw invalid("history_trace_id", "32 hexadecimal digits");
}

/**
 * Parses a resent claim, whose attempt still holds the lease or has completed the event. It applies the loosest limits,
 * so that a policy tightened since the grant does not reject the resend. Returns undefined for any other claim.
 */
export function parseResentClaim(m: pb.ClaimRequest, p: ActivePolicy, now: Micros, read: () => Found): ClaimInput | undefined {
  try {
    const found = read();
    if (found === undefined || found.attemptId !== attemptOf(m.attemptId)) return undefined;
    if (!live(found, now) && found.state !== "COMPLETED") return undefined;
    const loosest = { ...p, terms: found.terms, leaseMax: day, skew: skewMax, digestRequired: false, eventTimeRequired: false };
    return parseClaim(m, loosest, now);
  } catch (error) {
    if (error instanceof ServerError) return undefined;
    throw error;
  }
}

/** How long a claim may wait, in milliseconds. */
export function waitOf(wait: Duration | undefined): number {
  const micros = wait === undefined ? 0 : durationMicros(wait);
  if (!(micros >= 0 && micros <= 30 * second)) throw invalid("wait", "0s-30s");
  return micros / 1000;
}

/** Parses the attempt ID and fencing token of a completion, extension, release or save. */
export function parseOwner(m: { readonly attemptId: string; readonly fence: bigint }): { attemptId: string; fence: bigint } {
  const attemptId = attemptOf(m.attemptId);
  if (attemptId === undefined) throw invalid("attempt_id", uuid);
  if (m.fence <= 0n) throw invalid("fence", "the grant's fencing token, a positive integer");
  return { attemptId, fence: m.fence };
}

export function parseSave(m: pb.SaveItem): Save {
  const owner = parseOwner(m);
  if (m.failure === undefined || m.steps.length > 0) throw invalid("failure", "set if steps is empty, and only then");
  const { dueIn, giveUp, note, release } = m.failure;
  if (note.length > 128) throw invalid("failure.note", "at most 128 bytes");
  const delay = dueIn === undefined ? 0 : durationMicros(dueIn);
  if (!(delay >= 0 && delay <= 400 * day)) throw invalid("failure.due_in", "0s-400d");
  return { ...owner, delay: giveUp ? never : Math.trunc(delay), note, release };
}

export function leaseOf(lease: Duration | undefined, p: ActivePolicy): Micros {
  if (lease === undefined) return p.lease;
  const micros = durationMicros(lease);
  if (!(micros >= second && micros <= day)) throw invalid("lease", "1s-1d");
  return Math.trunc(micros);
}

export function parseCompletion(m: pb.Completion | undefined, p: ActivePolicy, bytesMax = p.terms.resultBytesMax): StoredResult {
  const outcome = outcomes.get(m?.outcome ?? WireOutcome.UNSPECIFIED);
  if (m === undefined || outcome === undefined) throw invalid("outcome", "OUTCOME_SUCCEEDED or OUTCOME_REJECTED");
  if (m.result.length > bytesMax) throw invalid("result", `at most ${String(bytesMax)} bytes, the result limit of this consumer`);
  if (!isPlain(m.contentType, 255)) throw invalid("content_type", "at most 255 characters without control characters");
  const [omitted, sum] = omission(m);
  return { outcome, omitted, sum, contentType: m.contentType, body: m.result, metadata: metadataOf(m.metadata) };
}

/** Parses an unprotected run. */
function runAttemptOf(m: pb.ReconcileItem): string {
  const attemptId = attemptOf(m.attemptId);
  if (attemptId === undefined) {
    throw invalid("attempt_id", "the ID of the attempt that ran, a non-nil UUID (36 characters or 32 hexadecimal digits)");
  }
  return attemptId;
}

/** Returns the attempt ID of an item with the evidence NOT_STARTED. */
export function abandonedAttemptOf(m: pb.ReconcileItem): string {
  const attemptId = runAttemptOf(m);
  if (m.completion !== undefined) throw invalid("completion", "unset unless evidence is EVIDENCE_RAN");
  return attemptId;
}

export function runOf(m: pb.ReconcileItem, p: ActivePolicy, now: Micros): Run {
  const attemptId = runAttemptOf(m);
  const digests = digestsOf(m.digests, false); // optional: the policy may not have required digests at the time of the run
  const at = m.ranAt === undefined ? NaN : timestampMicros(m.ranAt);
  if (!(at > 0 && at <= now + skewMax)) {
    throw invalid("ran_at", "a valid time after 1970-01-01T00:00:00Z and at most 5m in the future");
  }
  const evidence = evidences.get(m.evidence);
  if (evidence === undefined) throw invalid("evidence", "EVIDENCE_RAN, EVIDENCE_MAY_HAVE_RUN or EVIDENCE_NOT_STARTED");
  if (evidence === "MAY_HAVE_RUN" && m.completion !== undefined) {
    throw invalid("completion", "unset unless evidence is EVIDENCE_RAN");
  }
  const claim: ClaimInput = {
    attemptId, digests, eventTime: undefined, lease: p.lease, terms: termsFor(p, undeclaredWindowMax), sliding: false,
    acceptNoCommonScheme: p.acceptNoCommonScheme,
    insertBefore: insertBefore(p.history, at, 0), // 0: only event times get an allowance for clock skew
    record: evidence === "RAN" ? markUnprotected(runResult(m.completion, p), at) : undefined,
  };
  return { claim, evidence };
}

function runResult(m: pb.Completion | undefined, p: ActivePolicy): StoredResult {
  const unknown = { omitted: "UNPROTECTED", sum: "" } as const;
  if (m === undefined) {
    return { ...unknown, outcome: "SUCCEEDED", contentType: "", body: new Uint8Array(), metadata: [] };
  }
  return withinField("completion", () => {
    if (m.resultOmitted !== ResultOmitted.UNPROTECTED) {
      const result = parseCompletion(m, p, resultBytesMax);
      return result.body.length > p.terms.resultBytesMax ? { ...result, body: new Uint8Array(), omitted: "TOO_LARGE" } : result;
    }
    if (m.result.length > 0) throw invalid("result", "empty when result_omitted is set");
    if (m.resultSha256.length > 0) throw invalid("result_sha256", "empty unless result_omitted is set");
    return { ...parseCompletion({ ...m, resultOmitted: ResultOmitted.UNSPECIFIED }, p), ...unknown };
  });
}

function claimAttempt(given: string, p: ActivePolicy): string {
  if (given === "") {
    if (p.terms.hold) {
      throw invalid("attempt_id", "a client-generated UUID, because this consumer's on_lease_loss is HOLD");
    }
    return crypto.randomUUID();
  }
  const attemptId = attemptOf(given);
  if (attemptId === undefined) throw invalid("attempt_id", uuid);
  return attemptId;
}

/** Normalizes a UUID to lower case with hyphens. Returns undefined for an invalid or nil UUID. */
function attemptOf(given: string): string | undefined {
  const hyphens = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(given);
  if (!hyphens && !/^[0-9a-f]{32}$/i.test(given)) return undefined;
  const hex = given.replaceAll("-", "").toLowerCase();
  return /^0+$/.test(hex) ? undefined : hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

function digestsOf(ms: readonly pb.Digest[], required: boolean): readonly Digest[] {
  if (ms.length === 0 && required) throw invalid("digests", "set, because this consumer requires a digest");
  if (ms.length > 8) throw invalid("digests", "at most 8 digests");
  return ms.map(({ scheme, value }, i) =>
    withinField(`digests[${String(i)}]`, () => {
      if (scheme === "" || !isPlain(scheme, 64)) throw invalid("scheme", "1-64 characters without control characters");
      if (value.length < 1 || value.length > 64) throw invalid("value", "1-64 bytes");
      if (ms.slice(0, i).some((before) => before.scheme === scheme)) throw invalid("scheme", "unique within the claim");
      return { scheme, value };
    }),
  );
}

function eventTimeOf(time: Timestamp | undefined, p: ActivePolicy, now: Micros): Micros | undefined {
  if (time === undefined) {
    if (p.eventTimeRequired) throw invalid("event_time", "set, because this consumer requires an event time");
    return undefined;
  }
  const createdAt = timestampMicros(time);
  if (!(createdAt > 0)) throw invalid("event_time", "a valid time after 1970-01-01T00:00:00Z"); // the epoch suggests an unset field
  if (createdAt > now + p.skew) throw invalid("event_time", `at most ${formatDuration(p.skew)} in the future`);
  return createdAt;
}

/** Returns the omission reason and the body's SHA-256. The client supplies the hash of an omitted body. */
function omission(m: pb.Completion): ["NONE" | "TOO_LARGE", string] {
  if (m.resultOmitted === ResultOmitted.UNSPECIFIED) {
    if (m.resultSha256.length > 0) throw invalid("result_sha256", "empty unless result_omitted is set");
    return ["NONE", sha256Hex(m.result)];
  }
  if (m.resultOmitted !== ResultOmitted.TOO_LARGE) {
    throw invalid("result_omitted", "RESULT_OMITTED_TOO_LARGE or unset; only the server sets the other values");
  }
  if (m.result.length > 0) throw invalid("result", "empty when result_omitted is set");
  if (m.resultSha256.length !== 32) throw invalid("result_sha256", "the 32-byte SHA-256 of the omitted result");
  return ["TOO_LARGE", hex(m.resultSha256)];
}

function metadataOf(metadata: Readonly<Record<string, string>>): readonly (readonly [string, string])[] {
  const pairs = Object.entries(metadata);
  if (pairs.length > 16) throw invalid("metadata", "at most 16 entries");
  if (pairs.some(([name]) => name === "")) throw invalid("metadata", "valid UTF-8 with non-empty names");
  const bytes = pairs.reduce((sum, [name, value]) => sum + bytesOf(name) + bytesOf(value), 0);
  if (bytes > 4096) throw invalid("metadata", "at most 4096 bytes of names and values in total");
  return pairs.sort(([a], [b]) => (a < b ? -1 : 1));
}

export function withinField<T>(outer: string, check: () => T): T {
  try {
    return check();
  } catch (error) {
    throw error instanceof ServerError ? error.within(outer) : error;
  }
}

const outcomes: ReadonlyMap<WireOutcome, Outcome> = new Map([
  [WireOutcome.SUCCEEDED, "SUCCEEDED"],
  [WireOutcome.REJECTED, "REJECTED"],
]);

const evidences: ReadonlyMap<Evidence, Run["evidence"]> = new Map([
  [Evidence.RAN, "RAN"],
  [Evidence.MAY_HAVE_RUN, "MAY_HAVE_RUN"],
]);

/** Keeps fractions of a microsecond. Returns NaN if the duration is malformed. */
function durationMicros({ seconds, nanos }: Duration): number {
  const s = Number(seconds);
  const bad = Math.abs(s) > 315_576_000_000 || Math.abs(nanos) > 999_999_999 || s * nanos < 0;
  return bad ? NaN : s * second + nanos / 1000;
}

/** Returns NaN if the timestamp is malformed. */
function timestampMicros({ seconds, nanos }: Timestamp): Micros {
  const s = Number(seconds);
  const bad = s < -62_135_596_800 || s > 253_402_300_799 || nanos < 0 || nanos > 999_999_999;
  return bad ? NaN : s * second + Math.floor(nanos / 1000);
}

/** Formats a duration as the real server does: "1d", "1m 30s", "0s". */
function formatDuration(micros: Micros): string {
  const parts: string[] = [];
  let rest = micros;
  for (const [name, size] of Object.entries({ d: day, h: 3600 * second, m: 60 * second })) {
    if (rest >= size) parts.push(`${Math.floor(rest / size)}${name}`);
    rest %= size;
  }
  if (rest > 0) parts.push(durationText(rest / 1000));
  return parts.join(" ") || "0s";
}

function isPlain(s: string, charactersMax: number): boolean {
  return Array.from(s).length <= charactersMax && !/[\x00-\x1f\x7f]/.test(s);
}

function bytesOf(s: string): number {
  return utf8(s).length;
}
