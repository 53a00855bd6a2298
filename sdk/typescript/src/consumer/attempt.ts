/** Runs one attempt at a message: it takes a handler slot and the isolation locks, and applies the handler timeout. */

import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import { isRetryable } from "../do/handler-error.js";
import { messageOf } from "../encoding/text.js";
import { isOmittedResultError } from "../transport/sanitize-completion.js";
import { Admitter, unwrapPostponed } from "./admission.js";
import type { RecordStore } from "./bookkeeping.js";
import { classify, invalidCompletionLine, isUnreachable, retryAfterMs } from "./classify.js";
import type { Effect } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { type Attempt, isUnavailable } from "./handler.js";
import { Timeout } from "./handler-timeout.js";
import type { Job } from "./job.js";
import { eventsOf, requalify } from "./position-reuse.js";
import { HandlerTimeoutError, mixedVersionsError, type Supervisor, supervisorKey, type Work } from "./supervisor.js";
import { unlessAborted } from "./wait.js";

/** How long an isolated handler may block other messages. */
const fullIsolationMs = 30_000;

export async function claim(job: Job, effect: Effect): Promise<Input> {
  const startTick = beginTrail(job);
  const { event, qualified } = eventsOf(job);
  const runner = new AttemptRunner(job, effect, qualified);
  const attempt = await runner.run(event);
  if (attempt === undefined) return { kind: "interrupted", applied: runner.finished };
  let result: Attempt | undefined = unwrapPostponed(attempt);
  job.record = runner.records;
  if (result.outcome === "MISMATCH" && qualified !== undefined) result = await requalify(job, runner.reuseCertain);
  if (result === undefined) return { kind: "renamed" };
  const { kind, cause } = classify(event, result, Date.now());
  job.cause = cause;
  if (kind === "accepted" && cause !== undefined) job.warn(invalidCompletionLine, { error: cause });
  if (kind === "in-doubt" && "cause" in result && result.cause !== undefined) job.warn("recovery lookup failed", { error: cause });
  const { succeeded, failed } = count(job, result);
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
  };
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

class AttemptRunner extends Admitter implements Supervisor {
  readonly startedAt = Date.now();
  outcomeUnknown = false;
  rolledBack = false;
  reuseCertain = false;
  records?: RecordStore;
  /** True once a service handler has returned its completion. */
  finished = false;
  #supervised = false;

  constructor(
    job: Job,
    private readonly effect: Effect,
    readonly qualified?: WarifuEvent,
  ) {
    super(job);
  }

  set record(_: unknown) {
    throw mixedVersionsError();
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
    const { job, effect: { kind } } = this;
    const { settings, handlers, isolation, lastTry, stop, abort, abandon, completionDeadline } = job.loop;
    if (!(await handlers.acquire(job.interrupts))) return undefined;
    // Another handler's crash during a last try would dead-letter the message, so allow for the slowest one.
    const leave = await (kind === "claim-last-try"
      ? lastTry.enterAlone(stop.signal, Math.max(fullIsolationMs, settings.stallTimeoutMs))
      : lastTry.enter(stop.signal));
    try {
      this.unlock = await (kind === "claim" ? isolation.enter(stop.signal) : isolation.enterAlone(stop.signal, fullIsolationMs));
      if (kind !== "claim") await job.wait(job.loop.settledAt - performance.now());
      if (stop.signal.aborted || job.revoked()) return undefined;
      const { message, identity: { needsRecord = false } } = job;
      const call = { event, message, needsRecord, signal: abort.signal, granted: () => job.resume(), [supervisorKey]: this };
      let handling: Promise<Attempt> | undefined;
      job.loop.unfinished.add(this);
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
      this.ended = true;
      job.loop.unfinished.delete(this);
      job.handlerStart = undefined;
      this.unlock?.();
      leave();
      handlers.release();
    }
  }

  mayHaveCrashed(): boolean {
    return this.effect.counted === true;
  }

  async supervise<T>(signal: AbortSignal, work: Work<T>, late?: (working: Promise<T>) => Promise<void>): Promise<T> {
    const { job } = this;
    const { settings, abandon } = job.loop;
    // Without a timeout, the existing signals are enough.
    const timeout = settings.handlerTimeoutMs === Infinity ? undefined : new Timeout(job, signal);
    const cancel = timeout?.cancel.signal ?? signal;
    this.#supervised = true;
    try {
      const working = work(cancel, () => {
        job.handlerStart = performance.now();
        timeout?.start();
      });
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
    }
  }

  async #abandon<T>(working: Promise<T>, late?: (working: Promise<T>) => Promise<void>): Promise<void> {
    const { job } = this;
    job.loop.stats.abandoned++;
    job.warn("handler abandoned, because it ignores its cancellation");
    try {
      // The attempt has already counted as a failure.
      await (late ? late(working) : working.catch(() => undefined));
    } catch (error) {
      const completed = isOmittedResultError(error);
      job.warn(`an abandoned handler finished, ${completed ? "with an invalid completion" : "and its effect may repeat"}`, { error });
    }
    job.loop.stats.abandoned--;
  }
}
