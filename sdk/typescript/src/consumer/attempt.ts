/**
 * Runs one attempt at a message for the consumer loop. It waits for one of the `concurrency` handler slots and applies
 * the handler timeout. A message that is suspected of crashing the worker runs alone, so that another crash can be
 * blamed on it.
 */

import { checkOnRead, onAbort } from "../runtime/abort.js";
import { after, deadline } from "../runtime/clock.js";
import type { Grant, WarifuEvent } from "../api/event.js";
import { messageOf } from "../encoding/text.js";
import { copyHeaders } from "./broker.js";
import {
  briefIsolationMs,
  earlyDeliveries,
  earlyRuns,
  fullIsolationMs,
  parkAtCrashes,
  suspectCount,
  suspectGrant,
  type Suspicion,
} from "./crash-isolation.js";
import { type Attempt, isUnavailable } from "./handler.js";
import type { Job } from "./job.js";
import { decodeLineage } from "./lineage.js";
import type { Fields } from "./loop-state.js";
import { cancelGraceMs } from "./shutdown.js";
import { HandlerTimeoutError, type Supervisor, supervisorKey, type Work } from "./supervisor.js";
import { unlessAborted } from "./wait.js";

/** Added to `handlerTimeoutMs` while an inbox waits for its connection and locks. */
const startGraceMs = 10_000;
/** The maximum number of abandoned handlers, which may leak resources. Further hung handlers keep their slots. */
const abandonedMax = 1024;

export class AttemptRunner implements Supervisor {
  outcomeUnknown = false;
  /** True if the handler did not run because the message is suspected of crashing the worker. */
  declined = false;
  readonly startedAt = Date.now();
  rolledBack = false;
  unmarked = false;
  reuseCertain = false;
  record?: NonNullable<Supervisor["record"]>;
  /** The number of the attempt's grant, or 0. */
  number = 0;
  #supervised = false;
  #unlock: (() => void) | undefined;

  constructor(
    private readonly job: Job,
    private readonly alone: boolean,
    readonly qualified?: WarifuEvent,
  ) {}

  get suspicion(): Suspicion {
    return this.job.suspicion;
  }

  get noCrashSince(): boolean {
    return this.job.noCrashSince || this.job.survived > 0;
  }

  get role(): Supervisor["role"] {
    if (this.job.from === "deadLetter") return "deadLetter";
    if (this.job.held) return "held";
    return this.job.quarantined() ? "suspect" : undefined;
  }

  get copyName(): string {
    const lineage = decodeLineage(this.job.parkedHeader());
    return lineage === undefined ? "" : `${lineage.root}x${String(this.job.schedule.attempt)}`;
  }

  get periodMs(): number {
    return this.job.loop.retryPolicy().periodMs;
  }

  get mayHaveVerdict(): boolean {
    const { job } = this;
    return this.number > parkAtCrashes && !job.onLastTry() && !job.ran && !job.noCrashSince;
  }

  get needsProtection(): boolean {
    return !this.job.ran && (this.job.onLastTry() || this.suspicion === "crashedAgain");
  }

  get counting(): Set<string> {
    return this.job.loop.counting;
  }

