/**
 * Runs a batch handler for events that each have their own call of `do`. An event's handler takes a seat, and returns or
 * throws the seat's outcome. The rules of a single event then apply to it unchanged.
 */

import { BatchError, type ItemReporter } from "../api/batch.js";
import type { Completion } from "../api/event.js";
import { RetryableError, findMark, retryable } from "../do/handler-error.js";
import { checkOnRead, onAbort, stopChecking } from "../runtime/abort.js";
import { type FailureReport, type Report, collectReports, isFinal, isOutage, unreported } from "./reports.js";

export interface SeatRequest<T> {
  /** The item's fields, apart from `complete` and `fail`. */
  readonly value: T;
  /** The signal of the event's own handler. */
  readonly signal: AbortSignal;
  /** Called just before each run that includes the seat. It must not throw. */
  readonly started?: (() => void) | undefined;
}

export type SeatHandler<T> = (items: (T & ItemReporter)[], signal: AbortSignal) => unknown;

/** One event's place in a batch. Its outcome never settles during a run that includes it. */
export class Seat<T> {
  readonly outcome: Promise<Completion>;
  #state: "waiting" | "running" | "ended" = "waiting";
  #settle: (report: Report) => void = () => undefined;
  #onAbortInRun: () => void = () => undefined;
  readonly #unsubscribe: () => void;

  constructor(readonly request: SeatRequest<T>) {
    this.outcome = new Promise((resolve, reject) => {
      // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- a handler may fail with any value
      this.#settle = (report) => (report.kind === "completed" ? resolve(report.completion) : reject(report.error));
    });
    this.#unsubscribe = onAbort(request.signal, () => (this.#state === "running" ? this.#onAbortInRun() : this.end(notRun())));
    this.wait();
  }

  /** Waits for a run, or withdraws if the signal has aborted. Returns whether the seat is waiting. */
  wait(): boolean {
    if (this.request.signal.aborted) this.end(notRun());
    if (this.#state === "ended") return false;
    this.#state = "waiting";
    return true;
  }

  start(onAbortInRun: () => void): void {
    this.#state = "running";
    this.#onAbortInRun = onAbortInRun;
    this.request.started?.();
  }

  end(report: Report): void {
    this.#state = "ended";
    this.#unsubscribe();
    this.#settle(report);
  }
}

function notRun(): FailureReport {
  return { kind: "failed", error: retryable(new BatchError("NOT_RUN")) };
}

/** Whether a seat has withdrawn without an effect or an error of its own. It also works for the error that `do` rethrows. */
export function isNotRun(error: unknown): boolean {
  return error instanceof RetryableError && error.cause instanceof BatchError && error.cause.code === "NOT_RUN";
}

/** Runs the handler until every seat has its outcome. A run that fails without an effect is split in halves. */
export async function runSeats<T extends object>(seats: readonly Seat<T>[], handler: SeatHandler<T>): Promise<void> {
  const waiting = seats.filter((seat) => seat.wait());
  if (waiting.length === 0) return;
  const again = await runOnce(waiting, handler);
  const half = Math.ceil(again.length / 2);
  await runSeats(again.slice(0, half), handler);
  await runSeats(again.slice(half), handler);
}

/** Returns the seats that need another run. */
async function runOnce<T extends object>(seats: readonly Seat<T>[], handler: SeatHandler<T>): Promise<Seat<T>[]> {
  const signal = startAll(seats);
  const { reports, thrown } = await collectReports(seats.map((seat) => seat.request.value), (items) => handler(items, signal));
  const shared = thrown && seats.length > 1 ? sharedOutcome(thrown, signal.aborted) : thrown;
  stopChecking(signal);
  return seats.filter((seat, i) => {
    const outcome = reports[i] ?? shared ?? unreported();
    if (outcome === "split") return seat.wait();
    seat.end(outcome);
    return false;
  });
}

/** Decides what the failure of a run with several seats means for those without a report. */
function sharedOutcome(thrown: FailureReport, canceled: boolean): FailureReport | "split" {
  if (findMark(thrown.error) === undefined) return thrown; // any of them may have had its effect
  if (!canceled && !isOutage(thrown.error)) return "split";
  return isFinal(thrown.error) ? notRun() : thrown;
}

/** Returns the run's signal, which aborts once the signals of all seats have. */
function startAll<T>(seats: readonly Seat<T>[]): AbortSignal {
  const controller = new AbortController();
  let live = 0; // the seats before this one have aborted
  const check = (): void => {
    while (seats[live]?.request.signal.aborted === true) live++;
    if (live >= seats.length) controller.abort(seats[0]?.request.signal.reason);
  };
  checkOnRead(controller.signal, check);
  for (const seat of seats) seat.start(check);
  return controller.signal;
}
