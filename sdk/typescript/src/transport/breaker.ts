/**
 * A circuit breaker for claims. Without it, every claim during an outage would wait for its timeout before the failure
 * policy applied.
 *
 * The breaker counts round trips, so a batch counts once. Canceled requests do not count. It opens after a failure
 * streak: at least two failures over at least a second, with almost no responses. While open, it rejects claims without
 * sending them, except for an occasional probe. The first response closes it.
 *
 * A claim is checked twice. `admit` runs before the claim is queued, so that it does not wait behind a hung probe.
 * `begin` runs just before the request, to reject claims that were queued before the breaker opened. Requests that must
 * always be sent, such as completions, use `beginAlways`. Their responses also close the breaker.
 */

import { leaseClock } from "../runtime/clock.js";

/** The failures needed to open the breaker. Two are enough, because the streak must also last for `streakMinMs`. */
const failuresMin = 2;
/** The shortest streak that opens the breaker. A quick failover that drops all connections at once stays below it. */
const streakMinMs = 1000;
/** A failure streak ends once more than 1 in 10 of its round trips have received a response. */
const responseOneIn = 10;
/** A longer gap between failures starts a new streak. */
const streakGapMaxMs = 10_000;
/**
 * The interval between probes doubles from the minimum to the maximum, and jitter shortens it by up to half. The
 * maximum limits how long a recovery goes unnoticed.
 */
const probeIntervalMinMs = 250;
const probeIntervalMaxMs = 1500;
/**
 * The timeout of a probe that starts while another is in flight. The first probe has the normal timeout, so that a slow
 * server can respond. Further ones must end quickly, or hung probes would use up the client's few concurrent requests.
 */
const probeTimeoutMs = 500;

/** One request. Unless it is refused, the sender must report its outcome with exactly one of the methods. */
export interface RoundTrip {
  /** If true, the request must not be sent. */
  readonly refused: boolean;
  /** An additional timeout for the request, or 0 for none. See `probeTimeoutMs`. */
  readonly limitMs: number;
  /** Reports a response. A rejection or an overload error counts too, because the server is reachable. */
  responded(): void;
  /** Reports an outage, such as a failed connection, a lost response or a timeout. */
  failed(): void;
  /** Ends the request without counting it, for example because the caller canceled. */
  canceled(): void;
}

export class Breaker {
  open = false;
  #respondedAt = 0;
  /** When the last outage ended. */
  #closedAt = -Infinity;

  // The current failure streak, while closed.
  #failed = 0;
  #responded = 0;
  /** When the streak's first request started, but no earlier than the last response before the streak. */
  #streakStart = 0;
  #firstFailedAt = 0;
  #failedAt = 0;

  // The probe schedule, while open.
  #interval = 0;
  #probeAdmittedAt = 0;
  #nextProbeAt = 0;
  /** True from the admission of a probe until its request begins. */
  #probePending = false;
  #probesInFlight = 0;

  readonly #clock: () => number;

  constructor(clock: () => number = leaseClock) {
    this.#clock = clock;
  }

  /** Returns 0 if claims may be queued, or else the time until the next probe, plus jitter. */
  admit(): number {
    const now = this.#clock();
    // The outage may have ended long ago. A lone probe could meet one frozen server, and fail all claims.
    if (this.open && now - this.#nextProbeAt > streakGapMaxMs) this.#onResponse();
    if (!this.open) return 0;
    if (now < this.#nextProbeAt) return this.#nextProbeAt - now + (Math.random() * this.#interval) / 2;
    this.#probePending = true;
    this.#probeAdmittedAt = now;
    this.#schedule(now, Math.min(2 * this.#interval, probeIntervalMaxMs));
    return 0;
  }

  /** Starts a request that carries claims. An open breaker allows one request for each admitted probe. */
  begin(): RoundTrip {
    if (!this.open) return this.beginAlways();
    const probe = this.#probePending;
    this.#probePending = false;
    return this.#roundTrip(!probe, probe);
  }

  beginAlways(): RoundTrip {
    return this.#roundTrip(false, false);
  }

  #roundTrip(refused: boolean, probe: boolean): RoundTrip {
    const startedAt = this.#clock();
    if (probe) this.#probesInFlight++;
    const end = (): void => {
      if (probe) this.#probesInFlight--;
    };
    return {
      refused,
      limitMs: probe && this.#probesInFlight > 1 ? probeTimeoutMs : 0,
      responded: () => {
        end();
        this.#onResponse();
      },
      failed: () => {
        end();
        if (probe) this.#probeFailed(startedAt);
        this.#onFailure(startedAt);
      },
      canceled: end,
    };
  }

  #schedule(now: number, interval: number): void {
    this.#interval = interval;
    this.#nextProbeAt = now + (interval * (1 + Math.random())) / 2;
  }

  /**
   * Postpones the next probe if it became due while the failed probe was in flight. Otherwise a caller that sends one
   * claim at a time would have every claim used as a probe, and would wait for a timeout each time.
   */
  #probeFailed(startedAt: number): void {
    const now = this.#clock();
    if (this.open && startedAt >= this.#probeAdmittedAt && now >= this.#nextProbeAt) this.#schedule(now, this.#interval);
  }

  /** One response closes the breaker. Closing too early only costs timeouts, but staying open causes unprotected runs. */
  #onResponse(): void {
    this.#respondedAt = this.#clock();
    if (this.open) {
      this.open = false;
      this.#closedAt = this.#respondedAt;
      this.#failed = this.#responded = 0;
      return;
    }
    if (this.#failed > 0) this.#responded++;
    if (this.#responded * responseOneIn > this.#failed + this.#responded) this.#failed = this.#responded = 0;
  }

  #onFailure(startedAt: number): void {
    // Ignore a request that started before the breaker last closed. Its failure belongs to the outage that has ended.
    if (this.open || startedAt < this.#closedAt) return;
    const now = this.#clock();
    if (this.#failed === 0 || startedAt - this.#failedAt > streakGapMaxMs) {
      this.#failed = this.#responded = 0;
      this.#streakStart = Math.max(startedAt, this.#respondedAt);
      this.#firstFailedAt = now;
    }
    this.#failed++;
    this.#failedAt = now;
    // Requests that started before the first failure may all have used one dead connection, or one frozen server of
    // several. Their retries get time to succeed.
    const since = startedAt < this.#firstFailedAt ? this.#firstFailedAt : this.#streakStart;
    if (this.#failed < failuresMin || now - since < streakMinMs) return;
    this.open = true;
    this.#probePending = false;
    this.#schedule(now, probeIntervalMinMs);
  }
}