  /**
   * Runs the handler. Returns undefined if the attempt is given up, because the loop stops or the broker takes the
   * message back. Losing the message does not abort a running handler: the lease protects the event, and an
   * interruption would leave the event in doubt.
   */
  async run(event: WarifuEvent): Promise<Attempt | undefined> {
    const { job } = this;
    const { settings, handlers, isolation, lastTry, stop, abort, abandon, completionDeadline } = job.loop;
    if (!(await handlers.acquire(job.interrupts))) return undefined;
    // A neighbour's crash during a last try would dead-letter the message, so allow for the slowest handler.
    const leave = await (this.alone && job.onLastTry()
      ? lastTry.enterAlone(stop.signal, Math.max(fullIsolationMs, settings.stallTimeoutMs))
      : lastTry.enter(stop.signal));
    try {
      this.#unlock = await (this.alone ? isolation.enterAlone(stop.signal, fullIsolationMs) : isolation.enter(stop.signal));
      if (this.alone) await job.wait(job.loop.suspects.untilSettledMs());
      if (!job.active()) return undefined;
      const { message, identity: { needsRecord = false } } = job;
      const call = { event, message, needsRecord, signal: abort.signal, granted: () => job.resume(), [supervisorKey]: this };
      let handling: Promise<Attempt> | undefined;
      try {
        const wrapped = settings.around(message, () => (handling = settings.handler.handle(call)));
        // When the shutdown timeout passes, stop waiting for a custom handler, which could hang. Wait a little longer for
        // one that runs under `supervise`, which may be storing a completion.
        const attempt = await unlessAborted(wrapped, abandon.signal);
        return attempt ?? (this.#supervised && handling ? await unlessAborted(handling, completionDeadline.signal) : undefined);
      } catch (error) {
        if (!isUnavailable(error)) throw error;
        return (await handling?.catch(() => undefined)) ?? { outcome: "UNDECIDED", error };
      }
    } finally {
      job.handlerStart = undefined;
      this.#unlock?.();
      leave();
      handlers.release();
    }
  }

  async admitGrant(grant: Grant, lease: AbortSignal): Promise<Grant | undefined> {
    const { job } = this;
    this.number = grant.unprotected ? 0 : grant.attempt;
    if (job.ran) return grant;
    if (job.lapsed === undefined && !grant.unprotected) {
      // An expired lease suggests that the message crashed a worker, but `takeover` describes only the previous
      // attempt. If one attempt crashed and the loop released the next one's grant, this grant says RELEASED, which
      // hides the crash. So from the third attempt on, assume that a lease expired.
      job.lapsed = grant.takeover === "LEASE_LAPSED" || grant.attempt > 2;
      job.noCrashSince = job.schedule.attempt > 0 && grant.attempt === job.schedule.attempt + 1;
      if (!job.noCrashSince || job.quarantined()) job.suspicion = suspectGrant(grant, job.quarantined());
    }
    this.#compareWithDuplicates(true);
    if (job.suspicion === "crashedOnce") {
      const limit = deadline(2 * briefIsolationMs, lease);
      this.#unlock?.();
      this.#unlock = await job.loop.isolation.enterAlone(limit.signal, briefIsolationMs);
      limit.clear();
      this.declined = lease.aborted;
    } else {
      this.#admit();
    }
    if (this.declined) return undefined;
    return job.lapsed === true && !grant.unprotected ? { ...grant, takeover: "LEASE_LAPSED" } : grant;
  }

  warn(text: string, fields: Fields): void {
    this.job.warn(text, fields);
  }

  needsMarker(): boolean {
    return this.alone && this.suspicion === "crashedAgain";
  }

  markerClaimed(): void {
    this.job.survived = this.number;
  }

  suspect(): boolean {
    this.job.suspicion = "crashedAgain";
    return this.#admit();
  }

  convict(): void {
    this.job.suspicion = this.job.onLastTry() ? "crashedParked" : "crashedOften";
    this.#compareWithDuplicates(true);
    this.#admit();
  }

  mayHaveCrashed(): boolean {
    const { loop, ran, from, delivery: { count = 0 } } = this.job;
    if (ran) return false;
    const early = loop.handlerRuns < earlyRuns * loop.settings.concurrency && loop.stats.received < earlyDeliveries;
    return this.alone || from === "parking" || count > 1 || (count === 0 && early);
  }

  admitCount(unfinished: number): boolean {
    this.job.suspicion = suspectCount(unfinished, this.job.onLastTry(), this.alone);
    this.#compareWithDuplicates(false);
    return this.#admit();
  }

  async supervise<T>(signal: AbortSignal, work: Work<T>, late?: (working: Promise<T>) => Promise<void>): Promise<T> {
    const { job } = this;
    const { settings, abandon } = job.loop;
    // Without a timeout, the existing signals are enough.
    const timeout = settings.handlerTimeoutMs === Infinity ? undefined : new Timeout(job, signal);
    const cancel = timeout?.cancel.signal ?? signal;
    this.#supervised = true;
    if (late) job.survived = this.number; // a crash would take the job with it
    try {
      const working = work(cancel, () => {
        job.handlerStart = performance.now();
        timeout?.start();
      });
      const done = await unlessAborted(working.then((result) => ({ result })), (timeout?.abandon ?? abandon).signal);
      if (done !== undefined) {
        if (late) job.unrecorded = "finished"; // only a service handler has a completion to store
        return done.result;
      }
      void this.#abandon(working, late);
      throw cancel.reason;
    } catch (cause) {
      if (!(cancel.reason instanceof HandlerTimeoutError) || cause === cancel.reason) throw cause;
      throw new HandlerTimeoutError(`${cancel.reason.message}: ${messageOf(cause)}`, { cause });
    } finally {
      job.handlerStart = undefined;
      timeout?.clear();
    }
  }

  #compareWithDuplicates(leased: boolean): void {
    const { job, suspicion } = this;
    const [quarantined, hasPeriod] = [job.onLastTry(), this.periodMs > 0];
    const retryAt = quarantined ? Number(job.header(copyHeaders.retryAt)) || 0 : 0;
    job.suspicion = job.loop.suspects.compare(job.identity.id, { suspicion, quarantined, retryAt, leased, hasPeriod });
  }

