/** Runs one attempt at a message: it joins a batch or takes a handler slot of its own, and applies the handler timeout. */

import type { Doer } from "../api/call.js";
import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import type { Progress } from "../api/progress.js";
import { isRetryable } from "../do/handler-error.js";
import { messageOf } from "../encoding/text.js";
import { isOmittedResultError } from "../transport/sanitize-completion.js";
import { version } from "../version.js";
import { AttemptClient } from "./attempt-client.js";
import { AttemptProgress, sendReport } from "./attempt-progress.js";
import type { BatchRounds } from "./batch-rounds.js";
import type { RecordStore } from "./bookkeeping.js";
import { classify, invalidCompletionLine, isUnreachable, retryAfterMs } from "./classify.js";
import { parkAtCrashes } from "./delivery/claim.js";
import type { ClaimEffect, Isolation } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { decodeSchedule } from "./delivery/schedule.js";
import { batchSizeOf } from "./gather.js";
import { type Attempt, isUnavailable, leftStepOpen } from "./handler.js";
import type { BatchRunner, HandlerCall } from "./handler-call.js";
import { Timeout } from "./handler-timeout.js";
import { isolateBriefly } from "./isolation-lock.js";
import type { Job } from "./job.js";
import { eventsOf, requalify } from "./position-reuse.js";
import { countFollowers, takeAlong } from "./run-ahead.js";
import { HandlerTimeoutError, mixedVersionsError, type ServiceClient, type Supervisor, supervisorKey, type Work } from "./supervisor.js";
import { awaitParked, mayHaveUnreadCopies } from "./unread-copies.js";
import { unlessAborted } from "./wait.js";

/** How long an isolated handler may block other messages after several crashes. */
const fullIsolationMs = 30_000;

const crashed = "attempts at this event keep ending without an outcome; its handler probably kills the worker";

export async function claim(job: Job, effect: ClaimEffect): Promise<Input> {
  const startTick = beginTrail(job);
  const { event, qualified } = eventsOf(job);
  const runner = new AttemptRunner(job, effect, qualified);
  const { progress } = runner;
  let result = await runner.run(event);
  if (result === undefined) return { kind: "interrupted", applied: runner.finished };
  if (result.outcome === "MISMATCH" && qualified !== undefined) result = await requalify(job, event, runner.records, runner.reuseCertain);
  if (result === undefined) return { kind: "outdated" };
  const { kind, cause } = classify(event, result, Date.now());
  const saves = kind === "failed" || kind === "permanent" || kind === "unavailable";
  if (progress.failed && !saves) await sendReport(job); // the lease was lost, or a wrapping handler has dropped the error
  // A wrapping handler may go on after a failure. Its next claim then sends the report, without a schedule. If that claim is
  // deferred, its record has the schedule. Otherwise the delivery must keep its own, or its retries would never end.
  const reported = progress.failed !== undefined && job.unreported === undefined;
  if (progress.deferred && (kind === "in-progress" || (kind === "failed" && reported))) return deferral(job, progress.deferred);
  // A look at the record before the run is due must not replace the error for which the message waits.
  const looked = (kind === "in-progress" || kind === "undecided") && job.state.schedule.next > Date.now();
  if (!looked) job.cause = cause;
  if (kind === "accepted" && cause !== undefined) job.warn(invalidCompletionLine, { error: cause });
  if (kind === "in-doubt" && "cause" in result && result.cause !== undefined) {
    job.warn(leftStepOpen(cause) ? "a held step is open, so its event is in doubt" : "recovery lookup failed", { error: cause });
  }
  const { succeeded, failed } = count(job, result);
  if (failed) job.handlerError = cause;
  job.finished = failed ? undefined : (job.finished ?? job.loop.finished.get(job));
  const { startedAt, outcomeUnknown, rolledBack, finished } = runner;
  const timedOut = cause instanceof HandlerTimeoutError;
  if (succeeded || kind === "failed" || kind === "unavailable") {
    const { detector } = job.loop;
    const id = job.identity.id || (job.anonymous ??= crypto.randomUUID());
    const times = { startedAt, now: performance.now(), startTick, tick: detector.tick() };
    job.trail = detector.step(job.trail, { id, ...times, succeeded, unavailable: kind === "unavailable", timedOut, outcomeUnknown }, cause);
  }
  return {
    kind,
    at: startedAt,
    delayMs: retryAfterMs(cause),
    unreachable: isUnreachable(cause),
    ran: succeeded || failed,
    applied: succeeded || (finished && !failed),
    outcomeUnknown: failed && outcomeUnknown,
    costly: failed && (timedOut || (!rolledBack && !isRetryable(cause))),
    counts: job.trail.counts === true,
    atFault: job.trail.atFault === true,
    ...(saves && !reported && progress.failed && { gated: true, ...inputOf(job, progress.failed) }),
  };
}

