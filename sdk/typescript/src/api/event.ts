/** The public data types: events, grants, decisions and stored results. */

/** A business event, as seen by one consumer. */
export interface WarifuEvent {
  /** The name of the logical handler that deduplicates the event: 1-128 characters of `[A-Za-z0-9._/-]`. */
  readonly consumer: string;
  /** The event's ID: 1-512 bytes of UTF-8, compared byte for byte. It must be the same on every redelivery. */
  readonly id: string;
  /**
   * Up to 8 fingerprints of the content, each under a different scheme. They distinguish a redelivery from a
   * different event with the same ID.
   */
  readonly digests?: readonly Digest[];
  /**
   * When the event was created. It must be the same on every redelivery. It lets the server detect an event that is
   * older than the retention (TOO_OLD).
   */
  readonly time?: Date;
  /**
   * How long the event's source can redeliver it. The server keeps the record for at least that long, up to
   * the policy's `windowMaxMs`. An inbox and a consumer that declares a window ignore it. It does not change which times
   * are TOO_OLD.
   * Webhook presets and the consumer loop set it.
   */
  readonly redeliveryWindowMs?: number | undefined;
  /** What operators see besides the ID. */
  readonly description?: Description | undefined;
  /**
   * In a batch, events with the same key take effect in the order of the list. Events without one, or with an empty one,
   * are independent. Only the batch calls read it, and it is never sent or stored.
   */
  readonly orderKey?: string | undefined;
}

/**
 * Tells an operator which request a claim belongs to, when its event ID does not. No decision depends on it. The server
 * stores it unencrypted, so it must not contain credentials. It never fails a claim: each field is cut to 256 bytes.
 */
export interface Description {
  /** What was requested, such as "POST /payments". */
  readonly operation?: string | undefined;
  /** The sender's name for the event, such as an idempotency key. Operators can search unfinished claims for it. */
  readonly reference?: string | undefined;
}

/** A fingerprint of an event's content under a named scheme. */
export interface Digest {
  /** The scheme's name with its version, such as "sha256/order.v2": 1-64 characters. */
  readonly scheme: string;
  /** The fingerprint: 1-64 bytes. */
  readonly value: Uint8Array;
}

/** The decision on a claim. Only GRANTED and UNPROTECTED allow the caller to process the event. */
export type Decision = Claim["decision"];

/** The state of an event on the server. UNKNOWN means that the response did not include it. */
export type State = "UNKNOWN" | "ABSENT" | "IN_PROGRESS" | "RELEASED" | "IN_DOUBT" | "COMPLETED" | "FORGOTTEN";

/** Why the event was granted again after an earlier attempt. NONE for the first grant. */
export type Takeover = "NONE" | "LEASE_LAPSED" | "RELEASED";

/** An event's final outcome: its effect happened, or it was rejected for a business reason. Both are replayed. */
export type Outcome = "SUCCEEDED" | "REJECTED";

/**
 * Why a completed event has no body to replay. The event is still completed and must not run again.
 *
 * - TOO_LARGE: the body exceeded the consumer's limit.
 * - SHREDDED: the body and the metadata were deliberately destroyed.
 * - BATCH_BUDGET: the bodies in one response exceeded 1 MiB in total, or this body exceeded the 64 KiB that a client
 *   caches.
 * - STORE_FULL: the store was low on space and kept only the outcome.
 * - UNREADABLE: the server cannot decrypt the body and the metadata at present, or it had no encryption key and kept
 *   only the outcome.
 * - UNPROTECTED: the event was processed while the store was unavailable, and its result is unknown.
 */
export type Omission =
  | "NONE"
  | "TOO_LARGE"
  | "SHREDDED"
  | "BATCH_BUDGET"
  | "STORE_FULL"
  | "UNREADABLE"
  | "UNPROTECTED";

/** Permission to process one event. It is plain data that you can keep and pass on. */
export type Grant = ProtectedGrant | UnprotectedGrant;

/** A grant from the server, with a lease and a fencing token. */
export interface ProtectedGrant {
  readonly unprotected: false;
  readonly consumer: string;
  readonly eventId: string;
  /** The UUID of this attempt. */
  readonly attemptId: string;
  /**
   * The fencing token, which increases with every grant of the event. Pass it to the resources that you write to,
   * and have them reject a token lower than the highest that they have seen.
   * In JSON, use `String(fence)`.
   */
  readonly fence: bigint;
  /** The attempt's number, starting at 1 for each event. */
  readonly attempt: number;
  readonly takeover: Takeover;
  /**
   * When to treat the lease as expired, in `leaseClock()` milliseconds, or 0 if `recorded` is set. It is the request's
   * send time, plus any time that the claim waited on the server, plus the lease's length. The server starts the lease
   * slightly later, so it never expires there first.
   */
  readonly leaseUntilMs: number;
  /** True if the grant came from `client.record`, which claims and completes in one call, and the completion is stored. */
  readonly recorded: boolean;
}

/** A grant for a run that fails open during an outage. It has no lease and no fencing token. */
export interface UnprotectedGrant {
  readonly unprotected: true;
  /** Set in observe mode, where the event may be a duplicate. */
  readonly observed?: true;
  readonly consumer: string;
  readonly eventId: string;
  /** The UUID of this attempt. */
  readonly attemptId: string;
}

