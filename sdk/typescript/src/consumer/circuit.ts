/**
 * A circuit breaker for the consumer's handler. When several events fail in a row, a dependency is probably down, so
 * the circuit opens: the consumer loop pauses, and tries single messages ("probes") at intervals until one succeeds.
 */

import { isUnavailable } from "./handler.js";
import type { Settings } from "./options.js";
import { HandlerTimeoutError } from "./supervisor.js";
import { Semaphore } from "./wait.js";

/** How many events must fail, with no success between them, to pause the loop. */
const outageEvents = 3;
/**
 * By default, a pause lasts at most `pausePerEvent * retryDelayMs` times the number of failed events. The limit grows
 * with that number because many failures probably mean an outage, but a few may just be poison messages.
 */
const pausePerEvent = 60;
/**
 * The probe interval, as a multiple of `retryDelayMs`, after a handler reports an outage or fails with an unknown
 * outcome.
 */
const slowProbe = 5;

/** The state of an open circuit. */
export interface Pause {
  readonly resumed: AbortController;
  readonly openedAt: number;
  /** The interval between probes. */
  intervalMs: number;
  cause: unknown;
}

/** One message's failure history. A streak is a numbered period in which no message succeeds. */
export interface History {
  /** When its first failed attempt started, by `Circuit.now`. Before any failure, when it became ready to run. */
  start: number;
  firstStreak?: number;
  /** The last failure streak that counted this message. */
  streak: number;
  /** True if a later message succeeded while this one kept failing. Its failures then do not indicate an outage. */
  atFault: boolean;
  /** True if it was at fault in an earlier delivery. */
  wasAtFault?: boolean;
  /** True if its latest failure happened during a pause. */
  inPause?: boolean;
}

/**
 * Decides when to pause and resume. An outage and a series of poison messages look the same until an event succeeds, so
 * the probes include new messages as well as those that have failed.
 */
export class Circuit {
  /** Failed messages hold this lock in turn for one probe interval, which spaces out their retries. */
  readonly turn = new Semaphore(1);
  pause: Pause | undefined;
  /** When the newest successful attempt started, by `Date.now`. */
  workedAt = 0;
  #clock = 0;
  /** When the newest successful attempt started, by `now`. */
  #healthyAt = 0;
  /** The number of the current failure streak. Each success starts a new one. */
  #streak = 1;
  /** The number of events that failed in this streak. `#first` has the first few IDs, so that duplicates count once. */
  #events = 0;
  #first: string[] = [];

  constructor(private readonly settings: Settings) {}

  /** A logical clock that orders the starts of attempts. */
  now(): number {
    return ++this.#clock;
  }

  succeeded(start: number): void {
    this.pause?.resumed.abort();
    this.pause = undefined;
    this.#healthyAt = Math.max(this.#healthyAt, start);
    this.#streak++;
    this.#events = 0;
    this.#first = [];
  }

  /** Records a handler failure. Returns whether it counts towards `maxAttempts`. */
  failed(history: History, id: string, cause: unknown, outcomeUnknown: boolean): boolean {
    const { maxPauseMs, retryDelayMs } = this.settings;
    const unavailable = isUnavailable(cause);
    history.inPause = false;
    if (maxPauseMs === 0 && !unavailable) return true;
    history.firstStreak ??= this.#streak;
    // Whether this message has failed both before and after another message succeeded. A handler timeout is treated the
    // same way, because the handler was failing for as long as it hung.
    const outlasted = history.firstStreak !== this.#streak || cause instanceof HandlerTimeoutError;
    history.atFault = history.wasAtFault === true || (history.start <= this.#healthyAt && outlasted);
    if (!history.atFault && history.streak !== this.#streak && !this.#first.includes(id)) {
      history.streak = this.#streak;
      if (++this.#events <= outageEvents) this.#first.push(id);
    }
    if (this.#events < outageEvents) return !unavailable;
    const now = performance.now();
    const probe = { cause, intervalMs: retryDelayMs * (unavailable || outcomeUnknown ? slowProbe : 1) };
    this.pause = Object.assign(this.pause ?? { resumed: new AbortController(), openedAt: now }, probe);
    history.inPause = unavailable || now - this.pause.openedAt < (maxPauseMs ?? this.#events * pausePerEvent * retryDelayMs);
    if (history.inPause) return false;
    this.succeeded(this.now()); // the pause has reached its time limit, so resume as if a probe had succeeded
    return true;
  }
}
