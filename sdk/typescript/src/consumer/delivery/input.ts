/** The results of effects, and the state of the worker in which they arrive. */

import type { EffectKind } from "./effect.js";
import type { Schedule } from "./schedule.js";

export type InputKind =
  | "arrived"
  | "elapsed" // a wait is over
  | "interrupted" // a stop or the broker has ended a wait, or prevented an attempt
  | "resolved" // an operator or a duplicate has completed the event during a wait
  | "identified"
  | "skipped"
  | "no-id" // the message has no usable event ID, or a copy has lost it
  | "invalid" // its content or event time is unusable
  | "unavailable" // the handler or a configured function has reported an outage
  | "misconfigured" // every message would fail in the same way
  | "accepted" // the event has an outcome, from this attempt or an earlier one
  | "failed" // the handler has thrown
  | "permanent"
  | "deferred" // the event's progress has not passed the gate
  | "in-progress"
  | "in-doubt"
  | "restored" // a provisional restore mark affects the event
  | "mismatch"
  | "too-old"
  | "undecided" // Warifu or the inbox has given no decision, or has not confirmed a completion
  | "outdated" // the next claim may differ: a position was reused, or parked copies have brought news
  | "confirmed" // the record has the failure, or the broker has the copy or a later one of its lineage
  | "errored" // the call has failed, and may have had its effect
  | "too-large";

const waitResults: readonly InputKind[] = ["elapsed", "interrupted"];
const publishResults: readonly InputKind[] = ["confirmed", "errored", "too-large", "interrupted"];

/** The inputs that can follow each effect. */
export const results: Readonly<Record<EffectKind, readonly InputKind[]>> = {
  acknowledge: [],
  requeue: [],
  read: ["identified", "skipped", "no-id", "invalid", "unavailable", "misconfigured"],
  "await-turn": ["elapsed"],
  "check-ids": [...waitResults, "misconfigured"],
  wait: [...waitResults, "resolved"],
  "wait-in-drain": waitResults,
  "await-probe": waitResults,
  claim: [
    "accepted", "failed", "permanent", "unavailable", "deferred", "in-progress", "in-doubt", "restored", "mismatch", "too-old",
    "no-id", "invalid", "misconfigured", "undecided", "outdated", "interrupted",
  ],
  save: ["confirmed", "errored"],
  park: publishResults,
  "dead-letter": publishResults,
  "put-back": publishResults,
};

export interface Input {
  readonly kind: InputKind;
  /**
   * The time until the message or its run is due, after "await-turn" and with "deferred". After any other result of "claim",
   * it is the server's retry delay.
   */
  readonly delayMs?: number;
  /** That of an earlier delivery after "read" and "await-turn", and the record's after "claim". */
  readonly schedule?: Schedule | undefined;

  // These follow "read".
  /** The message has an order key. */
  readonly ordered?: boolean;
  /** Its event ID is certain, so a parked copy may carry it. */
  readonly copyable?: boolean;

  // These follow "claim".
  /** When the attempt began. */
  readonly at?: number;
  /** The handler has run in this attempt. It has succeeded, or else it may have had an effect. */
  readonly ran?: boolean;
  readonly applied?: boolean;
  readonly outcomeUnknown?: boolean;
  /** It has failed under a gated grant, so "save" must follow. */
  readonly gated?: boolean;
  /** The failed run may have had an effect, or has held its slot until a time limit. */
  readonly costly?: boolean;
  /** The outage detector does not excuse the failure. */
  readonly counts?: boolean;
  /** Other events have succeeded while this one kept failing. */
  readonly atFault?: boolean;
  /** The server has not answered. */
  readonly unreachable?: boolean;

  // These are the record's progress, with "deferred" and with `gated`.
  /** The number of its latest grant. */
  readonly attempt?: number;
  readonly crashes?: number;
  /** Since the latest failure or crash. */
  readonly ageMs?: number;
  /** The latest failure has left no further run. */
  readonly givenUp?: boolean;

  /** With "too-large": a copy would keep its identity and topic without headers. */
  readonly portable?: boolean;
}

export interface Situation {
  readonly now: number;
  /** In [0,1). */
  readonly random: number;
  readonly stopping: boolean;
  /** The drain is over, so handlers must end. */
  readonly cancelled: boolean;
  /** The broker has taken the message back. */
  readonly revoked: boolean;
  /** Its order key is known, and an earlier message has it. */
  readonly behind: boolean;
  /** The worker has a completion of the event that neither Warifu nor the message has, and can copy the message. */
  readonly finished: boolean;
  /** The record has not confirmed a failure of this message. */
  readonly unreported: boolean;
  /** The broker has confirmed a later copy of this parked message. */
  readonly superseded: boolean;
  /** This delivery has paused fetching. */
  readonly paused: boolean;
  /** The outage detector has paused the worker. */
  readonly outage: boolean;
  /** That pause lasts, and a run has failed within `retryDelayMaxMs`. */
  readonly stillFailing: boolean;
  /** So many messages wait that the worker would soon stop fetching. */
  readonly crowded: boolean;
  /** The worker has started recently, perhaps after a crash. */
  readonly fresh: boolean;
  /** The worker's count of accepted events. */
  readonly accepted: number;
}
