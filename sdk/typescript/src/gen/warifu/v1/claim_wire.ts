// Made by api/tools/protoc-gen-warifu-wire.mjs of warifu/v1/claim.proto. Do not edit.

import type { Span } from "../../../encoding/time.js";
import type { Reader, Writer } from "../../../encoding/protobuf.js";
import { readItemError, type ItemError } from "./error_wire.js";
import type { Decision, Takeover, Outcome, ResultOmitted, State, Status, OnLeaseLoss, OnUnavailable, OnTooOld, StepStatus, StepSource, Evidence, Settlement } from "./claim_pb.js";

export interface Digest {
  scheme: string;
  value: Uint8Array;
}

export function writeDigest(w: Writer, m: Partial<Digest>): void {
  w.text(10, m.scheme);
  w.bytes(18, m.value);
}

export function readDigest(r: Reader, end: number, from?: Digest): Digest {
  const m: Digest = from ?? { scheme: "", value: new Uint8Array() };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.scheme = r.text(end); break;
      case 18: m.value = r.bytes(r.until(end)); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface Completion {
  outcome: Outcome;
  result: Uint8Array;
  contentType: string;
  metadata: Record<string, string>;
  resultOmitted: ResultOmitted;
  resultSha256: Uint8Array;
}

export function writeCompletion(w: Writer, m: Partial<Completion>): void {
  w.int(8, m.outcome);
  w.bytes(18, m.result);
  w.text(26, m.contentType);
  for (const [key, value] of Object.entries(m.metadata ?? {})) { const at = w.begin(34); w.text(10, key, true); w.text(18, value, true); w.end(at); }
  w.int(40, m.resultOmitted);
  w.bytes(50, m.resultSha256);
}

export function readCompletion(r: Reader, end: number, from?: Completion): Completion {
  const m: Completion = from ?? { outcome: 0, result: new Uint8Array(), contentType: "", metadata: {}, resultOmitted: 0, resultSha256: new Uint8Array() };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.outcome = r.int(); break;
      case 18: m.result = r.bytes(r.until(end)); break;
      case 26: m.contentType = r.text(end); break;
      case 34: r.entry(r.until(end), m.metadata); break;
      case 40: m.resultOmitted = r.int(); break;
      case 50: m.resultSha256 = r.bytes(r.until(end)); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface StoredResult {
  outcome: Outcome;
  result: Uint8Array;
  contentType: string;
  metadata: Record<string, string>;
  resultOmitted: ResultOmitted;
  completedAt?: Span | undefined;
}

export function readStoredResult(r: Reader, end: number, from?: StoredResult): StoredResult {
  const m: StoredResult = from ?? { outcome: 0, result: new Uint8Array(), contentType: "", metadata: {}, resultOmitted: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.outcome = r.int(); break;
      case 18: m.result = r.bytes(r.until(end)); break;
      case 26: m.contentType = r.text(end); break;
      case 34: r.entry(r.until(end), m.metadata); break;
      case 40: m.resultOmitted = r.int(); break;
      case 50: m.completedAt = r.span(r.until(end), m.completedAt); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ClaimRequest {
  consumer: string;
  eventId: string;
  attemptId: string;
  digests: readonly Digest[];
  eventTime?: Span | undefined;
  lease?: Span | undefined;
  wait?: Span | undefined;
  record?: Completion | undefined;
  onUnavailable: OnUnavailable;
  historyWorker: string;
  historyTraceId: string;
  historyOperation: string;
  historyReference: string;
  recoverFence: bigint;
  observed: boolean;
  hasAlternative: boolean;
  redeliveryWindow?: Span | undefined;
  gate?: Gate | undefined;
  recoveredSteps: readonly StepReport[];
}

export function writeClaimRequest(w: Writer, m: Partial<ClaimRequest>): void {
  w.text(10, m.consumer);
  w.text(18, m.eventId);
  w.text(26, m.attemptId);
  for (const one of m.digests ?? []) { const at = w.begin(34); writeDigest(w, one); w.end(at); }
  w.span(42, m.eventTime);
  w.span(50, m.lease);
  w.span(58, m.wait);
  if (m.record !== undefined) { const at = w.begin(66); writeCompletion(w, m.record); w.end(at); }
  w.int(72, m.onUnavailable);
  w.text(82, m.historyWorker);
  w.text(90, m.historyTraceId);
  w.text(98, m.historyOperation);
  w.text(106, m.historyReference);
  w.big(112, m.recoverFence);
  w.flag(120, m.observed);
  w.flag(128, m.hasAlternative);
  w.span(138, m.redeliveryWindow);
  if (m.gate !== undefined) { const at = w.begin(146); writeGate(w, m.gate); w.end(at); }
  for (const one of m.recoveredSteps ?? []) { const at = w.begin(154); writeStepReport(w, one); w.end(at); }
}

export function readClaimRequest(r: Reader, end: number, from?: ClaimRequest): ClaimRequest {
  const m: ClaimRequest = from ?? { consumer: "", eventId: "", attemptId: "", digests: [], onUnavailable: 0, historyWorker: "", historyTraceId: "", historyOperation: "", historyReference: "", recoverFence: 0n, observed: false, hasAlternative: false, recoveredSteps: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.eventId = r.text(end); break;
      case 26: m.attemptId = r.text(end); break;
      case 34: (m.digests as Digest[]).push(readDigest(r, r.until(end))); break;
      case 42: m.eventTime = r.span(r.until(end), m.eventTime); break;
      case 50: m.lease = r.span(r.until(end), m.lease); break;
      case 58: m.wait = r.span(r.until(end), m.wait); break;
      case 66: m.record = readCompletion(r, r.until(end), m.record); break;
      case 72: m.onUnavailable = r.int(); break;
      case 82: m.historyWorker = r.text(end); break;
      case 90: m.historyTraceId = r.text(end); break;
      case 98: m.historyOperation = r.text(end); break;
      case 106: m.historyReference = r.text(end); break;
      case 112: m.recoverFence = r.big(); break;
      case 120: m.observed = r.flag(); break;
      case 128: m.hasAlternative = r.flag(); break;
      case 138: m.redeliveryWindow = r.span(r.until(end), m.redeliveryWindow); break;
      case 146: m.gate = readGate(r, r.until(end), m.gate); break;
      case 154: (m.recoveredSteps as StepReport[]).push(readStepReport(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface StepReport {
  name: string;
  status: StepStatus;
  number: number;
  result: Uint8Array;
  resultOmitted: ResultOmitted;
}

export function writeStepReport(w: Writer, m: Partial<StepReport>): void {
  w.text(10, m.name);
  w.int(16, m.status);
  w.int(24, m.number);
  w.bytes(34, m.result);
  w.int(40, m.resultOmitted);
}

export function readStepReport(r: Reader, end: number, from?: StepReport): StepReport {
  const m: StepReport = from ?? { name: "", status: 0, number: 0, result: new Uint8Array(), resultOmitted: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.name = r.text(end); break;
      case 16: m.status = r.int(); break;
      case 24: m.number = r.uint(); break;
      case 34: m.result = r.bytes(r.until(end)); break;
      case 40: m.resultOmitted = r.int(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface Step {
  name: string;
  status: StepStatus;
  number: number;
  result: Uint8Array;
  resultOmitted: ResultOmitted;
  savedAt?: Span | undefined;
  source: StepSource;
}

export function readStep(r: Reader, end: number, from?: Step): Step {
  const m: Step = from ?? { name: "", status: 0, number: 0, result: new Uint8Array(), resultOmitted: 0, source: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.name = r.text(end); break;
      case 16: m.status = r.int(); break;
      case 24: m.number = r.uint(); break;
      case 34: m.result = r.bytes(r.until(end)); break;
      case 40: m.resultOmitted = r.int(); break;
      case 50: m.savedAt = r.span(r.until(end), m.savedAt); break;
      case 56: m.source = r.int(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface Gate {
  crashesMax: number;
  restart: boolean;
  expectedAttempt: number;
}

export function writeGate(w: Writer, m: Partial<Gate>): void {
  w.int(8, m.crashesMax);
  w.flag(16, m.restart);
  w.int(24, m.expectedAttempt);
}

export function readGate(r: Reader, end: number, from?: Gate): Gate {
  const m: Gate = from ?? { crashesMax: 0, restart: false, expectedAttempt: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.crashesMax = r.uint(); break;
      case 16: m.restart = r.flag(); break;
      case 24: m.expectedAttempt = r.uint(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface Progress {
  crashes: number;
  attempt: number;
  age?: Span | undefined;
  dueIn?: Span | undefined;
  givenUp: boolean;
  note: Uint8Array;
}

export function readProgress(r: Reader, end: number, from?: Progress): Progress {
  const m: Progress = from ?? { crashes: 0, attempt: 0, givenUp: false, note: new Uint8Array() };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.crashes = r.uint(); break;
      case 16: m.attempt = r.uint(); break;
      case 26: m.age = r.span(r.until(end), m.age); break;
      case 34: m.dueIn = r.span(r.until(end), m.dueIn); break;
      case 40: m.givenUp = r.flag(); break;
      case 50: m.note = r.bytes(r.until(end)); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface Grant {
  fence: bigint;
  attempt: number;
  takeover: Takeover;
  leaseRemaining?: Span | undefined;
  recorded: boolean;
  attemptId: string;
  waited?: Span | undefined;
}

export function readGrant(r: Reader, end: number, from?: Grant): Grant {
  const m: Grant = from ?? { fence: 0n, attempt: 0, takeover: 0, recorded: false, attemptId: "" };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.fence = r.big(); break;
      case 16: m.attempt = r.uint(); break;
      case 24: m.takeover = r.int(); break;
      case 34: m.leaseRemaining = r.span(r.until(end), m.leaseRemaining); break;
      case 40: m.recorded = r.flag(); break;
      case 50: m.attemptId = r.text(end); break;
      case 58: m.waited = r.span(r.until(end), m.waited); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface Doubt {
  fence: bigint;
  attempt: number;
  age?: Span | undefined;
}

export function readDoubt(r: Reader, end: number, from?: Doubt): Doubt {
  const m: Doubt = from ?? { fence: 0n, attempt: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.fence = r.big(); break;
      case 16: m.attempt = r.uint(); break;
      case 26: m.age = r.span(r.until(end), m.age); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ClaimResponse {
  decision: Decision;
  consumer: string;
  eventId: string;
  accepted?: boolean | undefined;
  protocolVersion: number;
  grant?: Grant | undefined;
  result?: StoredResult | undefined;
  ownAttempt: boolean;
  retryAfter?: Span | undefined;
  expiresAt?: Span | undefined;
  doubt?: Doubt | undefined;
  progress?: Progress | undefined;
  steps: readonly Step[];
  recordConsumer: string;
}

export function readClaimResponse(r: Reader, end: number, from?: ClaimResponse): ClaimResponse {
  const m: ClaimResponse = from ?? { decision: 0, consumer: "", eventId: "", protocolVersion: 0, ownAttempt: false, steps: [], recordConsumer: "" };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.decision = r.int(); break;
      case 18: m.consumer = r.text(end); break;
      case 26: m.eventId = r.text(end); break;
      case 32: m.accepted = r.flag(); break;
      case 40: m.protocolVersion = r.uint(); break;
      case 50: m.grant = readGrant(r, r.until(end), m.grant); break;
      case 58: m.result = readStoredResult(r, r.until(end), m.result); break;
      case 64: m.ownAttempt = r.flag(); break;
      case 74: m.retryAfter = r.span(r.until(end), m.retryAfter); break;
      case 82: m.expiresAt = r.span(r.until(end), m.expiresAt); break;
      case 90: m.doubt = readDoubt(r, r.until(end), m.doubt); break;
      case 98: m.progress = readProgress(r, r.until(end), m.progress); break;
      case 106: (m.steps as Step[]).push(readStep(r, r.until(end))); break;
      case 114: m.recordConsumer = r.text(end); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface BatchClaimRequest {
  items: readonly ClaimRequest[];
}

export function writeBatchClaimRequest(w: Writer, m: Partial<BatchClaimRequest>): void {
  for (const one of m.items ?? []) { const at = w.begin(10); writeClaimRequest(w, one); w.end(at); }
}

export function readBatchClaimRequest(r: Reader, end: number, from?: BatchClaimRequest): BatchClaimRequest {
  const m: BatchClaimRequest = from ?? { items: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.items as ClaimRequest[]).push(readClaimRequest(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface BatchClaimResult {
  result: { readonly case: "claim"; readonly value: ClaimResponse } | { readonly case: "error"; readonly value: ItemError } | { readonly case?: undefined; readonly value?: undefined };
}

export function readBatchClaimResult(r: Reader, end: number, from?: BatchClaimResult): BatchClaimResult {
  const m: BatchClaimResult = from ?? { result: {} };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.result = { case: "claim", value: readClaimResponse(r, r.until(end), m.result.case === "claim" ? m.result.value : undefined) }; break;
      case 18: m.result = { case: "error", value: readItemError(r, r.until(end), m.result.case === "error" ? m.result.value : undefined) }; break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface BatchClaimResponse {
  results: readonly BatchClaimResult[];
}

export function readBatchClaimResponse(r: Reader, end: number, from?: BatchClaimResponse): BatchClaimResponse {
  const m: BatchClaimResponse = from ?? { results: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.results as BatchClaimResult[]).push(readBatchClaimResult(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface CompleteRequest {
  consumer: string;
  eventId: string;
  attemptId: string;
  fence: bigint;
  completion?: Completion | undefined;
}

export function writeCompleteRequest(w: Writer, m: Partial<CompleteRequest>): void {
  w.text(10, m.consumer);
  w.text(18, m.eventId);
  w.text(26, m.attemptId);
  w.big(32, m.fence);
  if (m.completion !== undefined) { const at = w.begin(42); writeCompletion(w, m.completion); w.end(at); }
}

export function readCompleteRequest(r: Reader, end: number, from?: CompleteRequest): CompleteRequest {
  const m: CompleteRequest = from ?? { consumer: "", eventId: "", attemptId: "", fence: 0n };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.eventId = r.text(end); break;
      case 26: m.attemptId = r.text(end); break;
      case 32: m.fence = r.big(); break;
      case 42: m.completion = readCompletion(r, r.until(end), m.completion); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface CompleteResponse {
  status: Status;
  consumer: string;
  eventId: string;
  accepted?: boolean | undefined;
  protocolVersion: number;
  state: State;
  expiresAt?: Span | undefined;
}

export function readCompleteResponse(r: Reader, end: number, from?: CompleteResponse): CompleteResponse {
  const m: CompleteResponse = from ?? { status: 0, consumer: "", eventId: "", protocolVersion: 0, state: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.status = r.int(); break;
      case 18: m.consumer = r.text(end); break;
      case 26: m.eventId = r.text(end); break;
      case 32: m.accepted = r.flag(); break;
      case 40: m.protocolVersion = r.uint(); break;
      case 48: m.state = r.int(); break;
      case 58: m.expiresAt = r.span(r.until(end), m.expiresAt); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface BatchCompleteRequest {
  items: readonly CompleteRequest[];
}

export function writeBatchCompleteRequest(w: Writer, m: Partial<BatchCompleteRequest>): void {
  for (const one of m.items ?? []) { const at = w.begin(10); writeCompleteRequest(w, one); w.end(at); }
}

export function readBatchCompleteRequest(r: Reader, end: number, from?: BatchCompleteRequest): BatchCompleteRequest {
  const m: BatchCompleteRequest = from ?? { items: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.items as CompleteRequest[]).push(readCompleteRequest(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface BatchCompleteResult {
  result: { readonly case: "complete"; readonly value: CompleteResponse } | { readonly case: "error"; readonly value: ItemError } | { readonly case?: undefined; readonly value?: undefined };
}

export function readBatchCompleteResult(r: Reader, end: number, from?: BatchCompleteResult): BatchCompleteResult {
  const m: BatchCompleteResult = from ?? { result: {} };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.result = { case: "complete", value: readCompleteResponse(r, r.until(end), m.result.case === "complete" ? m.result.value : undefined) }; break;
      case 18: m.result = { case: "error", value: readItemError(r, r.until(end), m.result.case === "error" ? m.result.value : undefined) }; break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface BatchCompleteResponse {
  results: readonly BatchCompleteResult[];
}

export function readBatchCompleteResponse(r: Reader, end: number, from?: BatchCompleteResponse): BatchCompleteResponse {
  const m: BatchCompleteResponse = from ?? { results: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.results as BatchCompleteResult[]).push(readBatchCompleteResult(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ExtendItem {
  consumer: string;
  eventId: string;
  attemptId: string;
  fence: bigint;
  lease?: Span | undefined;
}

export function writeExtendItem(w: Writer, m: Partial<ExtendItem>): void {
  w.text(10, m.consumer);
  w.text(18, m.eventId);
  w.text(26, m.attemptId);
  w.big(32, m.fence);
  w.span(42, m.lease);
}

export function readExtendItem(r: Reader, end: number, from?: ExtendItem): ExtendItem {
  const m: ExtendItem = from ?? { consumer: "", eventId: "", attemptId: "", fence: 0n };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.eventId = r.text(end); break;
      case 26: m.attemptId = r.text(end); break;
      case 32: m.fence = r.big(); break;
      case 42: m.lease = r.span(r.until(end), m.lease); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ExtendRequest {
  items: readonly ExtendItem[];
}

export function writeExtendRequest(w: Writer, m: Partial<ExtendRequest>): void {
  for (const one of m.items ?? []) { const at = w.begin(10); writeExtendItem(w, one); w.end(at); }
}

export function readExtendRequest(r: Reader, end: number, from?: ExtendRequest): ExtendRequest {
  const m: ExtendRequest = from ?? { items: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.items as ExtendItem[]).push(readExtendItem(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ExtendAnswer {
  status: Status;
  consumer: string;
  eventId: string;
  state: State;
  leaseRemaining?: Span | undefined;
}

export function readExtendAnswer(r: Reader, end: number, from?: ExtendAnswer): ExtendAnswer {
  const m: ExtendAnswer = from ?? { status: 0, consumer: "", eventId: "", state: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.status = r.int(); break;
      case 18: m.consumer = r.text(end); break;
      case 26: m.eventId = r.text(end); break;
      case 32: m.state = r.int(); break;
      case 42: m.leaseRemaining = r.span(r.until(end), m.leaseRemaining); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ExtendResult {
  result: { readonly case: "extend"; readonly value: ExtendAnswer } | { readonly case: "error"; readonly value: ItemError } | { readonly case?: undefined; readonly value?: undefined };
}

export function readExtendResult(r: Reader, end: number, from?: ExtendResult): ExtendResult {
  const m: ExtendResult = from ?? { result: {} };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.result = { case: "extend", value: readExtendAnswer(r, r.until(end), m.result.case === "extend" ? m.result.value : undefined) }; break;
      case 18: m.result = { case: "error", value: readItemError(r, r.until(end), m.result.case === "error" ? m.result.value : undefined) }; break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ExtendResponse {
  results: readonly ExtendResult[];
  protocolVersion: number;
}

export function readExtendResponse(r: Reader, end: number, from?: ExtendResponse): ExtendResponse {
  const m: ExtendResponse = from ?? { results: [], protocolVersion: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.results as ExtendResult[]).push(readExtendResult(r, r.until(end))); break;
      case 16: m.protocolVersion = r.uint(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ReleaseRequest {
  consumer: string;
  eventId: string;
  attemptId: string;
  fence: bigint;
}

export function writeReleaseRequest(w: Writer, m: Partial<ReleaseRequest>): void {
  w.text(10, m.consumer);
  w.text(18, m.eventId);
  w.text(26, m.attemptId);
  w.big(32, m.fence);
}

export function readReleaseRequest(r: Reader, end: number, from?: ReleaseRequest): ReleaseRequest {
  const m: ReleaseRequest = from ?? { consumer: "", eventId: "", attemptId: "", fence: 0n };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.eventId = r.text(end); break;
      case 26: m.attemptId = r.text(end); break;
      case 32: m.fence = r.big(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ReleaseResponse {
  status: Status;
  consumer: string;
  eventId: string;
  protocolVersion: number;
  state: State;
}

export function readReleaseResponse(r: Reader, end: number, from?: ReleaseResponse): ReleaseResponse {
  const m: ReleaseResponse = from ?? { status: 0, consumer: "", eventId: "", protocolVersion: 0, state: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.status = r.int(); break;
      case 18: m.consumer = r.text(end); break;
      case 26: m.eventId = r.text(end); break;
      case 32: m.protocolVersion = r.uint(); break;
      case 40: m.state = r.int(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface Failure {
  dueIn?: Span | undefined;
  giveUp: boolean;
  note: Uint8Array;
  release: boolean;
}

export function writeFailure(w: Writer, m: Partial<Failure>): void {
  w.span(10, m.dueIn);
  w.flag(16, m.giveUp);
  w.bytes(26, m.note);
  w.flag(32, m.release);
}

export function readFailure(r: Reader, end: number, from?: Failure): Failure {
  const m: Failure = from ?? { giveUp: false, note: new Uint8Array(), release: false };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.dueIn = r.span(r.until(end), m.dueIn); break;
      case 16: m.giveUp = r.flag(); break;
      case 26: m.note = r.bytes(r.until(end)); break;
      case 32: m.release = r.flag(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface SaveItem {
  consumer: string;
  eventId: string;
  attemptId: string;
  fence: bigint;
  failure?: Failure | undefined;
  steps: readonly StepReport[];
}

export function writeSaveItem(w: Writer, m: Partial<SaveItem>): void {
  w.text(10, m.consumer);
  w.text(18, m.eventId);
  w.text(26, m.attemptId);
  w.big(32, m.fence);
  if (m.failure !== undefined) { const at = w.begin(42); writeFailure(w, m.failure); w.end(at); }
  for (const one of m.steps ?? []) { const at = w.begin(50); writeStepReport(w, one); w.end(at); }
}

export function readSaveItem(r: Reader, end: number, from?: SaveItem): SaveItem {
  const m: SaveItem = from ?? { consumer: "", eventId: "", attemptId: "", fence: 0n, steps: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.eventId = r.text(end); break;
      case 26: m.attemptId = r.text(end); break;
      case 32: m.fence = r.big(); break;
      case 42: m.failure = readFailure(r, r.until(end), m.failure); break;
      case 50: (m.steps as StepReport[]).push(readStepReport(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface SaveRequest {
  items: readonly SaveItem[];
}

export function writeSaveRequest(w: Writer, m: Partial<SaveRequest>): void {
  for (const one of m.items ?? []) { const at = w.begin(10); writeSaveItem(w, one); w.end(at); }
}

export function readSaveRequest(r: Reader, end: number, from?: SaveRequest): SaveRequest {
  const m: SaveRequest = from ?? { items: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.items as SaveItem[]).push(readSaveItem(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface SaveAnswer {
  status: Status;
  consumer: string;
  eventId: string;
  state: State;
}

export function readSaveAnswer(r: Reader, end: number, from?: SaveAnswer): SaveAnswer {
  const m: SaveAnswer = from ?? { status: 0, consumer: "", eventId: "", state: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.status = r.int(); break;
      case 18: m.consumer = r.text(end); break;
      case 26: m.eventId = r.text(end); break;
      case 32: m.state = r.int(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface SaveResult {
  result: { readonly case: "save"; readonly value: SaveAnswer } | { readonly case: "error"; readonly value: ItemError } | { readonly case?: undefined; readonly value?: undefined };
}

export function readSaveResult(r: Reader, end: number, from?: SaveResult): SaveResult {
  const m: SaveResult = from ?? { result: {} };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.result = { case: "save", value: readSaveAnswer(r, r.until(end), m.result.case === "save" ? m.result.value : undefined) }; break;
      case 18: m.result = { case: "error", value: readItemError(r, r.until(end), m.result.case === "error" ? m.result.value : undefined) }; break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface SaveResponse {
  results: readonly SaveResult[];
  protocolVersion: number;
}

export function readSaveResponse(r: Reader, end: number, from?: SaveResponse): SaveResponse {
  const m: SaveResponse = from ?? { results: [], protocolVersion: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.results as SaveResult[]).push(readSaveResult(r, r.until(end))); break;
      case 16: m.protocolVersion = r.uint(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ReconcileItem {
  consumer: string;
  eventId: string;
  attemptId: string;
  digests: readonly Digest[];
  evidence: Evidence;
  ranAt?: Span | undefined;
  completion?: Completion | undefined;
}

export function writeReconcileItem(w: Writer, m: Partial<ReconcileItem>): void {
  w.text(10, m.consumer);
  w.text(18, m.eventId);
  w.text(26, m.attemptId);
  for (const one of m.digests ?? []) { const at = w.begin(34); writeDigest(w, one); w.end(at); }
  w.int(40, m.evidence);
  w.span(50, m.ranAt);
  if (m.completion !== undefined) { const at = w.begin(58); writeCompletion(w, m.completion); w.end(at); }
}

export function readReconcileItem(r: Reader, end: number, from?: ReconcileItem): ReconcileItem {
  const m: ReconcileItem = from ?? { consumer: "", eventId: "", attemptId: "", digests: [], evidence: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.eventId = r.text(end); break;
      case 26: m.attemptId = r.text(end); break;
      case 34: (m.digests as Digest[]).push(readDigest(r, r.until(end))); break;
      case 40: m.evidence = r.int(); break;
      case 50: m.ranAt = r.span(r.until(end), m.ranAt); break;
      case 58: m.completion = readCompletion(r, r.until(end), m.completion); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ReconcileRequest {
  items: readonly ReconcileItem[];
}

export function writeReconcileRequest(w: Writer, m: Partial<ReconcileRequest>): void {
  for (const one of m.items ?? []) { const at = w.begin(10); writeReconcileItem(w, one); w.end(at); }
}

export function readReconcileRequest(r: Reader, end: number, from?: ReconcileRequest): ReconcileRequest {
  const m: ReconcileRequest = from ?? { items: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.items as ReconcileItem[]).push(readReconcileItem(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ReconcileAnswer {
  settlement: Settlement;
  consumer: string;
  eventId: string;
  attemptId: string;
  state: State;
  findingId: string;
}

export function readReconcileAnswer(r: Reader, end: number, from?: ReconcileAnswer): ReconcileAnswer {
  const m: ReconcileAnswer = from ?? { settlement: 0, consumer: "", eventId: "", attemptId: "", state: 0, findingId: "" };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.settlement = r.int(); break;
      case 18: m.consumer = r.text(end); break;
      case 26: m.eventId = r.text(end); break;
      case 34: m.attemptId = r.text(end); break;
      case 40: m.state = r.int(); break;
      case 50: m.findingId = r.text(end); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ReconcileResult {
  result: { readonly case: "reconcile"; readonly value: ReconcileAnswer } | { readonly case: "error"; readonly value: ItemError } | { readonly case?: undefined; readonly value?: undefined };
}

export function readReconcileResult(r: Reader, end: number, from?: ReconcileResult): ReconcileResult {
  const m: ReconcileResult = from ?? { result: {} };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.result = { case: "reconcile", value: readReconcileAnswer(r, r.until(end), m.result.case === "reconcile" ? m.result.value : undefined) }; break;
      case 18: m.result = { case: "error", value: readItemError(r, r.until(end), m.result.case === "error" ? m.result.value : undefined) }; break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ReconcileResponse {
  results: readonly ReconcileResult[];
  protocolVersion: number;
}

export function readReconcileResponse(r: Reader, end: number, from?: ReconcileResponse): ReconcileResponse {
  const m: ReconcileResponse = from ?? { results: [], protocolVersion: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: (m.results as ReconcileResult[]).push(readReconcileResult(r, r.until(end))); break;
      case 16: m.protocolVersion = r.uint(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface LookupRequest {
  consumer: string;
  eventId: string;
}

export function writeLookupRequest(w: Writer, m: Partial<LookupRequest>): void {
  w.text(10, m.consumer);
  w.text(18, m.eventId);
}

export function readLookupRequest(r: Reader, end: number, from?: LookupRequest): LookupRequest {
  const m: LookupRequest = from ?? { consumer: "", eventId: "" };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.eventId = r.text(end); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ClaimRecord {
  consumer: string;
  eventId: string;
  state: State;
  attemptId: string;
  attempt: number;
  fence: bigint;
  takeover: Takeover;
  digestSchemes: readonly string[];
  claimedAt?: Span | undefined;
  grantedAt?: Span | undefined;
  leaseUntil?: Span | undefined;
  expiresAt?: Span | undefined;
  eventTime?: Span | undefined;
  result?: StoredResult | undefined;
  onLeaseLoss: OnLeaseLoss;
  operation: string;
  reference: string;
  progress?: Progress | undefined;
  failed: boolean;
  steps: readonly Step[];
}

export function readClaimRecord(r: Reader, end: number, from?: ClaimRecord): ClaimRecord {
  const m: ClaimRecord = from ?? { consumer: "", eventId: "", state: 0, attemptId: "", attempt: 0, fence: 0n, takeover: 0, digestSchemes: [], onLeaseLoss: 0, operation: "", reference: "", failed: false, steps: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.eventId = r.text(end); break;
      case 24: m.state = r.int(); break;
      case 34: m.attemptId = r.text(end); break;
      case 40: m.attempt = r.uint(); break;
      case 48: m.fence = r.big(); break;
      case 56: m.takeover = r.int(); break;
      case 66: (m.digestSchemes as string[]).push(r.text(end)); break;
      case 74: m.claimedAt = r.span(r.until(end), m.claimedAt); break;
      case 82: m.grantedAt = r.span(r.until(end), m.grantedAt); break;
      case 90: m.leaseUntil = r.span(r.until(end), m.leaseUntil); break;
      case 98: m.expiresAt = r.span(r.until(end), m.expiresAt); break;
      case 106: m.eventTime = r.span(r.until(end), m.eventTime); break;
      case 114: m.result = readStoredResult(r, r.until(end), m.result); break;
      case 120: m.onLeaseLoss = r.int(); break;
      case 130: m.operation = r.text(end); break;
      case 138: m.reference = r.text(end); break;
      case 146: m.progress = readProgress(r, r.until(end), m.progress); break;
      case 152: m.failed = r.flag(); break;
      case 162: (m.steps as Step[]).push(readStep(r, r.until(end))); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface LookupResponse {
  record?: ClaimRecord | undefined;
  protocolVersion: number;
}

export function readLookupResponse(r: Reader, end: number, from?: LookupResponse): LookupResponse {
  const m: LookupResponse = from ?? { protocolVersion: 0 };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.record = readClaimRecord(r, r.until(end), m.record); break;
      case 16: m.protocolVersion = r.uint(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface GetPolicyRequest {
  consumer: string;
}

export function writeGetPolicyRequest(w: Writer, m: Partial<GetPolicyRequest>): void {
  w.text(10, m.consumer);
}

export function readGetPolicyRequest(r: Reader, end: number, from?: GetPolicyRequest): GetPolicyRequest {
  const m: GetPolicyRequest = from ?? { consumer: "" };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface Policy {
  onLeaseLoss: OnLeaseLoss;
  onUnavailable: OnUnavailable;
  redeliveryWindow?: Span | undefined;
  retention?: Span | undefined;
  leaseDefault?: Span | undefined;
  leaseMax?: Span | undefined;
  holdMax?: Span | undefined;
  attemptsMax: number;
  resultBytesMax: number;
  digestRequired: boolean;
  acceptNoCommonScheme: boolean;
  sliding: boolean;
  onTooOld: OnTooOld;
  eventTimeRequired: boolean;
}

export function readPolicy(r: Reader, end: number, from?: Policy): Policy {
  const m: Policy = from ?? { onLeaseLoss: 0, onUnavailable: 0, attemptsMax: 0, resultBytesMax: 0, digestRequired: false, acceptNoCommonScheme: false, sliding: false, onTooOld: 0, eventTimeRequired: false };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.onLeaseLoss = r.int(); break;
      case 16: m.onUnavailable = r.int(); break;
      case 26: m.redeliveryWindow = r.span(r.until(end), m.redeliveryWindow); break;
      case 34: m.retention = r.span(r.until(end), m.retention); break;
      case 42: m.leaseDefault = r.span(r.until(end), m.leaseDefault); break;
      case 50: m.leaseMax = r.span(r.until(end), m.leaseMax); break;
      case 58: m.holdMax = r.span(r.until(end), m.holdMax); break;
      case 64: m.attemptsMax = r.uint(); break;
      case 72: m.resultBytesMax = r.uint(); break;
      case 80: m.digestRequired = r.flag(); break;
      case 88: m.acceptNoCommonScheme = r.flag(); break;
      case 96: m.sliding = r.flag(); break;
      case 104: m.onTooOld = r.int(); break;
      case 112: m.eventTimeRequired = r.flag(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface GetPolicyResponse {
  consumer: string;
  policy?: Policy | undefined;
  version: string;
  declared: boolean;
  protocolVersion: number;
  refreshAfter?: Span | undefined;
  labels: readonly string[];
  redeliveryWindowMax?: Span | undefined;
}

export function readGetPolicyResponse(r: Reader, end: number, from?: GetPolicyResponse): GetPolicyResponse {
  const m: GetPolicyResponse = from ?? { consumer: "", version: "", declared: false, protocolVersion: 0, labels: [] };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.consumer = r.text(end); break;
      case 18: m.policy = readPolicy(r, r.until(end), m.policy); break;
      case 26: m.version = r.text(end); break;
      case 32: m.declared = r.flag(); break;
      case 40: m.protocolVersion = r.uint(); break;
      case 50: m.refreshAfter = r.span(r.until(end), m.refreshAfter); break;
      case 58: (m.labels as string[]).push(r.text(end)); break;
      case 66: m.redeliveryWindowMax = r.span(r.until(end), m.redeliveryWindowMax); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export const service = "warifu.v1.ClaimService";

export const methods = {
  claim: { name: "Claim", write: writeClaimRequest, read: readClaimResponse },
  batchClaim: { name: "BatchClaim", write: writeBatchClaimRequest, read: readBatchClaimResponse },
  batchComplete: { name: "BatchComplete", write: writeBatchCompleteRequest, read: readBatchCompleteResponse },
  extend: { name: "Extend", write: writeExtendRequest, read: readExtendResponse },
  release: { name: "Release", write: writeReleaseRequest, read: readReleaseResponse },
  save: { name: "Save", write: writeSaveRequest, read: readSaveResponse },
  reconcile: { name: "Reconcile", write: writeReconcileRequest, read: readReconcileResponse },
  lookup: { name: "Lookup", write: writeLookupRequest, read: readLookupResponse },
  getPolicy: { name: "GetPolicy", write: writeGetPolicyRequest, read: readGetPolicyResponse },
} as const;

export const decisionNames: readonly ("GRANTED" | "DUPLICATE" | "IN_PROGRESS" | "MISMATCH" | "IN_DOUBT" | "TOO_OLD" | "UNPROTECTED" | "DEFERRED" | undefined)[] = [undefined, "GRANTED", "DUPLICATE", "IN_PROGRESS", "MISMATCH", "IN_DOUBT", "TOO_OLD", "UNPROTECTED", "DEFERRED"];

export const takeoverNames: readonly ("LEASE_LAPSED" | "RELEASED" | undefined)[] = [undefined, "LEASE_LAPSED", "RELEASED"];

export const outcomeNames: readonly ("SUCCEEDED" | "REJECTED" | undefined)[] = [undefined, "SUCCEEDED", "REJECTED"];

export const resultOmittedNames: readonly ("TOO_LARGE" | "SHREDDED" | "BATCH_BUDGET" | "STORE_FULL" | "UNREADABLE" | "UNPROTECTED" | undefined)[] = [undefined, "TOO_LARGE", "SHREDDED", "BATCH_BUDGET", "STORE_FULL", "UNREADABLE", "UNPROTECTED"];

export const stateNames: readonly ("ABSENT" | "IN_PROGRESS" | "RELEASED" | "IN_DOUBT" | "COMPLETED" | "FORGOTTEN" | undefined)[] = [undefined, "ABSENT", "IN_PROGRESS", "RELEASED", "IN_DOUBT", "COMPLETED", "FORGOTTEN"];

export const statusNames: readonly ("OK" | "STALE" | "RESULT_CONFLICT" | undefined)[] = [undefined, "OK", "STALE", "RESULT_CONFLICT"];

export const onLeaseLossNames: readonly ("REGRANT" | "HOLD" | undefined)[] = [undefined, "REGRANT", "HOLD"];

export const onUnavailableNames: readonly ("FAIL_CLOSED" | "FAIL_OPEN" | undefined)[] = [undefined, "FAIL_CLOSED", "FAIL_OPEN"];

export const onTooOldNames: readonly ("REFUSE" | "GRANT" | undefined)[] = [undefined, "REFUSE", "GRANT"];

export const stepStatusNames: readonly ("STARTED" | "FINISHED" | "NO_EFFECT" | undefined)[] = [undefined, "STARTED", "FINISHED", "NO_EFFECT"];

export const stepSourceNames: readonly ("WORKER" | "LOOKUP" | "OPERATOR" | undefined)[] = [undefined, "WORKER", "LOOKUP", "OPERATOR"];

export const evidenceNames: readonly ("RAN" | "MAY_HAVE_RUN" | "NOT_STARTED" | undefined)[] = [undefined, "RAN", "MAY_HAVE_RUN", "NOT_STARTED"];

export const settlementNames: readonly ("COMPLETED" | "UNCHANGED" | "RECORDED" | "RAN_TWICE" | "CONFLICT" | "MAY_RUN_TWICE" | "CANNOT_TELL" | "UNKNOWN_RUN" | "RELEASED" | undefined)[] = [undefined, "COMPLETED", "UNCHANGED", "RECORDED", "RAN_TWICE", "CONFLICT", "MAY_RUN_TWICE", "CANNOT_TELL", "UNKNOWN_RUN", "RELEASED"];
