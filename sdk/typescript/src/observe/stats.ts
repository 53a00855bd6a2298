/** Counts the results of observe mode, and logs each kind of problem at a bounded rate. */

import type { Logger } from "../api/options.js";

/** What an observing client has seen. The handler ran in every case. */
export interface ObserveStats {
  /** New events, whose completions are stored. */
  readonly recorded: number;
  /** This and the next three count the runs that the decision of the same name would have prevented. */
  readonly duplicates: number;
  readonly mismatches: number;
  readonly tooOld: number;
  readonly inDoubt: number;
  /** Runs with a missing or invalid event ID, digest, time or result. */
  readonly unusable: number;
  /** Reports that the client gave up. Their events can run again after the switch. */
  readonly dropped: number;
  /** Reports that the server has not accepted yet. */
  readonly waiting: number;
}

const messages = {
  duplicates: "an event would have been a DUPLICATE; its handler ran",
  mismatches: "an event would have been a MISMATCH; its handler ran",
  tooOld: "an event would have been TOO_OLD; its handler ran",
  inDoubt: "an event would have been IN_DOUBT; its handler ran",
  unusable: "an event has an unusable ID, digest, time or result; its handler ran",
  unsent: "a report failed and will be resent",
  unjournaled: "a report could not be journaled",
  dropped: "a report was dropped, so its event is not recorded",
};

export type Problem = keyof typeof messages;

const logIntervalMs = 60_000;

export class Tally {
  recorded = 0;
  readonly #counts = new Map<Problem, number>();
  readonly #loggedAtMs = new Map<Problem, number>();

  constructor(private readonly logger: Pick<Logger, "warn">) {}

  note(problem: Problem, consumer: string, error?: unknown): void {
    const total = this.#add(problem, 1);
    if (performance.now() - (this.#loggedAtMs.get(problem) ?? -Infinity) < logIntervalMs) return;
    this.#loggedAtMs.set(problem, performance.now());
    this.logger.warn(`warifu: observe mode: ${messages[problem]}`, { consumer, total, ...(error !== undefined && { error }) });
  }

  closed(dropped: number): void {
    if (dropped === 0) return;
    this.#add("dropped", dropped);
    this.logger.warn("warifu: observe mode: reports were dropped at close, so their events are not recorded", { count: dropped });
  }

  stats(waiting: number): ObserveStats {
    const count = (problem: Problem): number => this.#counts.get(problem) ?? 0;
    return {
      recorded: this.recorded,
      duplicates: count("duplicates"),
      mismatches: count("mismatches"),
      tooOld: count("tooOld"),
      inDoubt: count("inDoubt"),
      unusable: count("unusable"),
      dropped: count("dropped"),
      waiting,
    };
  }

  #add(problem: Problem, n: number): number {
    const total = (this.#counts.get(problem) ?? 0) + n;
    this.#counts.set(problem, total);
    return total;
  }
}