/**
 * The outcome of an attempt, and the result to replay to duplicates.
 *
 * Any other value is invalid, such as a string, `{ receipt }` or `{ body: {} }`. Use `doJSON` to store one. If a handler or
 * a recovery lookup returns an invalid completion, `do` stores only its outcome, and throws INVALID with the reason
 * RESULT_OMITTED. Duplicates then see TOO_LARGE, and the metadata entry "warifu-invalid" names the field. If the only
 * mistake is an unknown field beside a body, `do` stores the rest and throws the same error.
 *
 * An Error that a handler returns counts as thrown. An unknown outcome, such as "FAILED", counts as an error whose effect
 * is unknown. Neither completes the event, and `complete` refuses both.
 *
 * `complete` treats a wrong type or an unknown field as `do` does. It refuses a completion whose content type or metadata
 * exceeds its limit, or whose text is not valid Unicode. `record` refuses every invalid completion.
 */
export interface Completion {
  /** Default: SUCCEEDED. */
  readonly outcome?: Outcome;
  /**
   * The result, up to the consumer's limit (256 KiB by default). A string is stored as UTF-8. A larger body is not
   * stored, and the event is completed with TOO_LARGE and the body's SHA-256.
   */
  readonly body?: Uint8Array | string;
  /** At most 255 characters. */
  readonly contentType?: string;
  /** At most 16 entries and 4 KiB in total. */
  readonly metadata?: Readonly<Record<string, string>>;
}

/** The stored outcome and result of a completed event. */
export interface Stored {
  readonly outcome: Outcome;
  readonly body: Uint8Array;
  readonly contentType: string;
  readonly metadata: Readonly<Record<string, string>>;
  /** Why `body` was omitted, or NONE. */
  readonly omitted: Omission;
  /** When the event was completed, by the store's clock. It may be undefined if this client completed the event. */
  readonly completedAt: Date | undefined;
}

interface Answer {
  /** True if the sender can stop sending the event, so you can acknowledge the message. */
  readonly accepted: boolean;
  /** True if the client decided from its local state, during an outage or before an unprotected run is reconciled. */
  readonly local: boolean;
  /**
   * When the event's record is currently due to expire, by the store's clock. Undefined if there is no record or it
   * never expires.
   */
  readonly expiresAt: Date | undefined;
}

/** This attempt may process the event until its lease expires. */
export interface Granted extends Answer {
  readonly decision: "GRANTED";
  readonly grant: ProtectedGrant;
}

/** The event is already completed. Use the stored result and acknowledge the message. */
export interface Duplicate extends Answer {
  readonly decision: "DUPLICATE";
  readonly stored: Stored;
  /** True if this same attempt completed the event. */
  readonly ownAttempt: boolean;
}

/** Another attempt holds a live lease. Retry later. */
export interface InProgress extends Answer {
  readonly decision: "IN_PROGRESS";
  /** How long to wait before retrying, or 0 if unspecified. */
  readonly retryAfterMs: number;
}

/** The event ID was already used for different content. Do not process the event. */
export interface Mismatch extends Answer {
  readonly decision: "MISMATCH";
}

/** It is unknown whether an earlier attempt had its effect. Do not process the event. */
export interface InDoubt extends Answer {
  readonly decision: "IN_DOUBT";
  /** What a lookup of the `recovery` or `stepRecovery` option threw, if it failed. */
  readonly cause?: unknown;
  /** How long to wait before retrying, or 0 if unspecified. */
  readonly retryAfterMs: number;
}

/** The event is so old that its record may have expired. Do not treat it as new. */
export interface TooOld extends Answer {
  readonly decision: "TOO_OLD";
}

/**
 * Warifu is unavailable and the policy is to fail open. If there is a grant, the caller may process the event, but
 * other workers may process it too. `record` returns no grant.
 */
export interface Unprotected extends Answer {
  readonly decision: "UNPROTECTED";
  readonly grant: UnprotectedGrant | undefined;
}

/** The result of a claim. Switch on `decision`. */
export type Claim = Granted | Duplicate | InProgress | Mismatch | InDoubt | TooOld | Unprotected;

/** A decision that neither allows processing nor has a stored result. */
export type Refusal = InProgress | Mismatch | InDoubt | TooOld;

/** This call ran the handler, and its completion is stored. */
export interface Applied {
  readonly decision: "GRANTED";
  readonly accepted: true;
  readonly stored: Stored;
  readonly expiresAt: Date | undefined;
}

/** This call ran the handler without protection from duplicates, and the run is journaled. */
export interface AppliedUnprotected {
  readonly decision: "UNPROTECTED";
  readonly accepted: true;
  readonly stored: Stored;
}

/** The result of `do`. Switch on `decision`. */
export type Result = Applied | AppliedUnprotected | Duplicate | Refusal;

/** The server's record of one event. */
export interface EventRecord {
  readonly state: Exclude<State, "UNKNOWN">;
  readonly attemptId: string;
  readonly attempt: number;
  readonly fence: bigint;
  readonly takeover: Takeover;
  readonly digestSchemes: readonly string[];
  readonly claimedAt: Date | undefined;
  readonly grantedAt: Date | undefined;
  /** When the lease expires, by the store's clock. */
  readonly leaseUntil: Date | undefined;
  readonly expiresAt: Date | undefined;
  readonly eventTime: Date | undefined;
  /** The outcome and result, if the state is COMPLETED. */
  readonly stored: Stored | undefined;
  /** True if lease expiry puts the event in doubt. */
  readonly hold: boolean;
  /** The description from the latest grant that had one. */
  readonly description?: Description | undefined;
  /** The event's steps in the order of their first save, if it has any. A completed event keeps them. */
  readonly steps?: readonly StepRecord[] | undefined;
}

/** What an event's record has of one step. */
export interface StepRecord {
  readonly name: string;
  /** STARTED means that the step is held and open, so it may have had its effect. After NO_EFFECT, it may run again. */
  readonly status: "STARTED" | "FINISHED" | "NO_EFFECT";
  /** When the step got its status, by the store's clock. */
  readonly savedAt: Date | undefined;
}
