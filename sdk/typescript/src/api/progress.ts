/**
 * What the consumer loop exchanges with an event's record, in Warifu or in an inbox: the gate of a claim, the crashes and the
 * schedule that it finds, and the report of a failure. None of it is public.
 */

import type { ProtectedGrant } from "./event.js";
import type { StepReport } from "./step-report.js";

/** The progress that a claim accepts. It also accepts only a run that is due. */
export interface Gate {
  readonly crashesMax: number;
  /** It accepts any progress, and drops it. */
  readonly restart: boolean;
  /** Unless it is 0, it limits `restart` to the progress that the grant with this number has left. */
  readonly expectedAttempt: number;
  /** It forbids an unprotected run. */
  readonly failClosed: boolean;
}

/** What an unfinished record keeps about its earlier grants. */
export interface Progress {
  /** The consecutive grants that have ended without a report. */
  readonly crashes: number;
  /** The number of the latest grant. */
  readonly attempt: number;
  /** Since the latest failure or crash. */
  readonly ageMs: number;
  /** Until the next run. */
  readonly dueInMs: number;
  /** The latest failure has left no further run. */
  readonly givenUp: boolean;
  readonly note: string;
}

export const noProgress: Progress = { crashes: 0, attempt: 0, ageMs: 0, dueInMs: 0, givenUp: false, note: "" };

/** Reports that an attempt has ended without an outcome, and without a crash. */
export interface FailedRun {
  /** The time of the next run, by `Date.now`. Each resend derives its delay from it. */
  readonly due: number;
  readonly giveUp: boolean;
  readonly note: string;
  /** The attempt had no effect. */
  readonly release: boolean;
  /** The attempt's unconfirmed steps, which are saved first. */
  readonly steps?: readonly StepReport[] | undefined;
}

/** Stores a failure. It rejects if the report should be sent again. */
export type Save = (grant: ProtectedGrant, failure: FailedRun, signal: AbortSignal) => Promise<void>;

/** The consumer loop's part of one call of `do`. */
export interface LoopCall {
  readonly gate: Gate | undefined;
  /** The client awaits this before it claims. After a failed save, the client also resends it in the background. */
  beforeClaim(save: Save): Promise<void> | undefined;
  /** The client sets it if the record has progress. With IN_PROGRESS, the claim was deferred. */
  found: Progress | undefined;
  /** The client sets it if the handler has failed under a gated grant. It leaves the release to the caller's save. */
  failed: (Pick<FailedRun, "steps"> & { readonly grant: ProtectedGrant; readonly noEffect: boolean }) | undefined;
}

/**
 * The key of a `LoopCall` in the options of `do`. As a registered symbol, it works across copies of the package. As an option,
 * it passes through an application's wrapper of the client.
 */
export const loopCallKey: unique symbol = Symbol.for("warifu.loopCall");

export function loopCallOf(options: object | undefined): LoopCall | undefined {
  const own: { readonly [loopCallKey]?: LoopCall } | undefined = options;
  return own?.[loopCallKey];
}
