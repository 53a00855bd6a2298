/** The items, results and errors that the batch calls share. docs/reference/batches.md has their rules. */

import { brand } from "../runtime/dual-package.js";
import type { ClaimOptions } from "./call.js";
import type { Completion, Grant, Result, WarifuEvent } from "./event.js";

/** Takes a batch handler's report on one item. Only the first report counts, and only while the handler runs. */
export interface ItemReporter {
  /** Reports that the event has had its effect. The completion is stored and replayed to every duplicate. */
  readonly complete: (completion?: Completion) => void;
  /** Reports what a single event's handler would throw: `reject(…)`, `retryable(…)` or any other error. */
  readonly fail: (error: unknown) => void;
}

/** An event that a batch handler must process. */
export interface BatchItem<E extends WarifuEvent = WarifuEvent> extends ItemReporter {
  /** The event's position in the list that the call got. */
  readonly index: number;
  /** The object that the call got, with any fields of your own. */
  readonly event: E;
}

/** An item of `Client.doBatch`. */
export interface GrantedItem<E extends WarifuEvent = WarifuEvent> extends BatchItem<E> {
  /** It cannot run steps. */
  readonly grant: Grant;
  /** Aborts when the caller's signal does, or when this event's lease is lost. */
  readonly signal: AbortSignal;
}

/**
 * Processes the granted events of a batch, and reports on each item. `signal` aborts when the caller's signal does, or
 * when all leases are lost. One call of `doBatch` can run the handler several times, but never concurrently.
 *
 * An item without a report has an unknown outcome, and fails with UNREPORTED. A returned value is no report.
 *
 * An error that the handler throws applies to the items without a report:
 *
 * - After `retryable(…)` or `reject(…)`, they are split in halves, and the handler runs for each half. An event gets
 *   the error only from a run that it had alone. An outage (`unavailable`) or a cancellation is not split.
 * - After any other error, their outcomes are unknown, and the consumer's policy applies when their leases expire.
 *
 * A returned Error counts as thrown, except that a returned rejection leaves the items unreported.
 */
export type BatchHandler<E extends WarifuEvent = WarifuEvent> = (
  items: readonly GrantedItem<E>[],
  signal: AbortSignal,
) => void | Promise<void>;

/** Options for `Client.doBatch`. `timeoutMs` limits the whole batch. Two batches that waited for each other would stall. */
export type BatchOptions = Omit<ClaimOptions, "attemptId" | "waitMs">;

/** The result of an event for which the single call would have thrown. `disposition` accepts it. */
export interface Failed {
  readonly decision: "FAILED";
  /** True only if the completion was invalid and its outcome is stored. The error's reason is then RESULT_OMITTED. */
  readonly accepted: boolean;
  /** The handler's own error, a `WarifuError` or a `BatchError`. */
  readonly error: unknown;
}

/** The result of one event of `Client.doBatch`. Switch on `decision`. */
export type BatchResult = Result | Failed;

/**
 * - BLOCKED: the event had no effect, because an earlier event with its `orderKey` must be delivered again.
 * - UNREPORTED: the handler did not report on the event. After `doBatch`, its effect is unknown.
 * - NOT_RUN: the event had no effect, because it was canceled or lost its lease before a run of its own. It is the
 *   `cause` of a `RetryableError`.
 */
export type BatchErrorCode = "BLOCKED" | "UNREPORTED" | "NOT_RUN";

const messages: Readonly<Record<BatchErrorCode, string>> = {
  BLOCKED: "an earlier event with the same order key must be delivered again",
  UNREPORTED: "the batch handler did not report on the event; call complete or fail on every item",
  NOT_RUN: "the event was canceled or lost its lease before its run",
};

/** A failure that only a batch has. Nack the message. */
export class BatchError extends Error {
  override readonly name = "BatchError";

  constructor(
    /** What happened to the event. */
    readonly code: BatchErrorCode,
  ) {
    super(`warifu: ${messages[code]}`);
  }
}
brand(BatchError, "BatchError");
