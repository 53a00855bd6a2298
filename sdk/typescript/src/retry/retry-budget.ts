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
 * The reserve also refills over time. Otherwise, if all handlers were waiting to retry their completions, no call would
 * be sent and no tokens would be earned, even after the server recovered.
 */
const reserveRefillPerSecond = 0.1;
/** The cost of a retry. It is higher after a timeout, which suggests that the server is overloaded. */
const costPlain = 1;
const costTimeout = 2;
/**
 * A dead connection or a frozen server times out all of its calls together, and their retries go elsewhere. The claims
 * of one such wave in each interval are retried for free, or they could fail open. A wave lasts for `waveStartMs`, and
 * for a try's timeout once a call has succeeded.
 */
const freeWaveIntervalMs = 30_000;
const waveStartMs = 500;

export interface FailedCall {
  readonly op: Op;
  /** The name of the Connect code. */
  readonly code: string;
  readonly retryAfterMs: number;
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
  readonly #refillPerSecond: number;

  constructor(scale: number, refillPerSecond: number) {
    this.#scale = scale;
    this.#refillPerSecond = refillPerSecond;
    this.#tokens = scale * idleTokens;
  }

  /** Applies the decay or the refill for the elapsed time. */
  age(nowMs: number): void {
    const floor = this.#scale * idleTokens;
    const elapsedMs = Math.max(0, nowMs - this.#agedMs);
    const surplus = this.#tokens - floor;
    if (surplus > 0) this.#tokens = floor + surplus * Math.exp(-elapsedMs / decayMs);
    else this.#tokens = Math.min(floor, this.#tokens + (this.#refillPerSecond * elapsedMs) / 1000);
    this.#agedMs = nowMs;
  }

  earn(successes: number): void {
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
  readonly #shared = new TokenBucket(1, 0);
  readonly #reserve = new TokenBucket(reserveScale, reserveRefillPerSecond);
  /** The first timeout of the latest free wave. */
  #waveAt = -Infinity;
  /** Whether a call has succeeded since then. */
  #recovered = false;

  readonly #retryAfterMaxMs: number;
  readonly #waveMs: number;
  readonly #clock: () => number;
  readonly #random: () => number;

  /** A call is not retried, and spends no tokens, if the server requests a delay above `retryAfterMaxMs`. */
  constructor(retryAfterMaxMs: number, tryTimeoutMs: number, clock = leaseClock, random = Math.random) {
    this.#waveMs = tryTimeoutMs;
    this.#retryAfterMaxMs = retryAfterMaxMs;
    this.#clock = clock;
    this.#random = random;
  }

  /**
   * Records the results of one request, and clears `retryable` on the failed calls that the budget cannot cover. All
   * failed calls get the same jitter, so that their retries are batched together again.
   */
  record(succeeded: number, failed: readonly FailedCall[]): void {
    this.#age();
    this.#shared.earn(succeeded);
    this.#reserve.earn(succeeded);
    if (succeeded > 0) {
      this.successes++;
      this.#recovered = true;
    }
    const jitter = this.#random();
    for (const call of failed) {
      call.retryable &&= call.retryAfterMs <= this.#retryAfterMaxMs && (this.#inFreeWave(call) || this.spend(call));
      call.jitter = jitter;
    }
  }

  /** Takes the tokens for one retry. Returns false if there are too few. */
  spend({ op, code }: Pick<FailedCall, "op" | "code">): boolean {
    this.#age();
    const cost = code === codeTimeout ? costTimeout : costPlain;
    return this.#shared.spend(cost) || (op === "complete" && this.#reserve.spend(cost));
  }

  #inFreeWave({ op, code, retryAfterMs }: FailedCall): boolean {
    const now = this.#clock();
    if (code === codeTimeout && now - this.#waveAt >= freeWaveIntervalMs) {
      this.#waveAt = now;
      this.#recovered = false;
    }
    const ageMs = now - this.#waveAt;
    const inWave = op === "claim" && retryAfterMs === 0 && ageMs < this.#waveMs;
    return inWave && (this.#recovered || ageMs < waveStartMs);
  }

  #age(): void {
    const now = this.#clock();
    this.#shared.age(now);
    this.#reserve.age(now);
  }
}
