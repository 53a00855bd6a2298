/** Sends one grant's results and reports of no effect. The reports of concurrent steps share the next request. */

import type { ProtectedGrant } from "../api/event.js";
import { type StepReport, fitAfter } from "../api/step-report.js";
import { isConclusive } from "../failure-policy/pending-completions.js";
import { type Scope, waitAtMost, waitUnlessAborted } from "../runtime/call-scope.js";
import { leaseClock } from "../runtime/clock.js";
import { Failure } from "../transport/errors.js";
import type { StepReports } from "./attach.js";

/** The least time for which a step waits for its save, even if its lease is shorter. */
const saveTimeoutMinMs = 10_000;
/** Limits the wait for a save whose handler is canceled. The consumer loop abandons that handler after 3 s. */
const lastSaveTimeoutMs = 2000;

export interface SaverHost {
  save(scope: Scope, grant: ProtectedGrant, reports: readonly StepReport[]): Promise<Failure | undefined>;
  /** Goes on calling `send` in the background. */
  retain(saver: StepSaver): void;
  /** The savers that have a step's own request in flight. */
  readonly sending: Set<StepSaver>;
}

export class StepSaver implements StepReports {
  unconfirmed: readonly StepReport[] = [];
  refusal: Failure | undefined;
  /** Why the latest request got no definite answer. */
  #failure: Failure | undefined;
  #sending: Promise<unknown> | undefined;
  #next: Promise<unknown> | undefined;
  /** The steps that wait for a resend, by name. */
  readonly #waiting = new Map<string, () => void>();
  readonly #waitMs: number;

  constructor(
    private readonly host: SaverHost,
    readonly grant: ProtectedGrant,
    /** That of the steps' own requests. */
    private readonly scope: Scope,
  ) {
    this.#waitMs = Math.max(grant.leaseUntilMs - leaseClock(), saveTimeoutMinMs);
  }

  /**
   * Waits until a result has a definite answer, the signal aborts, or a lease's time has passed. It calls `onDelay` as soon
   * as the record may stay without the result.
   */
  async finish(report: StepReport, signal: AbortSignal, onDelay: () => void): Promise<Failure | undefined> {
    const { name } = report;
    this.add(report);
    await waitUnlessAborted(this.#flush(), signal);
    if (this.#has(name) || this.refusal) onDelay();
    if (!this.#has(name)) return this.refusal;
    this.host.retain(this);
    if (this.#failure?.indeterminate !== false) {
      await waitAtMost(new Promise<void>((resolve) => this.#waiting.set(name, resolve)), this.#waitMs, signal);
    }
    if (this.#has(name)) await waitAtMost(this.#flush(), lastSaveTimeoutMs);
    if (!this.#has(name)) return this.refusal;
    return Object.assign(this.#failure?.copy() ?? new Failure("save", "UNAVAILABLE"), { notApplied: false }); // it is resent
  }

  /** Reports that a start had no effect. */
  async withdraw(start: StepReport): Promise<void> {
    this.add({ ...start, status: "NO_EFFECT" });
    await waitAtMost(this.#flush(), lastSaveTimeoutMs);
    if (this.#has(start.name)) this.host.retain(this);
  }

  add(report: StepReport): void {
    if (!this.#has(report.name)) this.unconfirmed = [...this.unconfirmed, fitAfter(this.unconfirmed, report)];
  }

  /** Calls may overlap, because a resend is harmless. */
  async send(scope: Scope): Promise<Failure | undefined> {
    const reports = this.unconfirmed;
    if (reports.length === 0) return undefined;
    const failure = await this.host.save(scope, this.grant, reports);
    if (failure !== undefined && !isConclusive(failure)) return (this.#failure = failure).copy();
    this.#failure = undefined;
    this.refusal ??= failure;
    this.unconfirmed = this.unconfirmed.filter((report) => !reports.includes(report));
    for (const { name } of reports) this.#waiting.get(name)?.();
    return undefined;
  }

  /** Ends the steps' wait for a resend, because there will be none. */
  stopWaiting(): void {
    for (const wake of this.#waiting.values()) wake();
  }

  #has(name: string): boolean {
    return this.unconfirmed.some((report) => report.name === name);
  }

  /** Sends one request at a time, because the server applies the saves of one event in turn. */
  #flush(): Promise<unknown> {
    if (this.#sending === undefined) {
      this.host.sending.add(this);
      return (this.#sending = this.send(this.scope).then(() => {
        this.host.sending.delete(this);
        this.#sending = undefined;
      }));
    }
    return (this.#next ??= this.#sending.then(() => {
      this.#next = undefined;
      return this.#flush();
    }));
  }
}