async function deferral(job: Job, found: Progress): Promise<Input> {
  if (found.crashes > 0 && mayHaveUnreadCopies(job.loop, found.ageMs)) {
    const before = job.loop.windows.parking?.added;
    await awaitParked(job.loop);
    // Claim again if a copy has arrived, or if a dead letter is next, which is final.
    if (job.loop.windows.parking?.added !== before || found.crashes > parkAtCrashes) return { kind: "outdated" };
  }
  job.cause = found.crashes > 0 ? crashed : job.handlerError; // without one, the copies get the error of an earlier delivery
  return { kind: "deferred", delayMs: found.dueInMs, ...inputOf(job, found) };
}

function inputOf({ loop }: Job, { attempt, crashes, ageMs, givenUp, note }: Progress): Omit<Input, "kind"> {
  return { attempt, crashes, ageMs, givenUp, schedule: decodeSchedule(note, Date.now(), loop.rules.retryPeriodMs) };
}

/** Returns when an attempt starts, by the detector's clock. A source message's first starts when it is ready to run. */
function beginTrail(job: Job): number {
  const { readyTick, state: { schedule }, loop: { detector } } = job;
  job.readyTick = 0;
  if (readyTick !== 0 && schedule.next > 0) {
    job.trail = { wasAtFault: schedule.atFault || (schedule.failures > 0 && detector.state.workedAt > schedule.since) };
  }
  return readyTick === 0 || job.from === "parking" ? detector.tick() : readyTick;
}

/** Updates the counters, and reports how the handler has ended, if it has run. */
function count({ loop }: Job, attempt: Attempt): { succeeded: boolean; failed: boolean } {
  const { outcome } = attempt;
  const completed = outcome === "GRANTED" || outcome === "UNPROTECTED";
  const succeeded = completed || (outcome === "UNDECIDED" && attempt.error instanceof WarifuError && attempt.error.applied);
  const failed = outcome === "FAILED";
  if (completed) loop.stats.applied++;
  if (outcome === "DUPLICATE") loop.stats.duplicates++;
  if (failed) loop.stats.failures++;
  if (succeeded || failed) loop.handlerRuns++;
  return { succeeded, failed };
}

/** A message that has failed before runs alone, or it would fail new neighbours again and again. */
function sharesBatch({ loop, alone, handlerError, state: { schedule } }: Job, { isolation }: ClaimEffect): boolean {
  const failed = (handlerError !== undefined && !isUnavailable(handlerError)) || schedule.failures > 0 || schedule.costly > 0;
  return batchSizeOf(loop.settings, isolation) > 1 && !alone && !failed;
}

/** Takes the isolation lock, and returns the function that releases it. */
async function isolate(job: Job, isolation: Exclude<Isolation, "shared">): Promise<() => void> {
  const { loop } = job;
  if (isolation === "briefly") return isolateBriefly(loop.isolation, loop.stop.signal);
  const unlock = await loop.isolation.enterAlone(loop.stop.signal, fullIsolationMs);
  await job.wait(loop.settledAt - performance.now());
  return unlock;
}

class AttemptRunner implements Supervisor {
  readonly version = version;
  readonly progress: AttemptProgress;
  readonly deadline: AbortSignal;
  readonly startedAt = Date.now();
  outcomeUnknown = false;
  rolledBack = false;
  reuseCertain = false;
  retryAlone = false;
  records?: RecordStore;
  /** True once a service handler has returned its completion. */
  finished = false;
  #supervised = false;
  #batch: BatchRounds | undefined;

  constructor(
    private readonly job: Job,
    private readonly effect: ClaimEffect,
    readonly qualified?: WarifuEvent,
  ) {
    this.progress = new AttemptProgress(job, effect);
    this.deadline = job.loop.completionDeadline.signal;
  }

  set record(_: unknown) {
    throw mixedVersionsError();
  }

  get lane(): string {
    return this.job.window.laneOf(this.job);
  }

  get sharedAttemptsMax(): number {
    return this.#batch === undefined || isUnavailable(this.job.handlerError) ? Infinity : 1 + this.effect.crashesMax;
  }

  share(runner: BatchRunner, call: HandlerCall): Promise<Attempt> | undefined {
    const { job } = this;
    const { loop } = job;
    if (loop.settings.batchSize === 0 && !loop.warnedUnbatched) {
      loop.warnedUnbatched = true;
      loop.warn("each batch has one message, because the batch handler is wrapped", { fix: "set batchSize" });
    }
    if (this.progress.ended) return undefined;
    const runsAhead = runner.runsAheadIn === loop.settings.handler.handle;
    const { crashesMax } = this.effect;
    return this.#batch?.submit(runner, call, job.arrival, (room) => (runsAhead ? takeAlong(job, room, crashesMax) : []));
  }

  handOver(client: ServiceClient, event: WarifuEvent): Promise<"DUPLICATE" | "IN_PROGRESS" | undefined> | undefined {
    return this.job.carried ? new AttemptClient(this.job, this.progress, client, false).handOver(event) : undefined;
  }

  adapt(client: ServiceClient, hasFinished: boolean): Doer {
    this.job.loop.client ??= client;
    return new AttemptClient(this.job, this.progress, client, hasFinished);
  }

