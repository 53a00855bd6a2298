/**
 * The client for Warifu, an event deduplication and idempotency-key service. Start with `createClient`.
 *
 * At most one attempt holds a live lease on an event. After the server confirms a completion, every later claim
 * returns it until the event's record expires.
 *
 * A lease cannot stop a paused worker from acting late. After a crash between an effect and its completion, Warifu
 * cannot know whether the effect happened. To get exactly one effect per event, do one of the following:
 *
 * - Write the effect in the transaction that records the event (`@warifu/client/pg`).
 * - Make the effect idempotent.
 * - Pass the event ID to a downstream service that deduplicates.
 *
 * To block a paused worker's late write, have the resource reject a fencing token (`fence`) that is not above the last
 * one. Fencing orders attempts, but does not prevent a repeat after a crash.
 *
 * The types need `DOM` or `WebWorker` in your `lib` setting, or else `skipLibCheck` and Node's types. You can load
 * the package as an ES module or as CommonJS.
 *
 * @packageDocumentation
 */

export type { Transport } from "@connectrpc/connect";
export { BatchError } from "./api/batch.js";
export type { BatchErrorCode, BatchHandler, BatchItem, BatchOptions, BatchResult } from "./api/batch.js";
export type { Failed, GrantedItem, ItemReporter } from "./api/batch.js";
export type { CallOptions, ClaimOptions, Doer, Doubt, Handler, LookupResult, Recovery } from "./api/call.js";
export type { StepDoubt, StepLookupResult, StepRecovery } from "./api/call.js";
export { Client, createClient } from "./client.js";
export { leaseClock } from "./runtime/clock.js";
export { disposition, dispositionOf } from "./api/disposition.js";
export type { Action } from "./api/disposition.js";
export { WarifuError } from "./api/error.js";
export type { ErrorFacts, ErrorKind, OnUnavailable, Op } from "./api/error.js";
export type * from "./api/event.js";
export { memoryJournal } from "./journal/journal.js";
export type { Journal, JournalEntry, JournalOptions, JournalReason } from "./journal/journal.js";
export { Lease } from "./do/lease-renewal.js";
export type { Batching, ClientOptions, KeySource, Logger, RetryPolicy } from "./api/options.js";
export type { FailurePolicy, Policy } from "./api/policy.js";
export type { NotSettled, Reconciled, Settled, Settlement, UnprotectedStats } from "./api/settlement.js";
export type { StepContext } from "./steps/attach.js";
export { step, type StepOptions } from "./steps/step.js";
export type { AsJSON, Codec, NeedsCodec } from "./steps/value.js";
export { textOf } from "./encoding/text.js";
export type { Tracing, TracingOutcome, TracingSpan } from "./tracing/tracing.js";
export { RejectError, RetryableError, isRetryable, reject, retryable } from "./do/handler-error.js";
export { version } from "./version.js";
