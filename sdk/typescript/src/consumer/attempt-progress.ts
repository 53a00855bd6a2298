/** What one attempt exchanges with the record of its event: the gate, what the claim has found, and the report of a failure. */

import type { ProtectedGrant } from "../api/event.js";
import type { FailedRun, Gate, Progress, Save } from "../api/progress.js";
import type { ClaimEffect } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { type FailureReport, withSchedule } from "./failure-report.js";
import type { Job } from "./job.js";
import type { ProgressKeeper } from "./supervisor.js";

/** A wrapping handler can call `handle` several times at once, and even after it has returned. */
export class AttemptProgress implements ProgressKeeper {
  /** Later calls leave the job as it is. */
  ended = false;
  /** The record's progress, if a claim was deferred. */
  deferred: Progress | undefined;
  /** The same, if a run has failed under a gated grant. */
  failed: Progress | undefined;

  constructor(
    private readonly job: Job,
    private readonly effect: ClaimEffect,
  ) {}

  get gate(): Gate | undefined {
    return this.ended ? undefined : this.effect;
  }

  get counted(): boolean {
    return this.effect.counted;
  }

  get counting(): Set<string> {
    return this.job.loop.counting;
  }

  noteDeferral(found: Progress): void {
    if (!this.ended) this.deferred = found;
  }

  async noteFailure(
    save: Save, grant: ProtectedGrant, found: Progress, noEffect: boolean, steps?: FailedRun["steps"],
  ): Promise<void> {
    if (!this.ended) this.failed = { ...found, attempt: grant.attempt };
    // The report keeps the record's schedule, unless the effect "save" replaces it.
    const failure = { due: 0, giveUp: false, note: found.note, release: noEffect, steps };
    const other = this.#swapReport({ save, grant, failure });
    // A wrapping handler has made several claims, or a late one.
    if (other) await send(this.job, other, save).catch(() => undefined);
  }

  resendReport(save: Save): Promise<void> | undefined {
    const report = this.#swapReport(undefined);
    return report && send(this.job, report, save).catch((error: unknown) => {
      if (!this.ended) this.job.unreported ??= report; // a concurrent call may have left a later one
      throw error;
    });
  }

  /** Gives the job a report, and returns the one that the caller must send itself. */
  #swapReport(next: FailureReport | undefined): FailureReport | undefined {
    if (this.ended) return next;
    const previous = this.job.unreported;
    this.job.unreported = next;
    return previous;
  }
}

async function send({ loop }: Job, { save, grant, failure }: FailureReport, fallback?: Save): Promise<void> {
  await (save ?? fallback)?.(grant, failure, loop.completionDeadline.signal);
}

/** Performs the effect "save". */
export function saveFailure(job: Job, giveUp: boolean): Promise<Input> {
  job.unreported &&= withSchedule(job.unreported, job.state.schedule, giveUp);
  return sendReport(job);
}

/** Sends the report of the latest attempt, if the job still has it. */
export async function sendReport(job: Job): Promise<Input> {
  try {
    if (job.unreported) await send(job, job.unreported);
  } catch {
    return { kind: "errored" }; // the job keeps the report
  }
  job.unreported = undefined;
  return { kind: "confirmed" };
}
