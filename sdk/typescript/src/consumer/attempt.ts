/** Runs one attempt at a message: it takes a handler slot and the isolation locks, and applies the handler timeout. */

import { WarifuError } from "../api/error.js";
import type { Grant, WarifuEvent } from "../api/event.js";
import { isRetryable } from "../do/handler-error.js";
import { messageOf } from "../encoding/text.js";
import { deadline } from "../runtime/clock.js";
import { type Admission, crashRecordsOf } from "./admission.js";
import { advance } from "./advance.js";
import { exchangeCrashRecord } from "./bookkeeping-calls.js";
import { classify, isUnreachable, retryAfterMs } from "./classify.js";
import { claimMarker, markerOf } from "./crash-marker.js";
import type { Effect } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { type Attempt, isUnavailable, postponedAttempt } from "./handler.js";
import { Timeout } from "./handler-timeout.js";
import type { Job } from "./job.js";
import { eventsOf, requalify } from "./position-reuse.js";
import { ReleasedHandlerSupport } from "./released-handler.js";
import { HandlerTimeoutError, type Supervisor, supervisorKey, type Work } from "./supervisor.js";
import { unlessAborted } from "./wait.js";

/**
 * How long an isolated handler may block other messages. A single crash is usually not the message's fault, so the first
 * isolation is brief.
 */
const briefIsolationMs = 5000;
const fullIsolationMs = 30_000;

