/** The options and the handler that a client's calls accept. */

import type { Completion, Grant, Result, WarifuEvent } from "./event.js";
import type { Observing } from "./observing.js";

/** Options that every call accepts. */
export interface CallOptions {
  /** Cancels the call, which then throws CANCELED. */
  readonly signal?: AbortSignal;
  /**
   * The time limit for the call, including retries. After it, the call throws UNAVAILABLE. By default only the retry
   * policy limits the call.
   */
  readonly timeoutMs?: number;
}

/** Options for one claim. */
export interface ClaimOptions extends CallOptions {
  /**
   * The attempt's UUID. Set it if you resend the claim yourself, after `outcomeUnknown` or a restart. It must be
   * random and used for one attempt only. By default each call generates one.
   *
   * With this option, the client neither abandons the attempt after a lost response, nor resends its release in the
   * background.
   */
  readonly attemptId?: string;
  /**
   * How long the attempt holds the event before another attempt can take over: 1 s to 24 h, and at most the
   * consumer's maximum. Default: the consumer's default lease (30 s). `do` extends the lease while its handler runs.
   */
  readonly leaseMs?: number;
  /**
   * Makes `do` stop renewing the lease once it lasts until this time on `leaseClock`, to within a second. Use it in a
   * process that will be frozen or killed at a known time. It does not shorten the first lease. Without `leaseMs`, the
   * last renewal can exceed this time by the consumer's default lease.
   */
  readonly renewUntilMs?: number;
  /**
   * How long the server waits for another attempt to finish before it returns IN_PROGRESS, at most 30 s. Claims that
   * wait are not batched.
   */
  readonly waitMs?: number;
  /**
   * The W3C trace ID to show in the event's history, as 32 hexadecimal digits. Default: the trace of the call's span
   * if the client has the `tracing` option, and otherwise none.
   * The HTTP middleware and the webhook receiver pass the ID in the request's `traceparent` header.
   */
  readonly traceId?: string | undefined;
  /** Lets `do` and `claim` resolve an event in doubt. `record` ignores it. */
  readonly recovery?: Recovery | undefined;
  /**
   * Lookups by the name of a held step. They let `do` and `claim` resolve an event that is in doubt because such steps are
   * open, under either lease policy. The event stays in doubt unless every open step has one.
   */
  readonly stepRecovery?: Readonly<Record<string, StepRecovery>> | undefined;
}

/** Looks up the effect of an open step. The delay and the lookup follow the rules of {@link Recovery}. */
export interface StepRecovery extends Pick<Recovery, "delayMs"> {
  /** Reports whether the step had its effect, and if so, its value. */
  readonly lookup: (doubt: StepDoubt, signal: AbortSignal) => StepLookupResult | Promise<StepLookupResult>;
}

/** A held step that may or may not have had its effect. */
export interface StepDoubt extends Doubt {
  /** The step's name. */
  readonly step: string;
  /** The key that the step's function got. */
  readonly key: string;
}

/**
 * If the effect was found, `value` is saved as the step's, and the handler continues after it. For a step with a codec, give
 * the encoded value. Otherwise the step runs again.
 */
export type StepLookupResult = { readonly found: true; readonly value: unknown } | { readonly found: false };

/**
 * Resolves an event in doubt by looking its effect up. The consumer's policy must be HOLD, or the call throws INVALID.
 * For `doJSON`, the lookup must return a JSON body with the content type "application/json".
 *
 * It never completes an event that has steps, which stays in doubt if the effect is found. While a step is open, only
 * `stepRecovery` applies.
 */
export interface Recovery {
  /**
   * How long after the lease's expiry the lookup may start. Until then, the decision is IN_PROGRESS. An effect that
   * becomes visible later can repeat, so allow for a request in flight, a paused worker and a lookup that lags.
   */
  readonly delayMs: number;
  /**
   * Reports whether any attempt had the effect. It holds no lease and may run on several workers at once, so it must
   * only read. Throw if you cannot tell: the decision is then IN_DOUBT, and the next delivery looks again.
   */
  readonly lookup: (doubt: Doubt, signal: AbortSignal) => LookupResult | Promise<LookupResult>;
}

/** An event whose latest attempt may or may not have had its effect. */
export interface Doubt {
  readonly consumer: string;
  readonly eventId: string;
  /** The number of that attempt, starting at 1. */
  readonly attempt: number;
}

/**
 * If the effect was found, its completion is stored and the decision is DUPLICATE. Otherwise the event is granted,
 * unless it has reached the consumer's attempt cap.
 */
export type LookupResult = { readonly found: true; readonly completion?: Completion } | { readonly found: false };

/**
 * Processes one event. `signal` aborts when the caller's signal does, or when the lease is lost. For a lost lease,
 * its reason is a `WarifuError` of kind LEASE_LOST. After an abort, the handler must make no more changes.
 * `signal.aborted` and `signal.throwIfAborted()` read the clock, so they also work after long synchronous work. The
 * error's `reason` is then BLOCKED, which the consumer loop counts as a handler failure. A signal that you derive, as
 * with `AbortSignal.any`, does not read the clock, so check the original.
 *
 * - Return a completion, or nothing, on success. Warifu stores it and replays it to every duplicate.
 * - Throw `reject(completion)` to reject the event permanently. The rejection is also stored and replayed.
 * - Throw `retryable(error)` if the handler had no effect. The client releases the grant at once.
 * - Any other error means that the effect is unknown. When the lease expires, the consumer's policy decides whether
 *   the event is granted again or is in doubt.
 *
 * A returned Error counts as thrown, so `.catch(retryable)` works. Run each of several effects as a `step`.
 *
 * An error from a nested `do` for another event counts as any other error. So does a framework's `redirect()`, which
 * throws. Call it after `do` returns, or use the HTTP middleware.
 */
// eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- a handler need not return anything
export type Handler = (grant: Grant, signal: AbortSignal) => Completion | void | Promise<Completion | void>;

/** The part of a client that the middleware and adapters use. */
export interface Doer {
  /** Set in observe mode. */
  readonly observing?: Observing | undefined;
  /** See `Client.do`. */
  do(event: WarifuEvent, handler: Handler, options?: ClaimOptions): Promise<Result>;
}
