import type { State } from "./event.js";
import { durationText, messageOf } from "./text.js";

/**
 * What an error means. "The server said no" and "nobody could be asked" never mix: only
 * UNAVAILABLE and OVERLOADED mean that the question is still open and may be asked again
 * as it is.
 *
 * - UNAVAILABLE: the server or its store could not be asked, or its answer was lost. Do
 *   not act; let the message come again, not before `retryAfterMs`.
 * - OVERLOADED: the server, or this client's own queue, has too much to do already. As
 *   UNAVAILABLE, and send less.
 * - QUOTA_EXCEEDED: the tenant is over a quota, which `field` names. Completions are
 *   never refused for it.
 * - UNAUTHENTICATED: no API key, a wrong one, or a revoked one.
 * - PERMISSION_DENIED: the key is not allowed to do this, the tenant is suspended, or its
 *   administrator has to put something right first; the message says which.
 * - INVALID: the request breaks a limit or a rule; `field` and `limit` name both.
 * - UNKNOWN_CONSUMER: the tenant accepts declared consumers only.
 * - STALE: this attempt no longer owns the event, or it is too late; nothing was changed.
 * - RESULT_CONFLICT: this attempt completed before with another result; the first stays.
 * - ATTEMPT_ENDED: this attempt was released or forgotten; claim with a new attempt ID.
 * - LEASE_LOST: what aborts a handler's signal. Stop, and change nothing more.
 * - REPLY: something answered, but not about this event, or no server of this protocol.
 * - INTERNAL: a bug of the server; `requestId` leads to its log.
 * - CLOSED: the client was closed before the call began.
 * - CANCELED: the caller's own signal was aborted; `cause` is its reason.
 * - JOURNAL: the journal of unprotected runs cannot be used, or keeps runs that are not
 *   reconciled; `reason` says which, see `JournalReason`. A claim for want of a journal is
 *   UNAVAILABLE, and has this as its `cause`.
 */
export type ErrorKind =
  | "UNAVAILABLE"
  | "OVERLOADED"
  | "QUOTA_EXCEEDED"
  | "UNAUTHENTICATED"
  | "PERMISSION_DENIED"
  | "INVALID"
  | "UNKNOWN_CONSUMER"
  | "STALE"
  | "RESULT_CONFLICT"
  | "ATTEMPT_ENDED"
  | "LEASE_LOST"
  | "REPLY"
  | "INTERNAL"
  | "CLOSED"
  | "CANCELED"
  | "JOURNAL";

const advice: Readonly<Record<ErrorKind, string>> = {
  UNAVAILABLE: "no answer could be had; try again later",
  OVERLOADED: "too much at once; slow down",
  QUOTA_EXCEEDED: "the tenant is over a quota; try again later",
  UNAUTHENTICATED: "the API key is missing, wrong or revoked",
  PERMISSION_DENIED: "the API key does not allow this",
  INVALID: "invalid request",
  UNKNOWN_CONSUMER: "the consumer is not declared",
  STALE: "this attempt no longer owns the event",
  RESULT_CONFLICT: "this attempt completed before with another result",
  ATTEMPT_ENDED: "this attempt was released or forgotten; make a new one",
  LEASE_LOST: "the lease is lost",
  REPLY: "the reply cannot be trusted",
  INTERNAL: "internal error of the server",
  CLOSED: "the client is closed",
  CANCELED: "",
  JOURNAL: "",
};

/** The calls, as errors name them. */
export type Op =
  | "claim"
  | "complete"
  | "extend"
  | "release"
  | "lookup"
  | "policy"
  | "reconcile"
  | "do"
  | "journal"
  | "inbox";

/** The stricter of what a client and a consumer's policy say. */
export type OnUnavailable = "FAIL_CLOSED" | "FAIL_OPEN";

/** What is known of a failure. */
export interface ErrorFacts {
  readonly op: Op;
  readonly kind: ErrorKind;
  readonly code?: string;
  readonly reason?: string;
  readonly detail?: string;
  readonly field?: string;
  readonly limit?: string;
  readonly requestId?: string;
  readonly retryAfterMs?: number;
  readonly state?: State;
  readonly onUnavailable?: OnUnavailable | undefined;
  readonly notApplied?: boolean;
  readonly applied?: boolean;
  readonly cause?: unknown;
}

/** The failure of one call, as precise as it is known. The only class this package throws of its own. */
export class WarifuError extends Error {
  override readonly name = "WarifuError";
  /** The call that failed. */
  readonly op: Op;
  /** What it means, and so what to do. */
  readonly kind: ErrorKind;
  /** The Connect code as a word ("invalid_argument"); empty where no error came from the server or the transport. */
  readonly code: string;
  /** The server's reason without its prefix ("INVALID_FIELD"), or empty. The client adds RESULT_OMITTED and NOT_RECORDED. */
  readonly reason: string;
  /** The text for people that came with the error. */
  readonly detail: string;
  /** What was wrong with the request ("event_id"), or the quota. */
  readonly field: string;
  /** The limit or rule that `field` breaks ("1-512 bytes"). */
  readonly limit: string;
  /** Leads to the server's log. */
  readonly requestId: string;
  /** When asking again may help; 0 when nobody said. */
  readonly retryAfterMs: number;
  /** The event's state, where the answer told it (STALE, RESULT_CONFLICT). */
  readonly state: State;
  /**
   * With UNAVAILABLE of a claim: the failure policy in force for its consumer, and
   * FAIL_CLOSED where that gave no answer: the journal is full, the server refused, or
   * the key is known. `policy` sets it too when the server cannot be reached.
   */
  readonly onUnavailable: OnUnavailable | undefined;
  /** This call certainly changed nothing, on none of its tries. See `outcomeUnknown`. */
  readonly notApplied: boolean;
  /** Of `do`: its handler ran to its end, and what became of the completion is this error. */
  readonly applied: boolean;

  constructor(facts: ErrorFacts) {
    super(textOf(facts), facts.cause === undefined ? undefined : { cause: facts.cause });
    this.op = facts.op;
    this.kind = facts.kind;
    this.code = facts.code ?? "";
    this.reason = facts.reason ?? "";
    this.detail = facts.detail ?? "";
    this.field = facts.field ?? "";
    this.limit = facts.limit ?? "";
    this.requestId = facts.requestId ?? "";
    this.retryAfterMs = facts.retryAfterMs ?? 0;
    this.state = facts.state ?? "UNKNOWN";
    this.onUnavailable = facts.onUnavailable;
    this.notApplied = facts.notApplied ?? false;
    this.applied = facts.applied ?? false;
  }

  /**
   * The call may or may not have been applied. Sending it again with the same attempt ID
   * is safe and finds out.
   */
  get outcomeUnknown(): boolean {
    return !this.notApplied;
  }
}

function textOf(f: ErrorFacts): string {
  let text = `warifu: ${f.op}`;
  for (const part of [advice[f.kind], f.reason, f.detail]) {
    if (part) text += `: ${part}`;
  }
  if (f.field) text += `: field ${f.field} must be ${f.limit ?? ""}`;
  if (f.state !== undefined && f.state !== "UNKNOWN") text += `: state is ${f.state}`;
  if (f.cause !== undefined && !f.detail) text += `: ${messageOf(f.cause)}`;
  if (!f.notApplied && f.kind !== "REPLY") text += "; outcome unknown";
  if (f.retryAfterMs !== undefined && f.retryAfterMs > 0) text += `; retry after ${durationText(f.retryAfterMs)}`;
  if (f.requestId) text += `; request ${f.requestId}`;
  return text;
}
