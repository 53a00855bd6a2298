/** The results of effects, and the state of the worker in which they arrive. */

import type { Schedule } from "./schedule.js";

export type InputKind =
  | "arrived"
  | "elapsed" // a wait is over
  | "interrupted" // a stop or the broker has ended a wait, or prevented a call
  | "resolved" // an operator or a duplicate has completed the event during a wait
  | "identified"
  | "skipped"
  | "no-id" // the message has no usable event ID, or a copy has lost it
  | "invalid" // its content or event time is unusable
  | "unavailable" // the handler or a configured function has reported an outage
  | "misconfigured" // every message would fail in the same way
  | "granted" // a claim has a lease
  | "unprotected" // a claim has failed open
  | "counted" // an inbox has counted the event's unfinished attempts
  | "isolated" // the other handlers have finished, or the wait for them is over
  | "found" // the record existed, or the crash marker had expired
  | "absent"
  | "refused" // no retry can store the record
  | "errored" // a call has failed, and may have had its effect
  | "accepted" // the event has an outcome, from this attempt or an earlier one
  | "failed" // the handler has thrown
  | "permanent"
  | "in-progress"
  | "in-doubt"
  | "restored" // a provisional restore mark affects the event
  | "mismatch"
  | "too-old"
  | "undecided" // Warifu or the inbox has given no decision, or has not confirmed a completion
  | "renamed" // the broker has reused the message's position, so the next claim differs
  | "confirmed" // the broker has stored the copy, or a later one of the same lineage
  | "too-large";

export interface Input {
  readonly kind: InputKind;
  /** The server's retry delay or, after "await-turn", the time until the message is due. */
  readonly delayMs?: number;
  /** That of an earlier delivery, after "read", "await-turn" and "read-schedule". */
  readonly schedule?: Schedule | undefined;
  /** After "read": the message has an order key. */
  readonly ordered?: boolean;
  /** After "read": its event ID is certain, so a parked copy may carry it. */
  readonly copyable?: boolean;
  /** The number of a grant, and whether the lease before it has expired. */
  readonly attempt?: number;
  readonly lapsed?: boolean;
  /** An inbox's count, without this attempt. */
  readonly unfinished?: number;
  /** When an attempt began, or when a found record was stored. */
  readonly at?: number;
  /** The part of the retry period that a found retry marker covers. */
  readonly elapsedMs?: number;
  /** The handler has run in this attempt. It has succeeded, or else it may have had an effect. */
  readonly ran?: boolean;
  readonly applied?: boolean;
  readonly outcomeUnknown?: boolean;
  /** The failed run may have had an effect, or has held its slot until a time limit. */
  readonly costly?: boolean;
  /** The outage detector does not excuse the failure. */
  readonly counts?: boolean;
  /** Other events have succeeded while this one kept failing. */
  readonly atFault?: boolean;
  /** The server has not answered. */
  readonly unreachable?: boolean;
  /** After "too-large": a copy would keep its identity and topic without headers. */
  readonly portable?: boolean;
}

/** How far crashes have been traced to an event. crash-evidence.ts names the levels. */
export type CrashLevel = number;

/** What a worker remembers about an event between deliveries. */
export interface CrashMemory {
  readonly level: CrashLevel;
  /** When an expired marker first showed a third crash. */
  readonly crashedAt: number;
}

export interface Situation {
  readonly now: number;
  /** In [0,1). */
  readonly random: number;
  readonly stopping: boolean;
  /** Handlers must end: the drain is over, or the attempt has lost its lease. */
  readonly cancelled: boolean;
  /** The broker has taken the message back. */
  readonly revoked: boolean;
  /** Its order key is known, and an earlier message has it. */
  readonly behind: boolean;
  /** The worker has a completion of the event that neither Warifu nor the message has, and can copy the message. */
  readonly finished: boolean;
  /** The broker has confirmed a later copy of this parked message. */
  readonly superseded: boolean;
  /** This delivery has paused fetching. */
  readonly paused: boolean;
  /** The outage detector has paused the worker. */
  readonly outage: boolean;
  /** So many messages wait that the worker would soon stop fetching. */
  readonly crowded: boolean;
  /** The worker has started recently, perhaps after a crash. */
  readonly fresh: boolean;
  /** The worker's count of accepted events. */
  readonly accepted: number;
  readonly memory: CrashMemory | undefined;
}
