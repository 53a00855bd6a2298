/**
 * This folder decides what the consumer loop does with one delivery of a message. `step` is pure: runner.ts performs its
 * effects, and feeds their results back as inputs. The Go package `internal/delivery` has the same files, and both run the
 * traces in sdk/vectors/consumer. Times come from `Date.now`, and 0 means none.
 */

import type { Origin } from "../broker.js";
import type { EffectKind } from "./effect.js";
import type { InputKind } from "./input.js";
import { emptySchedule, type RetryPolicy, type Schedule } from "./schedule.js";

/** The part of a consumer's options that decisions depend on. */
export interface Policy extends RetryPolicy {
  readonly parkDelayMs: number;
  /** The concurrency is 1, which promises the order of the source. */
  readonly sequential: boolean;
  readonly detectOutages: boolean;
}

/** What a delivery waits for. ARCHITECTURE.md has the diagram. */
export type Phase =
  | "new"
  | "reading" // the configured functions identify the message
  | "awaiting-function" // one of them is unavailable
  | "queued" // earlier messages have the same order key
  | "checking-ids" // the message is unusable, and the configuration may be the cause
  | "delayed" // a parked copy is not due yet
  | "claiming" // the event is claimed and, if it is granted, the handler runs
  | "checking-outage" // the only allowed failure may be the start of an outage
  | "saving" // a failure is being stored on the event's record
  | "backoff" // the message waits in place until its next claim
  | "copy-delayed" // a copy waits to be published
  | "copying" // the broker has not confirmed the copy yet
  | "stopping-worker" // a configuration error is about to stop the worker
  | "done";

/** What a delivery shows on arrival. */
export interface Arrival {
  readonly origin: Origin;
  /** It is a copy with the reason CRASHED. */
  readonly crashCopy: boolean;
  /** It was parked without a call of any configured function. See unread.ts. */
  readonly unreadCopy: boolean;
  /** The worker holds another unread copy, whose count is no lower. */
  readonly otherAlone: boolean;
  /** How many of its recorded reads have not ended. */
  readonly readCrashes?: number;
  /** It has no content, so it says nothing about the configuration. */
  readonly tombstone: boolean;
  /** A replay leaves this dead letter out. */
  readonly unselected: boolean;
  /** It is a dead letter without an identity header. */
  readonly headerless: boolean;
  /** Its event's latest grant when it was dead-lettered, or 0. */
  readonly deadAttempt: number;
  /** The number of this delivery and the broker's limit, or 0. */
  readonly count: number;
  readonly limit: number;
  /** When a parked copy is due. */
  readonly retryAt: number;
}

/** Why a message was parked or dead-lettered. */
export type Reason = "NO_ID" | "INVALID" | "MISMATCH" | "TOO_OLD" | "HANDLER_FAILED" | "IN_DOUBT" | "CRASHED" | "DELIVERY_LIMIT";

export type ParkPurpose =
  | "for-delivery-limit" // the copy starts a new delivery count
  | "for-doubt"
  | "for-restore-mark"
  | "for-retry"
  | "for-room" // too many messages wait for the end of an outage
  | "for-last-try"
  | "for-report" // the worker stops, and the copy carries a failure that the record lacks
  | "for-completion"; // the delivery ends, and the copy carries a completion that Warifu lacks

export interface Copy {
  /** "instead-of-parking" is a dead letter, because no parked copy fits. */
  readonly purpose: "to-dead-letter" | "instead-of-parking" | "to-put-back" | ParkPurpose;
  /** The headers that the loop adds. They shrink until the copy fits. A carried result goes with the error. */
  readonly headers: "all" | "without-error" | "only-reason" | "none";
  readonly reason: Reason | "RESTORED" | "UNRECORDED" | "";
  readonly due: number;
  readonly failures: number;
}

/** Decides what follows a failure. */
export type FailureKind =
  | "counted"
  | "excused" // an outage explains it
  | "stopped" // the shutdown has cancelled the handler
  | "final"; // the event gets no further run

/** The handler's latest. */
interface Failure {
  /** How long after its scheduled time the run began. */
  readonly lateMs: number;
  readonly costly: boolean;
  readonly atFault: boolean;
  /** The record awaits its report. */
  readonly gated: boolean;
  /** Absent in "checking-outage". */
  readonly kind?: FailureKind;
}

/** One delivery. Only a step's own copy is ever changed. */
export interface State {
  readonly message: Arrival;
  phase: Phase;
  /** The effect whose result is the next input. There is none in "new". */
  awaited: EffectKind | undefined;

  // These are valid once "new" is over.
  arrivedAt: number;
  /** The event is believed to wait for its last try. A run or a recorded failure ends that. */
  lastTry: boolean;

  // These are valid once "reading" is over.
  /** The result of the latest read. */
  identity: InputKind;
  ordered: boolean;
  copyable: boolean;
  /** It comes from a parked copy at first. "claiming" and "checking-outage" replace it. */
  schedule: Schedule;

  // These are valid from the first "claiming" on.
  /** The delivery has had its turn, and is due. */
  started: boolean;
  /** It has begun a claim. */
  claimed: boolean;
  /** The handler has run in this delivery. */
  ran: boolean;
  /** The handler's failures in this delivery, whether they count or not. */
  failures: number;
  /** The event's latest grant that has failed or crashed, as far as the delivery knows. */
  attempt: number;
  /** As of the latest deferral. It is 0 after a run. */
  crashes: number;
  /** It has waited in place for a restore mark. */
  restored: boolean;
  /** What the worker knows and the server does not: the handler has succeeded, or the shutdown has cancelled it. */
  completion: "none" | "unrecorded" | "interrupted";

  // These are valid in "awaiting-function", and from the first "claiming" on.
  /** The waits between claims that do not run the handler. */
  waits: number;
  /** The worker's count of accepted events when this delivery paused fetching. */
  accepted: number;
  /** This event's claims fail although others succeed. */
  failing: boolean;

  /** Valid in "checking-outage" and "saving". */
  failure: Failure;

  /** Valid in "copy-delayed" and "copying". */
  copy: Copy;
  /** An earlier "copying" has shown that a parked copy has no room for its schedule. */
  unparkable: boolean;
  /** It has given up, so only "copy-delayed", "copying" and "done" follow. */
  leaving: boolean;
}

export const newCopy: Copy = { purpose: "to-dead-letter", headers: "all", reason: "", due: 0, failures: 0 };
const noFailure: Failure = { lateMs: 0, costly: false, atFault: false, gated: false };

export function newState(message: Arrival): State {
  return {
    message, phase: "new", awaited: undefined, arrivedAt: 0, lastTry: false,
    identity: "arrived", ordered: false, copyable: false, schedule: emptySchedule,
    started: false, claimed: false, ran: false, failures: 0, attempt: 0, crashes: 0, restored: false, completion: "none",
    waits: 0, accepted: 0, failing: false, failure: noFailure, copy: newCopy, unparkable: false, leaving: false,
  };
}

/** Whether a redelivered message has at most one delivery left. A prefetch can use one up that is never handled. */
export function nearLimit({ count = 0, limit = 0 }: Partial<Pick<Arrival, "count" | "limit">>): boolean {
  return limit > 0 && count > 1 && count >= limit - 1;
}

/** Whether the broker removes the message if this delivery is released. */
export function atLimit({ count, limit }: Arrival): boolean {
  return limit > 0 && count >= limit;
}

/** Whether a replay moves the dead letter to the end of its queue without handling it. That also resets its delivery count. */
export function putsBack(message: Arrival): boolean {
  return message.origin === "deadLetter" && (message.unselected || nearLimit(message));
}
