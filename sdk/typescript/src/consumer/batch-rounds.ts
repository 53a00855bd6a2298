/**
 * Runs a batch that has its slot. Each member calls the consumer's handler as usual, and the calls that reach a batch handler
 * meet here. There is one round, unless a wrapping handler is slow or makes several calls.
 */

import { after } from "../runtime/clock.js";
import type { Attempt, BatchRunner, HandlerCall } from "./handler-call.js";
import type { Settings } from "./options.js";

export interface Task {
  readonly call: HandlerCall;
  readonly arrival: number;
  readonly settle: (attempt: Promise<Attempt>) => void;
}

/** Returns up to `room` tasks to run behind a member's own. */
type TakeAlong = (room: number) => Task[];

interface MemberTask extends Task {
  readonly runner: BatchRunner;
  readonly takeAlong: TakeAlong;
}

export class BatchRounds {
  /** The members that have abandoned a run which has not ended. */
  abandoned = 0;
  readonly #tasks: MemberTask[] = [];
  #overdue = false;
  #stopTimer: (() => void) | undefined;
  #wake: (() => void) | undefined;

  constructor(
    /** Those that have not left. */
    private members: number,
    private readonly settings: Pick<Settings, "batchSize" | "batchWaitMs">,
  ) {}

  submit(runner: BatchRunner, call: HandlerCall, arrival: number, takeAlong: TakeAlong): Promise<Attempt> {
    return new Promise((settle) => {
      this.#tasks.push({ runner, call, arrival, takeAlong, settle });
      // A wrapper that limits its concurrency lets the other members call only after these have ended.
      this.#stopTimer ??= after(this.settings.batchWaitMs, () => {
        this.#overdue = true;
        this.#wake?.();
      });
      if (this.#complete()) this.#wake?.();
    });
  }

  leave(): void {
    this.members--;
    if (this.#complete()) this.#wake?.();
  }

  /** Runs one round at a time until all members have left. It never rejects. */
  async run(): Promise<void> {
    while (this.members > 0 || this.#tasks.length > 0) {
      if (!this.#complete()) await new Promise<void>((resolve) => (this.#wake = resolve));
      const tasks = this.#take();
      for (const runner of new Set(tasks.map((task) => task.runner))) { // a wrapping handler may choose among several
        await this.#runTasks(runner, tasks.filter((task) => task.runner === runner));
      }
    }
  }

  #complete(): boolean {
    return this.#overdue || this.#tasks.length >= this.members;
  }

  #take(): MemberTask[] {
    this.#stopTimer?.();
    this.#stopTimer = undefined;
    this.#overdue = false;
    return this.#tasks.splice(0);
  }

  async #runTasks(runner: BatchRunner, own: readonly MemberTask[]): Promise<void> {
    const tasks: Task[] = [...own];
    for (const { takeAlong } of own) tasks.push(...takeAlong(this.settings.batchSize - tasks.length));
    tasks.sort((a, b) => a.arrival - b.arrival);
    const attempts = runner.run(tasks.map(({ call }) => call));
    attempts.forEach((attempt, i) => tasks[i]?.settle(attempt));
    await Promise.allSettled(attempts);
  }
}
