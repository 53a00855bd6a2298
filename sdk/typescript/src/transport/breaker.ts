/**
 * Keeps callers from waiting for somebody who answers nobody. Without it each claim of
 * an outage waits out its timeout before it learns what the failure policy of its
 * consumer says; with it the first few do.
 *
 * It watches trips to the other side, not claims: a batch is one trip, whatever its
 * size, and a caller who leaves early says nothing about the other side. When for a
 * second next to no trip was answered and at least two were not, it opens: claims are
 * then refused at once, nothing of them having been sent. Now and then one claim is let
 * in as a probe, and the first trip that is answered closes it.
 *
 * There are two gates. `admit` is in front of any queue, so that nobody waits behind a
 * probe that hangs; `begin` is behind it, right before the trip, for what was queued
 * before the breaker opened. Whatever must ask in any case, such as a completion, begins
 * its trip with `always`, and closes the breaker too.
 */

import { leaseClock } from "../runtime/clock.js";

/** How many trips in a row must be left unanswered. Two do, because `silenceMinMs` asks for more than a number. */
const failuresMin = 2;
/**
 * For how long next to nothing must have been answered. A failover that drops all
 * connections at once, and takes new ones soon, opens nothing.
 */
const streakMinMs = 1000;
/** The part of a run's trips (one in so many) that may be answered without ending the run. */
const responseOneIn = 10;
/** Ends a run when nobody asked for so long: two failures hours apart are no outage. */
const streakGapMaxMs = 10_000;
/**
 * Bound the time from one probe to the next, which doubles from the one to the other;
 * half of it is jitter. Who is back is met within `probeLastMs`.
 */
const probeIntervalMinMs = 250;
const probeIntervalMaxMs = 1500;
/**
 * How long a probe may take while another one is under way. That one may take as long
 * as any trip, so that who is slow is found to answer; these must be over when the next
 * is due, so that probes whose packets are lost do not keep later ones from being sent.
 */
const probeTimeoutMs = 500;

/** closed: claims ask. half_open: they do not, and a probe is under way. open: they do not, and none is. */
export type BreakerState = "closed" | "half_open" | "open";

/** What `admit` says of a call. */
export type Admission =
  /** Do not ask; asking again may help after so long, more than 0. */
  | { readonly refused: true; readonly afterMs: number }
  /** Ask. With `probe` the call shows whether the other side is back, and should do nothing but ask it. */
  | { readonly refused: false; readonly probe: boolean };

/** One request to the other side. Who began it, and was not refused, calls exactly one of the ends when it is over. */
export interface RoundTrip {
  /** It must not be made; then it needs no end. */
  readonly refused: boolean;
  /**
   * For how long it may take before it has to be given up as silent; 0 where the breaker
   * does not mind. It is for a probe while another one hangs.
   */
  readonly limitMs: number;
  /**
   * The other side said something by itself, also a refusal, or that it is overloaded: it
   * is no use not to ask it.
   */
  responded(): void;
  /** Nothing was heard: no connection, a reply that was lost, or a timeout. */
  failed(): void;
  /** Nobody waited long enough to know, such as when the caller's signal was aborted. */
  canceled(): void;
}

/** Decides whether claims ask the other side. It starts no timers. */
export class Breaker {
  /** How often it has opened so far. */
  opened = 0;
  /** How many claims were not asked so far. */
  refused = 0;

  #open = false;
  /** When the other side answered last. */
  #respondedAt = 0;
  /** When the last outage ended. */
  #closedAt = -Infinity;

  // The run of trips without an answer, while closed.
  #failed = 0;
  #responded = 0;
  /** The first of them began, but not before `heard`. */
  #streakStart = 0;
  /** The last of them ended. */
  #failedAt = 0;

  // Probes, while open.
  /** Between the last one and the next. */
  #interval = 0;
  /** When the last one was admitted. */
  #probeAdmittedAt = 0;
  /** When the next one is due. */
  #nextProbeAt = 0;
  /** One was let in, while open, and its trip has not begun. */
  #probePending = false;
  /** Their trips that are under way. */
  #probesInFlight = 0;

