/** Tracks the steps of one run of a handler. */

import { WarifuError } from "../api/error.js";
import type { Digest, Grant, ProtectedGrant } from "../api/event.js";
import { type StepReport, fitAfter, isStepName, stepNameLimit, stepReport, stepsMax } from "../api/step-report.js";
import { findMark } from "../do/handler-error.js";
import { isConclusive } from "../failure-policy/pending-completions.js";
import { type Scope, waitAtMost } from "../runtime/call-scope.js";
import { type Failure, invalid, notAppliedError } from "../transport/errors.js";
import type { FoundSteps } from "../transport/step-messages.js";
import { type StepContext, type StepReports, type Steps, attachSteps } from "./attach.js";
import { stepKey } from "./key.js";
import type { PendingSteps } from "./pending.js";
import { StepRefusal } from "./refusal.js";
import { StepSaver } from "./saver.js";

/** Limits how long a failed handler's running steps delay its `do`. */
const drainMaxMs = 30_000;

/** What the steps of a run need from their claim and client. Observe mode has none of it, and saves nothing. */
export interface StepSetting {
  readonly pending: PendingSteps;
  readonly digests: readonly Digest[];
  readonly found: FoundSteps | undefined;
  /** Traces the saves. It never ends. */
  readonly scope: Scope;
}

/**
 * - KNOWN: it has not run, was replayed, or had no effect.
 * - UNKNOWN: it is running, or the next worker cannot tell its outcome.
 * - OPEN: the same for a held step whose start is saved, and whose function has not ended with a known outcome.
 * - FINISHED: it has had its effect in this run, and its result is saved, remembered or being resent.
 */
type Standing = "KNOWN" | "UNKNOWN" | "OPEN" | "FINISHED";

type Work = (context: StepContext) => Promise<StepReport>;

export class StepRun implements Steps {
  deadline: Steps["deadline"];
  isRejection: Steps["isRejection"];
  /** Most handlers have no steps, so only the first one creates these. */
  #used: Map<string, Standing> | undefined;
  #running: Set<Promise<unknown>> | undefined;
  #saver: StepSaver | undefined;
  /** As of the grant. It is dropped at the end, because the grant may be kept for long. */
  #recorded: readonly StepReport[] | undefined;
  readonly #keyConsumer: string;
  /** The number of names that the record does not have. */
  #added = 0;
  #ended = false;
  readonly #doSignal: AbortSignal;
  readonly #setting: Omit<StepSetting, "found"> | undefined;

  constructor(
    private readonly grant: Grant,
    public signal: AbortSignal,
    setting?: StepSetting,
    private readonly lease?: { loseTo(cause: unknown): void },
  ) {
    this.#doSignal = signal;
    this.#setting = setting && { pending: setting.pending, digests: setting.digests, scope: setting.scope };
    this.#recorded = setting?.found?.steps;
    this.#keyConsumer = setting?.found?.recordConsumer || grant.consumer;
    setting?.pending.unsaved.noteGrant(grant, setting.digests);
    attachSteps(grant, this);
  }

  get unknown(): boolean {
    return (this.first("UNKNOWN") ?? this.first("OPEN")) !== undefined;
  }