export async function claim(job: Job, effect: Effect): Promise<Input> {
  const startTick = beginTrail(job);
  const { event, qualified } = eventsOf(job);
  const runner = new AttemptRunner(job, effect, event, qualified);
  let result = await runner.run();
  if (result === undefined) return { kind: "interrupted", applied: runner.finished };
  job.record = runner.record;
  if (result.outcome === "MISMATCH" && qualified !== undefined) result = await requalify(job, runner.reuseCertain);
  if (result === undefined) return { kind: "renamed" };
  const { kind, cause } = classify(event, result, Date.now());
  job.cause = cause;
  if (kind === "in-doubt" && "cause" in result && result.cause !== undefined) job.warn("recovery lookup failed", { error: cause });
  const { succeeded, failed } = count(job, result);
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

function grantInput(grant: Grant): Input {
  if (grant.unprotected) return { kind: "unprotected" };
  return { kind: "granted", attempt: grant.attempt, lapsed: grant.takeover === "LEASE_LAPSED" };
}

class AttemptRunner extends ReleasedHandlerSupport implements Supervisor {
  suspicion = "unsuspected";
  readonly startedAt = Date.now();
  outcomeUnknown = false;
  rolledBack = false;
  reuseCertain = false;
  /** True once a service handler has returned its completion. */
  finished = false;
  #supervised = false;
  #ended = false;
  #gathering: Promise<Effect> | undefined;
  #unlock: (() => void) | undefined;

  constructor(
    private readonly job: Job,
    private readonly effect: Effect,
    event: WarifuEvent,
    readonly qualified?: WarifuEvent,
  ) {
    super(event);
  }

  get counting(): Set<string> {
    return this.job.loop.counting;
  }

  get role(): Supervisor["role"] {
    return this.job.from === "deadLetter" ? "deadLetter" : undefined;
  }

  /**
   * Runs the handler. Returns undefined if the attempt is given up, because the loop stops or the broker takes the
   * message back. Losing the message does not abort a running handler: the lease protects the event, and an
   * interruption would leave the event in doubt.
   */
  async run(): Promise<Attempt | undefined> {
    const { job, event, effect: { kind } } = this;
    const { settings, handlers, isolation, lastTry, stop, abort, abandon, completionDeadline } = job.loop;
    if (!(await handlers.acquire(job.interrupts))) return undefined;
    // Another handler's crash during a last try would dead-letter the message, so allow for the slowest one.
    const leave = await (kind === "claim-last-try"
      ? lastTry.enterAlone(stop.signal, Math.max(fullIsolationMs, settings.stallTimeoutMs))
      : lastTry.enter(stop.signal));
    try {
      this.#unlock = await (kind === "claim" ? isolation.enter(stop.signal) : isolation.enterAlone(stop.signal, fullIsolationMs));
      if (kind !== "claim") await job.wait(job.loop.settledAt - performance.now());
      if (stop.signal.aborted || job.revoked()) return undefined;
      const { message, identity: { needsRecord = false } } = job;
      const call = { event, message, needsRecord, signal: abort.signal, granted: () => job.resume(), [supervisorKey]: this };
      let handling: Promise<Attempt> | undefined;
      try {
        const wrapped = settings.around(message, () => (handling = settings.handler.handle(call)));
        // When the shutdown timeout passes, stop waiting for a custom handler, which could hang. Wait a little longer for
        // one that runs under `supervise`, which may be storing a completion.
        const attempt = await unlessAborted(wrapped, abandon.signal);
        if (attempt?.outcome === "UNDECIDED" && this.admission?.postponed) return postponedAttempt(this.admission);
        return attempt ?? (this.#supervised && handling ? await unlessAborted(handling, completionDeadline.signal) : undefined);
      } catch (error) {
        if (!isUnavailable(error)) throw error;
        return (await handling?.catch(() => undefined)) ?? { outcome: "UNDECIDED", error };
      }
    } finally {
      this.#ended = true;
      job.handlerStart = undefined;
      if (this.admission?.marker) await this.admission.marker.release();
      this.#unlock?.();
      leave();
      handlers.release();
    }
  }

  mayHaveCrashed(): boolean {
    return this.effect.counted === true;
  }

  admitCount(unfinished: number): boolean {
    if (this.#ended || this.#gathering !== undefined) return true;
    const { kind } = advance(this.job, { kind: "counted", unfinished }, this.job.loop.abort.signal);
    if (kind === "reject") this.suspicion = "crashedParked";
    return kind === "run";
  }

  async admit(admission: Admission): Promise<Grant | undefined> {
    const { grant } = admission;
    // A wrapping handler can call `handle` several times at once, and even after it has returned.
    while (this.#gathering !== undefined) await this.#gathering;
    // A grant describes only the attempt before it.
    let effect: Effect = { kind: "run", lapsed: !grant.unprotected && grant.attempt > 2 };
    if (!this.#ended) effect = advance(this.job, grantInput(grant), admission.lease);
    if (this.#isAdmitting()) {
      this.#gathering = this.#gatherAll(effect, admission).finally(() => (this.#gathering = undefined));
      effect = await this.#gathering;
    }
    admission.postponed = effect.kind === "postpone";
    if (effect.kind !== "run") return undefined;
    return effect.lapsed && !grant.unprotected ? { ...grant, takeover: "LEASE_LAPSED" } : grant;
  }

  #isAdmitting(): boolean {
    return !this.#ended && this.job.state.phase === "admitting";
  }

  async #gatherAll(first: Effect, admission: Admission): Promise<Effect> {
    let effect = first;
    while (this.#isAdmitting()) {
      const input = await this.#gather(effect, admission);
      effect = this.#isAdmitting() ? advance(this.job, input, admission.lease) : { kind: "postpone" };
    }
    return effect;
  }

  async #gather(effect: Effect, admission: Admission): Promise<Input> {
    const { client, event, lease } = admission;
    if (effect.kind === "isolate") {
      const limit = deadline(2 * briefIsolationMs, lease);
      this.#unlock?.();
      this.#unlock = await this.job.loop.isolation.enterAlone(limit.signal, briefIsolationMs);
      limit.clear();
      return { kind: "isolated" };
    }
    if (effect.kind !== "claim-marker") {
      const result = await exchangeCrashRecord(this.job, effect, { id: event.id, store: crashRecordsOf(admission) });
      admission.error = result.error;
      return result;
    }
    try {
      admission.marker = await claimMarker(client, markerOf(event, this), lease, effect.lapsed);
      return { kind: admission.marker?.crashed ? "found" : "absent" };
    } catch (error) {
      admission.error = error;
      return { kind: "errored" };
    }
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
      await (late ? this.reportLate(working, late) : working.catch(() => undefined));
    } catch (error) {
      job.warn("an abandoned handler finished, and its effect may repeat", { error });
    }
    job.loop.stats.abandoned--;
  }
}
