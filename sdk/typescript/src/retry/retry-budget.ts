/**
 * The budget of resends, in items: one token for each call that is sent again, however
 * many travel together. First sends are free, so a budget that ran dry fills again as
 * soon as anything succeeds.
 */

import { leaseClock } from "../runtime/clock.js";
import type { Op } from "../api/error.js";
import { codeTimeout } from "../transport/errors.js";

/** What a client has that has done nothing lately. */
const idleTokens = 10;
/** What one success earns. */
const tokensPerSuccess = 0.1;
/**
 * How long earnings beyond `tokens` last: under steady traffic the budget comes to
 * `ratio` of that time's calls. So a request of many calls whose reply was lost can be
 * sent again by a busy client, while a longer outage is never made much worse.
 */
const decayMs = 10_000;
/**
 * Completions may use half as much again when the rest is spent. A claim that is not
 * sent again is redelivered; a completion that is lost costs a second effect.
 */
const reserveScale = 0.5;
/**
 * What comes back to the reserve each second by itself: where all workers wait to
 * complete, nothing else would find out that the server is back.
 */
const reserveRefillPerSecond = 0.1;
/** What a resend costs. Who did not answer in time is busy: another send adds to what it is busy with. */
const costPlain = 1;
const costTimeout = 2;

/** What the budget looks at in a call that failed, and what it decides. */
export interface FailedCall {
  readonly op: Op;
  /** The Connect code as a word. */
  readonly code: string;
  readonly retryAfterMs: number;
  /** It may be sent again, as it is. The budget only ever takes that back. */
  retryable: boolean;
  /** In [0,1): where in the back-off interval. Set by the budget. */
  jitter: number;
}

/** Holds tokens: `share` of all that a whole budget has and earns. */
class TokenBucket {
  #tokens: number;
  #agedMs = 0;

  readonly #scale: number;
  readonly #refillPerSecond: number;

  constructor(
    scale: number,
    refillPerSecond: number, // per second
  ) {
    this.#scale = scale;
    this.#refillPerSecond = refillPerSecond;
    this.#tokens = scale * idleTokens;
  }

  /** Forgets what was earned long ago, and adds what trickles in. */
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
  readonly #shared = new TokenBucket(1, 0);
  readonly #reserve = new TokenBucket(reserveScale, reserveRefillPerSecond);
  #successes = 0;

  readonly #retryAfterMaxMs: number;
  readonly #clock: () => number;
  readonly #random: () => number;

  /**
   * `patienceMs` is the longest that a call waits because the server asks for it. Who is
   * told to come back later than that is not sent again, and must not spend what others
   * could be sent again for.
   */
  constructor(
    retryAfterMaxMs: number,
    clock: () => number = leaseClock,
    random: () => number = Math.random,
  ) {
    this.#retryAfterMaxMs = retryAfterMaxMs;
    this.#clock = clock;
    this.#random = random;
  }

  /**
   * Accounts for one request: for the calls it carried that succeeded, and for those that
   * failed, in order, whether they may be sent again. Those that failed together also come
   * back at the same point of their back-off, so that they meet in one request again.
   */
  record(succeeded: number, failed: readonly FailedCall[]): void {
    this.#age();
    this.#shared.earn(succeeded);
    this.#reserve.earn(succeeded);
    if (succeeded > 0) this.#successes++;
    const jitter = this.#random();
    for (const f of failed) {
      f.retryable &&= f.retryAfterMs <= this.#retryAfterMaxMs && this.spend(f);
      f.jitter = jitter;
    }
  }

  /** Pays for sending the failed call again; false when it is not to be sent. */
  spend({ op, code }: Pick<FailedCall, "op" | "code">): boolean {
    this.#age();
    const cost = code === codeTimeout ? costTimeout : costPlain;
    return this.#shared.spend(cost) || (op === "complete" && this.#reserve.spend(cost));
  }

  /** Changes whenever anything succeeds. */
  get successes(): number {
    return this.#successes;
  }

  #age(): void {
    const now = this.#clock();
    this.#shared.age(now);
    this.#reserve.age(now);
  }
}