  get running(): boolean {
    return Boolean(this.#running?.size);
  }

  get reports(): StepReports | undefined {
    return this.#saver;
  }

  /** Returns the name of a step with this standing. */
  first(standing: Standing): string | undefined {
    for (const [name, each] of this.#used ?? []) if (each === standing) return name;
    return undefined;
  }

  /** Follows the handler. No further step starts, but a running one still saves its result. */
  end(completed: boolean): void {
    this.#ended = true;
    this.#recorded = undefined;
    if (completed) this.#setting?.pending.unsaved.remove(this.grant);
  }

  /** Waits for the running steps. `Promise.all` fails at the first error, while their outcomes are not yet known. */
  async drain(): Promise<void> {
    if (this.#running === undefined || this.signal.aborted) return;
    await waitAtMost(Promise.allSettled(this.#running), drainMaxMs, this.#doSignal);
  }

  async run(name: string, held: boolean, work: Work): Promise<StepReport> {
    const recorded = this.#admit(name);
    if (recorded?.status === "FINISHED") return recorded;
    const running = this.#perform(name, held, work, recorded);
    (this.#running ??= new Set()).add(running);
    try {
      return await running;
    } finally {
      this.#running.delete(running);
    }
  }

  /** Checks that the step may run, and returns what the record has of it. */
  #admit(name: string): StepReport | undefined {
    const refusal = (limit: string): Error => new StepRefusal(invalid("step", "name", limit).error());
    if (!isStepName(name)) throw refusal(stepNameLimit);
    const interruption = this.#interruption();
    if (interruption) throw interruption;
    if (this.#used?.has(name)) throw refusal(`unique within an attempt, but ${JSON.stringify(name)} is used twice`);
    const recorded = this.#recorded?.find((step) => step.name === name);
    if (recorded === undefined) {
      if ((this.#recorded?.length ?? 0) + this.#added >= stepsMax) throw refusal(`that of an earlier step, because an event can have at most ${stepsMax}`);
      this.#added++;
    }
    this.#note(name, "KNOWN");
    return recorded;
  }

  #interruption(): Error | undefined {
    if (this.#doSignal.aborted) return new StepRefusal(this.#doSignal.reason);
    if (this.signal.aborted) return new StepRefusal(this.signal.reason);
    return this.#ended ? new StepRefusal(notAppliedError("step", "CANCELED", "the handler has ended").error()) : undefined;
  }

  async #perform(name: string, held: boolean, work: Work, recorded: StepReport | undefined): Promise<StepReport> {
    const setting = this.#setting;
    if (setting === undefined) return work(this.#contextOf(name));
    const unsaved = setting.pending.unsaved.find(this.grant, setting.digests, name);
    if (unsaved !== undefined) return this.#finish(setting, unsaved);
    if (recorded?.status === "STARTED") { // only a caller that reuses its attempt ID gets such a grant
      this.#note(name, "OPEN");
      throw openStepError(name);
    }
    const start = stepReport(name, "STARTED", (recorded?.number ?? 0) + 1);
    const saver = held ? await this.#start(setting, start) : undefined;
    this.#note(name, held ? "OPEN" : "UNKNOWN");
    let report: StepReport;
    try {
      report = await work(this.#contextOf(name));
    } catch (error) {
      const mark = findMark(error);
      if ((mark === undefined || mark instanceof StepRefusal) && this.isRejection?.(error) !== true) throw error;
      await saver?.withdraw(start);
      this.#note(name, "KNOWN");
      throw error;
    }
    return this.#finish(setting, report);
  }

  /** Saves the start of a held step. If it throws, the step must not run. */
  async #start(setting: Omit<StepSetting, "found">, start: StepReport): Promise<StepSaver> {
    const { grant } = this;
    if (grant.unprotected) {
      const detail = `step ${JSON.stringify(start.name)} is held, so it does not run unprotected`;
      throw new StepRefusal(notAppliedError("step", "UNAVAILABLE", detail).error());
    }
    const saver = this.#saverOf(setting, grant);
    const failure = await setting.pending.save({ ...setting.scope, signal: this.signal }, grant, [start]);
    const refusal = failure ? new StepRefusal(this.#errorOf(failure)) : this.#interruption();
    if (refusal === undefined) return saver;
    // A resend can be stale after the first try has applied.
    if (failure?.notApplied !== true || failure.kind === "STALE") await saver.withdraw(start);
    throw refusal;
  }

  /** Saves a step's result. The client remembers one that the record lacks, for its next run of the event. */
  async #finish(setting: Omit<StepSetting, "found">, report: StepReport): Promise<StepReport> {
    const { grant } = this;
    const remember = (): void => setting.pending.unsaved.put(grant, setting.digests, fitAfter([], report));
    this.#note(report.name, "UNKNOWN");
    let failure: Failure | undefined;
    if (grant.unprotected) remember();
    else failure = await this.#saverOf(setting, grant).finish(report, this.signal, remember);
    if (failure !== undefined && isConclusive(failure)) throw this.#errorOf(failure);
    this.#note(report.name, "FINISHED");
    if (failure === undefined) return report;
    // The server may yet accept the result, and a release is sent only after it.
    const detail = `the result of step ${JSON.stringify(report.name)} is not saved yet`;
    throw new StepRefusal(new WarifuError({ op: "step", kind: "UNAVAILABLE", detail, notApplied: false, cause: failure.error() }));
  }

  /** Also stops the handler if the event has another owner. */
  #errorOf(failure: Failure): WarifuError {
    const cause = failure.error();
    if (failure.kind !== "STALE") return cause;
    this.lease?.loseTo(cause);
    return new WarifuError({ op: "step", kind: "LEASE_LOST", notApplied: true, cause });
  }

  #saverOf({ pending, scope }: Omit<StepSetting, "found">, grant: ProtectedGrant): StepSaver {
    return (this.#saver ??= new StepSaver(pending, grant, { ...scope, signal: this.deadline }));
  }

  #note(name: string, standing: Standing): void {
    (this.#used ??= new Map()).set(name, standing);
  }

  #contextOf(name: string): StepContext {
    const key = (): string => stepKey(this.#keyConsumer, this.grant.eventId, name);
    return {
      signal: this.signal,
      get key() {
        return key();
      },
    };
  }
}

/** Returns the error for a handler that has failed with `cause` while a held step is open. */
export function openStepError(name: string, cause?: unknown): WarifuError {
  const detail = `the outcome of step ${JSON.stringify(name)} is unknown`;
  return new WarifuError({ op: "step", kind: "IN_DOUBT", reason: "STEP_OPEN", detail, notApplied: true, cause });
}
