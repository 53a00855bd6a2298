/**
 * Limits retries with a token bucket. Successful calls earn tokens. Each retried call costs tokens, even if it is
 * batched with others. First tries are free, so calls can still succeed and refill an empty bucket.
 */

import type { Op } from "../api/error.js";
import { leaseClock } from "../runtime/clock.js";
import { codeTimeout } from "../transport/errors.js";

const idleTokens = 10;
const tokensPerSuccess = 0.1;
/**
 * A bucket starts with `idleTokens`. Tokens earned above that level decay exponentially, to about a third in `decayMs`.
 * Under steady traffic, this leaves one extra token per ten successful calls in the last `decayMs`. A busy client thus
 * has enough to retry a large batch, but cannot save up hours of tokens and spend them during a long outage.
 */
const decayMs = 10_000;
/**
 * The size of the reserve, relative to the main bucket. The reserve is a second bucket that only completions may use. A
 * failed claim only causes a redelivery, but a lost completion repeats an effect.
 */
const reserveScale = 0.5;
/**
 * A bucket below its initial level refills over time. The main one does so only before a success, so that a quiet client
 * can pay for retries again after an outage. The reserve always does. Otherwise, if all handlers were waiting to retry
 * their completions, no call would be sent and no tokens would be earned, even after the server recovered.
 */
const refillMsPerToken = 10_000;
/** The cost of a retry. It is higher after a timeout, which suggests that the server is overloaded. */
const costPlain = 1;
const costTimeout = 2;
/**
 * A dead connection or a frozen server fails all of its calls together, and their retries go elsewhere. The claims
 * of one such wave in each interval are retried for free, or they could fail open. A wave lasts for `waveStartMs`, and
 * for a try's timeout once a call has succeeded.
 */
const freeWaveIntervalMs = 20_000;
const waveStartMs = 500;

export interface FailedCall {
  readonly op: Op;
  /** The name of the Connect code. */
  readonly code: string;
  readonly retryAfterMs: number;
  /** Empty if the server gave none. */
  readonly reason: string;
  readonly notApplied: boolean;
  /** The budget can clear this flag, but never sets it. */
  retryable: boolean;
  /** The fraction of the backoff to wait, in [0,1). The budget sets it. */
  jitter: number;
}

/** A bucket that starts with `idleTokens` and earns `tokensPerSuccess`, both multiplied by `scale`. */
class TokenBucket {
  #tokens: number;
  #agedMs = 0;

  readonly #scale: number;

  constructor(scale: number) {
    this.#scale = scale;
    this.#tokens = scale * idleTokens;
  }

  /** Applies the decay or the refill for the elapsed time, and credits the successes. */
  advance(nowMs: number, successes: number, refill: boolean): void {
    const floor = this.#scale * idleTokens;
    const elapsedMs = Math.max(0, nowMs - this.#agedMs);
    const surplus = this.#tokens - floor;
    if (surplus > 0) this.#tokens = floor + surplus * Math.exp(-elapsedMs / decayMs);
    else if (refill) this.#tokens = Math.min(floor, this.#tokens + elapsedMs / refillMsPerToken);
    this.#agedMs = nowMs;
    this.#tokens += this.#scale * tokensPerSuccess * successes;
  }

  spend(cost: number): boolean {
    if (this.#tokens < cost) return false;
    this.#tokens -= cost;
    return true;
  }
}

/** Shared by all calls of a client. */
export class RetryBudget {
  /** The number of requests in which a call succeeded. */
  successes = 0;
  readonly #shared = new TokenBucket(1);
  readonly #reserve = new TokenBucket(reserveScale);
  /** The first failure of the latest free wave. */
  #waveAt = -Infinity;
  /** `successes` at that time. */
  #successesBefore = 0;

  readonly #retryAfterMaxMs: number;
  readonly #waveMs: number;
  readonly #clock: () => number;

  /** A call is not retried, and spends no tokens, if the server requests a delay above `retryAfterMaxMs`. */
  constructor(retryAfterMaxMs: number, tryTimeoutMs: number, clock = leaseClock) {
    this.#waveMs = tryTimeoutMs;
    this.#retryAfterMaxMs = retryAfterMaxMs;
    this.#clock = clock;
  }

  /**
   * Records the results of one request, and clears `retryable` on the failed calls that the budget cannot cover. All
   * failed calls get the same jitter, so that their retries are batched together again.
   */
  record(succeeded: number, failed: readonly FailedCall[]): void {
    this.#advance(succeeded);
    if (succeeded > 0) this.successes++;
    const jitter = Math.random();
    for (const call of failed) {
      call.retryable &&= call.retryAfterMs <= this.#retryAfterMaxMs && (this.#inFreeWave(call) || this.spend(call));
      call.jitter = jitter;
    }
  }

  /** Takes the tokens for one retry. Returns false if there are too few. */
  spend({ op, code }: Pick<FailedCall, "op" | "code">): boolean {
    this.#advance(0);
    const cost = code === codeTimeout ? costTimeout : costPlain;
    return this.#shared.spend(cost) || (op === "complete" && this.#reserve.spend(cost));
  }

  #inFreeWave({ op, code, retryAfterMs, reason, notApplied }: FailedCall): boolean {
    const now = this.#clock();
    // A timeout, or a connection that was lost before the response.
    if ((code === codeTimeout || (reason === "" && !notApplied)) && now - this.#waveAt >= freeWaveIntervalMs) {
      this.#waveAt = now;
      this.#successesBefore = this.successes;
    }
    const ageMs = now - this.#waveAt;
    const recovered = this.successes > this.#successesBefore;
    return op === "claim" && retryAfterMs === 0 && ageMs < this.#waveMs && (recovered || ageMs < waveStartMs);
  }

  #advance(succeeded: number): void {
    const now = this.#clock();
    this.#shared.advance(now, succeeded, succeeded > 0);
    this.#reserve.advance(now, succeeded, true);
  }
}
