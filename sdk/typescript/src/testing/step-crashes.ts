/** Cuts handlers off after a step, as if their workers had died. */

import type { StepReport } from "../api/step-report.js";
import type { Fault } from "./network-link.js";

export class StepCrashes {
  readonly #planned = new Set<{ readonly name: string; hits: number }>();
  readonly #dead = new Set<string>();

  plan(name: string): Fault {
    const crash = { name, hits: 0, end: (): void => void this.#planned.delete(crash) };
    this.#planned.add(crash);
    return crash;
  }

  /** Follows a save that the store has applied, and reports whether its attempt dies. */
  hit(attemptId: string, reports: readonly StepReport[]): boolean {
    for (const crash of this.#planned) {
      if (!reports.some(({ name, status }) => name === crash.name && status === "FINISHED")) continue;
      this.#planned.delete(crash);
      this.#dead.add(attemptId);
      crash.hits++;
      return true;
    }
    return false;
  }

  /** Replaces the ID of a dead attempt with one that owns no record. */
  mask(attemptId: string): string {
    return this.#dead.has(attemptId) ? "" : attemptId;
  }

  heal(): void {
    this.#planned.clear();
  }
}
