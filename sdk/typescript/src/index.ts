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
 * - Have the resource check the fencing token and reject a `fence` that is not above the last one.
 * - Make the effect idempotent.
 * - Pass the event ID to a downstream service that deduplicates.
 *
 * @packageDocumentation
 */

export type { Transport } from "@connectrpc/connect";
export type { CallOptions, ClaimOptions, Doer, Handler } from "./call.js";
export { Client, createClient } from "./client.js";
export { leaseClock } from "./clock.js";
export { disposition, dispositionOf } from "./disposition.js";
export type { Action } from "./disposition.js";
export { WarifuError } from "./error.js";
export type { ErrorFacts, ErrorKind, OnUnavailable, Op } from "./error.js";
export type * from "./event.js";
export { memoryJournal } from "./journal.js";
export type { Journal, JournalEntry, JournalOptions, JournalReason } from "./journal.js";
export { Lease } from "./lease.js";
export type { Batching, ClientOptions, Logger, RetryPolicy } from "./options.js";
export type { FailurePolicy, Policy } from "./policy.js";
export type { NotSettled, Reconciled, Settled, Settlement, UnprotectedStats } from "./settlement.js";
export { textOf } from "./text.js";
export type { Tracing, TracingOutcome, TracingSpan } from "./tracing.js";
export { RejectError, RetryableError, isRetryable, reject, retryable } from "./verdict.js";
