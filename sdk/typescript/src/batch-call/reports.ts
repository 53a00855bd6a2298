/** Runs a batch handler once and collects its reports. `doBatch`, the inbox and the consumer loop share it. */

import { BatchError, type ItemReporter } from "../api/batch.js";
import type { Completion } from "../api/event.js";
import { RejectError, RetryableError, findCause, findMark, retryable } from "../do/handler-error.js";
import { isBytes, typeOf } from "../encoding/text.js";
import { hasBrand, isDirectInstance } from "../runtime/dual-package.js";
import { isError } from "../transport/completion-types.js";

export interface FailureReport {
  readonly kind: "failed";
  readonly error: unknown;
}

export type Report = { readonly kind: "completed"; readonly completion: Completion } | FailureReport;

export interface RunReports {
  /** One for each item, or undefined if the handler did not report on it. */
  readonly reports: readonly (Report | undefined)[];
  /** Set if the handler itself failed. */
  readonly thrown: FailureReport | undefined;
}

/** Gives the handler an item for each value. It never rejects. */
export async function collectReports<T extends object>(
  values: readonly T[],
  handler: (items: (T & ItemReporter)[]) => unknown,
): Promise<RunReports> {
  const reports: (Report | undefined)[] = values.map(() => undefined);
  const items = values.map((value, i): T & ItemReporter => ({
    complete: (completion) => {
      reports[i] ??= completed(completion);
    },
    fail: (error) => {
      reports[i] ??= failure(error);
    },
    ...value,
  }));
  let thrown: FailureReport | undefined;
  try {
    const returned = await handler(items);
    // Only a report or a throw may complete an event, and a rejection would.
    if (isError(returned)) thrown = findMark(returned) instanceof RejectError ? unreported() : failure(returned);
  } catch (error) {
    thrown = failure(error);
  }
  return { reports: [...reports], thrown }; // a late report does not reach the copy
}

/** The report of `complete()` without an argument. Its completion needs no copy and no validation. */
export const bareSuccess: Report = { kind: "completed", completion: Object.freeze({}) };

function completed(completion: Completion | null | undefined): Report {
  if (completion === undefined || completion === null) return bareSuccess;
  return isError(completion) ? failure(completion) : { kind: "completed", completion: snapshot(completion) };
}

export function unreported(): FailureReport {
  return { kind: "failed", error: new BatchError("UNREPORTED") };
}

/**
 * Several events may get the same error, and the first would consume its mark. `scopeError` copies only a plain
 * `RetryableError`, so any other error with that mark is wrapped in one.
 */
function failure(error: unknown): FailureReport {
  const isPlain = error instanceof RetryableError && isDirectInstance(error, "RetryableError");
  return { kind: "failed", error: !isPlain && findMark(error) instanceof RetryableError ? retryable(error) : error };
}

/** Copies a completion, because a handler may reuse it for its next item. Invalid values stay as they are, to be refused. */
function snapshot(completion: Completion): Completion {
  if (Object.getPrototypeOf(completion) !== Object.prototype) return completion;
  const copy = { ...completion };
  if (isBytes(copy.body)) copy.body = new Uint8Array(copy.body);
  if (copy.metadata && typeOf(copy.metadata) === "Object") copy.metadata = { ...copy.metadata };
  return copy;
}

/** Whether a reported error comes from the consumer loop's `unavailable`. */
export function isOutage(error: unknown): boolean {
  return hasLoopMark(error, "UnavailableError");
}

/** Whether a reported error ends an event's deliveries, as `reject` and the consumer loop's `permanent` do. */
export function isFinal(error: unknown): boolean {
  return findMark(error) instanceof RejectError || hasLoopMark(error, "PermanentError");
}

/** It goes by the brand, because importing the class would bundle the loop with every client. */
function hasLoopMark(error: unknown, name: string): boolean {
  return error instanceof RetryableError && findCause(error.cause, (e): e is Error => hasBrand(e, name)) !== undefined;
}
