import { messageOf } from "../encoding/text.js";
import { brand } from "../runtime/dual-package.js";
import type { State } from "./event.js";

/**
 * The category of a `WarifuError`. An invalid or unauthorized request is never UNAVAILABLE. UNAVAILABLE and
 * OVERLOADED mean that there is no decision yet, and that you can retry the call unchanged.
 *
 * - UNAVAILABLE: the server or its store is unreachable, or the response was lost. Do not process the event. Have
 *   the message redelivered after `retryAfterMs`.
 * - OVERLOADED: the server is overloaded, or this client's queue is full. Handle it like UNAVAILABLE, and send less.
 * - QUOTA_EXCEEDED: the tenant has exceeded the quota that `field` names. Quotas never block completions.
 * - UNAUTHENTICATED: the API key is missing, invalid or revoked.
 * - PERMISSION_DENIED: the key lacks permission, the tenant is suspended, or a tenant administrator must fix a
 *   problem first. The message gives the cause.
 * - INVALID: the request breaks a limit or rule. See `field` and `limit`.
 * - UNKNOWN_CONSUMER: the consumer is not declared, and the tenant accepts only declared consumers.
 * - STALE: this attempt no longer owns the event, or the call came too late. Nothing was changed.
 * - RESULT_CONFLICT: this attempt already completed with a different result. The first result is kept.
 * - ATTEMPT_ENDED: this attempt was released, or an operator erased the record. Claim with a new attempt ID.
 * - LEASE_LOST: the abort reason of a handler's signal when its lease is lost. Stop and make no more changes.
 * - IN_DOUBT: the handler has failed with `cause` while a held step is open. `reason` is STEP_OPEN. Park the message.
 * - NO_RESULT: a step has finished, but its value is not available. The event is not completed.
 * - REPLY: the response is for a different event, or does not follow the protocol.
 * - INTERNAL: the server hit a bug. Search its log for `requestId`.
 * - CLOSED: the client was closed before the call started.
 * - CANCELED: the caller's signal was aborted. `cause` is the abort reason.
 * - JOURNAL: the journal of unprotected runs is unusable, or still has unreconciled runs. `reason` is a
 *   `JournalReason`. A claim that fails because of the journal throws UNAVAILABLE, with this error as its `cause`.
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
  | "IN_DOUBT"
  | "NO_RESULT"
  | "REPLY"
  | "INTERNAL"
  | "CLOSED"
  | "CANCELED"
  | "JOURNAL";

const advice: Readonly<Record<ErrorKind, string>> = {
  UNAVAILABLE: "service unavailable; try again later",
  OVERLOADED: "overloaded or busy; try again later",
  QUOTA_EXCEEDED: "tenant quota exceeded; try again later",
  UNAUTHENTICATED: "the API key is missing, invalid or revoked",
  PERMISSION_DENIED: "permission denied",
  INVALID: "invalid request",
  UNKNOWN_CONSUMER: "the consumer is not declared",
  STALE: "this attempt no longer owns the event",
  RESULT_CONFLICT: "this attempt already completed with a different result",
  ATTEMPT_ENDED: "this attempt has ended",
  LEASE_LOST: "lease lost",
  IN_DOUBT: "the event is in doubt",
  NO_RESULT: "the step has finished, but its result is not available",
  REPLY: "invalid response",
  INTERNAL: "internal server error",
  CLOSED: "the client is closed",
  CANCELED: "",
  JOURNAL: "",
};

/** The operation that an error refers to. */
export type Op =
  | "claim"
  | "complete"
  | "extend"
  | "release"
  | "lookup"
  | "policy"
  | "reconcile"
  | "do"
  | "step"
  | "save"
  | "journal"
  | "inbox";

/** The effective failure policy: the stricter of the client's and the consumer's. */
export type OnUnavailable = "FAIL_CLOSED" | "FAIL_OPEN";

/** The details of a `WarifuError`. */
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

/** The error that a failed call throws. */
export class WarifuError extends Error {
  override readonly name = "WarifuError";
  // `declare` keeps these fields out of the bundle, since the constructor sets them all.
  /** The call that failed. */
  declare readonly op: Op;
  /** The category of the error, which determines how to handle it. */
  declare readonly kind: ErrorKind;
  /** The Connect code, such as "invalid_argument". Empty if the error did not come from the server or the transport. */
  declare readonly code: string;
  /**
   * The server's reason code without its prefix, such as "INVALID_FIELD", or empty. The client also uses
   * RESULT_OMITTED, NOT_RECORDED, HOLD_MAX, BLOCKED and the values of `JournalReason`.
   */
  declare readonly reason: string;
  /** A human-readable description. */
  declare readonly detail: string;
  /** The invalid request field, such as "event_id", or the exceeded quota. */
  declare readonly field: string;
  /** The limit or rule that `field` breaks, such as "1-512 bytes". */
  declare readonly limit: string;
  /** Identifies the request in the server's log. */
  declare readonly requestId: string;
  /** How long to wait before retrying, or 0 if unspecified. */
  declare readonly retryAfterMs: number;
  /** The event's state, if the response included it (STALE and RESULT_CONFLICT). */
  declare readonly state: State;
  /**
   * The failure policy that applied, set when a claim or `client.policy` fails with UNAVAILABLE. Even a FAIL_OPEN
   * consumer gets FAIL_CLOSED if the journal is full, the server refused to fail open, or this client has already seen
   * the event.
   */
  declare readonly onUnavailable: OnUnavailable | undefined;
  /** True if it is certain that no try of this call changed anything. See `outcomeUnknown`. */
  declare readonly notApplied: boolean;
  /**
   * True if the handler of `do` finished and this error is about storing its completion. It describes the handler's
   * effect, whereas `notApplied` describes the record. Both are true if the completion was certainly not stored.
   */
  declare readonly applied: boolean;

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

  /** True if the call may or may not have been applied. To find out, resend it with the same attempt ID, which is safe. */
  get outcomeUnknown(): boolean {
    return isUnknown(this);
  }
}
brand(WarifuError, "WarifuError");

/** RESULT_OMITTED means that the event was completed. */
function isUnknown({ notApplied, reason }: ErrorFacts): boolean {
  return !notApplied && reason !== "RESULT_OMITTED";
}

function textOf(facts: ErrorFacts): string {
  let text = `warifu: ${facts.op}`;
  for (const part of [advice[facts.kind], facts.reason, facts.detail]) {
    if (part) text += `: ${part}`;
  }
  // The server's own message already states the quota, or the field and its limit.
  if (facts.field && facts.kind !== "QUOTA_EXCEEDED" && !facts.detail?.startsWith(`${facts.field}: `)) {
    text += `: field ${facts.field} must be ${facts.limit ?? ""}`;
  }
  if (facts.state !== undefined && facts.state !== "UNKNOWN") text += `: state is ${facts.state}`;
  if (facts.cause !== undefined && !facts.detail) text += `: ${messageOf(facts.cause)}`;
  if (isUnknown(facts) && facts.kind !== "REPLY") text += "; outcome unknown";
  if (facts.retryAfterMs !== undefined && facts.retryAfterMs > 0) text += `; retry after ${Math.ceil(facts.retryAfterMs) / 1000}s`;
  if (facts.requestId) text += `; request ${facts.requestId}`;
  return text;
}