  readonly #clock: () => number;
  readonly #random: () => number;

  /** `random` draws from [0, 1) for the jitter of probes. */
  constructor(
    clock: () => number = leaseClock,
    random: () => number = Math.random,
  ) {
    this.#clock = clock;
    this.#random = random;
  }

  /** Claims are refused, but for probes. */
  get isOpen(): boolean {
    return this.#open;
  }

  get state(): BreakerState {
    if (!this.#open) return "closed";
    return this.#probePending || this.#probesInFlight > 0 ? "half_open" : "open";
  }

  /**
   * Decides whether a call with claims may ask. Who was admitted still has to `begin`. One
   * that is refused is told when the next probe is due, and up to half an interval more.
   */
  admit(claims = 1): Admission {
    if (!this.#open) return { refused: false, probe: false };
    const now = this.#clock();
    if (now < this.#nextProbeAt) {
      this.refused += claims;
      return { refused: true, afterMs: this.#nextProbeAt - now + (this.#random() * this.#interval) / 2 };
    }
    this.#probePending = true;
    this.#probeAdmittedAt = now;
    this.#schedule(now, Math.min(2 * this.#interval, probeIntervalMaxMs));
    return { refused: false, probe: true };
  }

  /**
   * Decides about a trip of claims, and begins it where it is not refused. While the
   * breaker is open there is one trip for each probe that was admitted: what was queued
   * before it opened must not wait either.
   */
  begin(claims: number): RoundTrip {
    if (!this.#open) return this.beginAlways();
    if (!this.#probePending) {
      this.refused += claims;
      return this.#roundTrip({ refused: true });
    }
    this.#probePending = false;
    this.#probesInFlight++;
    return this.#roundTrip({ probe: true, limitMs: this.#probesInFlight > 1 ? probeTimeoutMs : 0 });
  }

  /** Begins a trip that is made whatever the state. */
  beginAlways(): RoundTrip {
    return this.#roundTrip({});
  }

  #roundTrip({ refused = false, probe = false, limitMs = 0 }): RoundTrip {
    const startedAt = this.#clock();
    const end = (): void => {
      if (probe) this.#probesInFlight--;
    };
    return {
      refused,
      limitMs,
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
    this.#nextProbeAt = now + (interval * (1 + this.#random())) / 2;
  }

  /**
   * Restarts the interval if the latest probe outlasted it. Otherwise every claim of a
   * sequential caller would be a probe and wait for its timeout.
   */
  #probeFailed(startedAt: number): void {
    const now = this.#clock();
    if (this.#open && startedAt >= this.#probeAdmittedAt && now >= this.#nextProbeAt) this.#schedule(now, this.#interval);
  }

  /**
   * One answer is enough to close: whoever is let in wrongly loses a wait, as before it
   * opened, and whoever is kept out wrongly runs unprotected.
   */
  #onResponse(): void {
    this.#respondedAt = this.#clock();
    if (this.#open) {
      this.#open = false;
      this.#closedAt = this.#respondedAt;
      this.#failed = this.#responded = 0;
      return;
    }
    if (this.#failed > 0) this.#responded++;
    if (this.#responded * responseOneIn > this.#failed + this.#responded) this.#failed = this.#responded = 0;
  }

  #onFailure(startedAt: number): void {
    // A call from the last outage can time out long after recovery.
    if (this.#open || startedAt < this.#closedAt) return;
    const now = this.#clock();
    if (this.#failed === 0 || startedAt - this.#failedAt > streakGapMaxMs) {
      this.#failed = this.#responded = 0;
      this.#streakStart = Math.max(startedAt, this.#respondedAt);
    }
    this.#failed++;
    this.#failedAt = now;
    if (this.#failed < failuresMin || now - this.#streakStart < streakMinMs) return;
    this.#open = true;
    this.#probePending = false;
    this.opened++;
    this.#schedule(now, probeIntervalMinMs);
  }
}