  #admit(): boolean {
    // In a dead-letter replay, dead-letter a crashing message again. If parked, it would crash the regular workers.
    if (this.job.from === "deadLetter" && this.suspicion === "crashedOften") this.job.suspicion = "crashedParked";
    this.declined = this.suspicion !== "unsuspected" && !(this.suspicion === "crashedAgain" && this.alone);
    return !this.declined;
  }

  async #abandon<T>(working: Promise<T>, late?: (working: Promise<T>) => Promise<void>): Promise<void> {
    const { job } = this;
    job.loop.stats.abandoned++;
    job.warn("handler abandoned, because it ignores its cancellation");
    try {
      await (late ? late(working) : working.catch(() => undefined)); // the attempt has already counted as a failure
    } catch (error) {
      job.warn("an abandoned handler finished, and its effect may repeat", { error });
    }
    job.loop.stats.abandoned--;
  }
}

/** Cancels a handler after `handlerTimeoutMs`, and abandons it after a grace period. */
class Timeout {
  readonly cancel = new AbortController();
  readonly abandon = new AbortController();
  readonly #listeners: (() => void)[];
  #started = false;
  #stopTimer: (() => void) | undefined;

  constructor(
    private readonly job: Job,
    outer: AbortSignal,
  ) {
    this.#listeners = [follow(outer, this.cancel), follow(job.loop.abandon.signal, this.abandon)];
    checkOnRead(this.cancel.signal, () => outer.aborted); // the lease's signal reads the clock
    this.#cancelAfter(startGraceMs, "the transaction did not start in time");
  }

  start(): void {
    if (!this.#started && !this.cancel.signal.aborted) this.#cancelAfter(0, "the handler timed out");
    this.#started = true;
  }

  clear(): void {
    this.#stopTimer?.();
    for (const remove of this.#listeners) remove();
  }

  #cancelAfter(extraMs: number, reason: string): void {
    const ms = this.job.loop.settings.handlerTimeoutMs;
    this.#stopTimer?.();
    this.#stopTimer = after(ms + extraMs, () => {
      this.#abandonAfter(Math.min(cancelGraceMs, ms));
      this.cancel.abort(new HandlerTimeoutError(reason));
    });
  }

  #abandonAfter(ms: number): void {
    this.#stopTimer = after(ms, () => {
      if (this.job.loop.stats.abandoned < abandonedMax) this.abandon.abort();
      else this.#abandonAfter(cancelGraceMs);
    });
  }
}

function follow(outer: AbortSignal, inner: AbortController): () => void {
  if (outer.aborted) inner.abort(outer.reason);
  return onAbort(outer, () => inner.abort(outer.reason));
}