  /**
   * Runs the handler. Returns undefined if the attempt is given up, because the loop stops or the broker takes the
   * message back. Losing the message does not abort a running handler: the lease protects the event, and an
   * interruption would leave the event in doubt.
   */
  async run(event: WarifuEvent): Promise<Attempt | undefined> {
    const { job } = this;
    const { ahead, loop: { settings, stop, abort, abandon, completionDeadline } } = job;
    job.ahead = undefined;
    const leave = ahead ? () => undefined : await (sharesBatch(job, this.effect) ? this.#enterBatch() : this.#enterSlot());
    if (leave === undefined) return undefined;
    try {
      const givesUp = (this.#batch ? abort : stop).signal.aborted || job.revoked(); // a stop drains a batch
      if (givesUp && !ahead) return undefined;
      const { message, identity: { needsRecord = false } } = job;
      const call = { event, message, needsRecord, signal: abort.signal, granted: () => job.resume(), [supervisorKey]: this };
      let handling: Promise<Attempt> | undefined;
      job.loop.unfinished.add(this);
      try {
        const handle = (): Promise<Attempt> => (ahead ? Promise.resolve(ahead) : settings.handler.handle(call));
        const wrapped = settings.around(message, () => (handling = handle()));
        // When the shutdown timeout passes, stop waiting for a custom handler, which could hang. Wait a little longer for
        // one that runs under `supervise`, which may be storing a completion.
        const attempt = await unlessAborted(wrapped, abandon.signal);
        return attempt ?? (this.#supervised && handling ? await unlessAborted(handling, completionDeadline.signal) : undefined);
      } catch (error) {
        if (!isUnavailable(error)) throw error;
        return (await handling?.catch(() => undefined)) ?? { outcome: "UNDECIDED", error };
      }
    } finally {
      this.progress.ended = true;
      job.alone ||= this.retryAlone;
      job.loop.unfinished.delete(this);
      job.handlerStart = undefined;
      leave();
    }
  }

  /** Returns the function that leaves the batch, or undefined if the job must give up first. */
  async #enterBatch(): Promise<(() => void) | undefined> {
    const { job } = this;
    const gatherer = this.effect.isolation === "shared" ? job.loop.gatherer : job.loop.crashedGatherer;
    const batch = await gatherer.join(job, countFollowers(job));
    this.#batch = batch;
    return batch && (() => batch.leave());
  }

  /** Returns the function that frees the slot and the locks, or undefined if the wait for a slot is interrupted. */
  async #enterSlot(): Promise<(() => void) | undefined> {
    const { job, effect } = this;
    const { settings, handlers, isolation, lastTry, stop } = job.loop;
    if (!(await handlers.acquire(job.interrupts))) return undefined;
    // Another handler's crash during a last try would dead-letter the message, so allow for the slowest one.
    const leave = await (effect.isolation === "last-try"
      ? lastTry.enterAlone(stop.signal, Math.max(fullIsolationMs, settings.stallTimeoutMs))
      : lastTry.enter(stop.signal));
    const unlock = await (effect.isolation === "shared" ? isolation.enter(stop.signal) : isolate(job, effect.isolation));
    return () => {
      unlock();
      leave();
      handlers.release();
    };
  }

  async supervise<T>(signal: AbortSignal, work: Work<T>, late?: (working: Promise<T>) => Promise<void>): Promise<T> {
    const { job } = this;
    const { settings, abandon } = job.loop;
    // Without a timeout, the existing signals are enough.
    const timeout = settings.handlerTimeoutMs === Infinity ? undefined : new Timeout(job, signal);
    const cancel = timeout?.cancel.signal ?? signal;
    this.#supervised = true;
    try {
      const started = (): void => {
        job.handlerStart = performance.now();
        timeout?.start();
      };
      const ended = (): void => {
        if (cancel.aborted) return; // the job may have gone on to its next attempt
        job.handlerStart = undefined;
        timeout?.awaitStart();
      };
      const working = work(cancel, started, ended);
      const done = await unlessAborted(working.then((result) => ({ result })), (timeout?.abandon ?? abandon).signal);
      if (done !== undefined) {
        if (late) this.finished = true; // only a service handler has a completion to store
        if (late) job.loop.unfinished.delete(this);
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
      if (!late) timeout?.unlink(); // a service handler's steps can outlive it, and a shutdown must still cancel them
    }
  }

  async #abandon<T>(working: Promise<T>, late?: (working: Promise<T>) => Promise<void>): Promise<void> {
    const { job } = this;
    const waiting = this.#batch ?? { abandoned: 0 }; // the members of a batch abandon one handler
    if (waiting.abandoned++ === 0) {
      job.loop.stats.abandoned++;
      job.warn("handler abandoned, because it ignores its cancellation");
    }
    try {
      // The attempt has already counted as a failure.
      await (late ? late(working) : working.catch(() => undefined));
    } catch (error) {
      const completed = isOmittedResultError(error);
      job.warn(`an abandoned handler finished, ${completed ? "with an invalid completion" : "and its effect may repeat"}`, { error });
    }
    if (--waiting.abandoned === 0) job.loop.stats.abandoned--;
  }
}
