/** Gathers the seats of concurrent calls into runs of a batch handler. */

import type { Completion } from "../api/event.js";
import { after } from "../runtime/clock.js";
import { Seat, type SeatHandler, type SeatRequest, runSeats } from "./seats.js";

/** How long the first seat waits for the other calls. One slow claim or recovery lookup must not hold up the rest. */
const gatherMaxMs = 5000;

export type TakeSeat<T> = (request: SeatRequest<T>) => Promise<Completion>;

export class Barrier<T extends object> {
  #joined = 0;
  /** The calls that have neither taken a seat nor ended. */
  readonly #expected = new Set<number>();
  #seated: { readonly position: number; readonly seat: Seat<T> }[] = [];
  #overdue = false;
  #stopTimer: (() => void) | undefined;
  #wake: (() => void) | undefined;

  /** Starts a call, which may take a seat. Items have the order in which their calls joined. */
  async join<R>(call: (take: TakeSeat<T>) => Promise<R>): Promise<R> {
    const position = this.#joined++;
    this.#expected.add(position);
    try {
      return await call((request) => this.#take(position, request));
    } finally {
      this.#arrive(position);
    }
  }

  /**
   * Runs the handler, one run at a time, until each call has had its seat's outcome or has ended without a seat. Call it
   * once, after the calls have joined. It never rejects.
   */
  async run(handler: SeatHandler<T>): Promise<void> {
    do {
      if (this.#expected.size > 0 && !this.#overdue) await new Promise<void>((resolve) => (this.#wake = resolve));
      await runSeats(this.#takeSeated(), handler);
    } while (this.#expected.size > 0 || this.#seated.length > 0);
  }

  #take(position: number, request: SeatRequest<T>): Promise<Completion> {
    const seat = new Seat(request);
    this.#seated.push({ position, seat });
    this.#stopTimer ??= after(gatherMaxMs, () => {
      this.#overdue = true;
      this.#wake?.();
    });
    this.#arrive(position);
    return seat.outcome;
  }

  #arrive(position: number): void {
    this.#expected.delete(position);
    if (this.#expected.size === 0) this.#wake?.();
  }

  #takeSeated(): Seat<T>[] {
    this.#stopTimer?.();
    this.#stopTimer = undefined;
    this.#overdue = false;
    const seated = this.#seated;
    this.#seated = [];
    return seated.sort((a, b) => a.position - b.position).map(({ seat }) => seat);
  }
}
