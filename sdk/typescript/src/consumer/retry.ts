/**
 * Makes attempts at one message's event, and waits between them. A job is one message in progress. It occupies one of
 * the consumer's concurrency slots, which it frees during long waits.
 *
 * When handlers fail for many events, a circuit breaker opens and the consumer pauses. Jobs then take turns to retry
 * ("probe"), and their failures are blamed on the outage instead of counting towards `maxAttempts`.
 */

import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import { isRetryable } from "../do/handler-error.js";
import { messageOf } from "../encoding/text.js";
import { AttemptRunner } from "./attempt.js";
import { ConfigError } from "./broker.js";
import { deferSuspect } from "./crash-hold.js";
import { settleTimeMs } from "./crash-isolation.js";
import { decide, decideSuspect, delay, pauseDelays, pollDelays, retryAfterMs, retryDelayMaxMs } from "./decide.js";
import { deadLetter, park, tryPark } from "./forward.js";
import { type Attempt, IdentityLostError, isPermanent, isUnavailable } from "./handler.js";
import type { Job } from "./job.js";
import { isSuperseded } from "./lineage.js";
import { Claims } from "./position-reuse.js";
import { beginMarkers, recordMarker } from "./retry-marker.js";
import { afterFailure, emptySchedule, isExhausted } from "./retry-schedule.js";
import { awaitSchedule, awaitSettlement, deferRun, keepSchedule } from "./scheduled-wait.js";
import { reportUnfinished } from "./shutdown.js";
import { HandlerTimeoutError } from "./supervisor.js";

/** A job that waits for another attempt frees its slot after this many polls (about a second). Most waits are shorter. */
const yieldAfterPolls = 6;
/** The number of failed claims after which the consumer may blame the event itself rather than an outage. */
const yieldAfterPauses = 3;

/** A job's state between attempts. */
interface Retries {
  failures: number;
  /** The number of waits since the last failure, for the backoff. */
  waits: number;
  /** How many events the consumer had accepted when this job's claims began to fail. */
  accepted: number;
  /** True if this event's claims fail while others succeed. */
  blamed: boolean;
}

export function newRetries(): Retries {
  return { failures: 0, waits: 0, accepted: 0, blamed: false };
}

/** Retries until the event has an outcome, or the message is parked or dead-lettered. Returns false if the job gave up. */
export async function handle(job: Job, event: WarifuEvent): Promise<boolean> {
  const { loop } = job;
  if ((job.schedule.next > Date.now() && (await deferRun(job))) || (await runAttempts(job, event))) return true;
  if (loop.stopped() && job.unrecorded !== undefined) reportUnfinished(job);
  if (job.revoked()) keepSchedule(job);
  return false;
}

async function runAttempts(job: Job, first: WarifuEvent): Promise<boolean> {
  const [{ circuit, abort }, retries, claims] = [job.loop, newRetries(), new Claims(job, first)];
  let alone = job.from === "deadLetter" && job.quarantined();
  for (let start = beginHistory(job); ; start = circuit.now()) {
    if (job.unrecorded === undefined && isSuperseded(job)) return true;
    const [runner, { event }] = [new AttemptRunner(job, alone, claims.qualified), claims];
    let result = await runner.run(event);
    if (result === undefined) return false;
    if (result.outcome === "MISMATCH" && (result = await claims.afterMismatch(result, runner)) === undefined) continue;
    alone = runner.declined || runner.unmarked;
    record(job, result, start, runner.startedAt);
    if (result.outcome === "FAILED") job.unrecorded = runner.outcomeUnknown && abort.signal.aborted ? "interrupted" : undefined;
    const attempt = withLookupFailure(job, result);
    if (retries.failures === 0) job.history.start = start;
    const counts = attempt.outcome === "FAILED" && (await countFailure(job, attempt.error, runner, retries));
    const last = counts && isExhausted(job.schedule, job.loop.retryPolicy(), Date.now());
    const step = runner.declined ? decideSuspect(job.suspicion) : decide(event, attempt, last, Date.now());
    if (step.action !== "pause") job.resume();
    switch (step.action) {
      case "ack":
        return true;
      case "deadLetter":
        // If shutdown aborted the handler, the message is redelivered instead.
        return !abort.signal.aborted && deadLetter(job, step.reason, step.cause);
      case "parking":
        job.schedule = emptySchedule; // an operator's retry starts a new period
        if (step.reason !== "CRASHED" || runner.periodMs === 0) return park(job, step.reason, step.cause);
        if (await deferSuspect(job, runner, step.cause)) return true;
        break;
      case "stop":
        return job.stopLoop(new ConfigError(messageOf(step.cause), { cause: step.cause }));
      case "retry":
        if (await backOff(job, step.cause, counts, retries)) return true;
        break;
      case "defer":
        if (await awaitSettlement(job, step.cause)) return true;
        break;
      case "pause":
        await pause(job, step.cause, retries);
        break;
      case "wait":
      case "isolate":
        await (step.action === "wait" ? poll(job, retries) : prepareIsolation(job));
    }
  }
}

/** Returns the logical time at which the message became runnable. */
function beginHistory({ history, schedule, from, loop: { circuit } }: Job): number {
  history.wasAtFault = schedule.atFault || (schedule.failures > 0 && circuit.workedAt > schedule.since);
  if (from === "parking") history.start = circuit.now(); // a parked message starts when it is due, not on arrival
  return history.start;
}

/** Backs off while another attempt holds the lease. */
async function poll(job: Job, retries: Retries): Promise<void> {
  if (retries.waits >= yieldAfterPolls) job.window.yield(job);
  await job.wait(delay(pollDelays, retries.waits++, Math.random()));
}

async function prepareIsolation(job: Job): Promise<void> {
  job.warn("message runs alone, because earlier attempts ended without an outcome");
  // The message may crash the worker, so let earlier acks be stored. A run that has lost its lease also gets the time to
  // claim its marker again.
  if (job.onLastTry()) await job.wait(settleTimeMs);
}

/** Logs a failed recovery lookup. An unavailable one is treated like an unavailable handler, so its message waits in place. */
function withLookupFailure(job: Job, attempt: Attempt): Attempt {
  if (attempt.outcome !== "IN_DOUBT" || attempt.cause === undefined) return attempt;
  if (isUnavailable(attempt.cause)) return { outcome: "FAILED", error: attempt.cause };
  job.warn("recovery lookup failed", { error: attempt.cause });
  return attempt;
}

function record(job: Job, attempt: Attempt, start: number, startedAt: number): void {
  const { loop } = job;
  const { outcome } = attempt;
  const completed = outcome === "GRANTED" || outcome === "UNPROTECTED";
  const applied = completed || (outcome === "UNDECIDED" && attempt.error instanceof WarifuError && attempt.error.applied);
  if (completed) loop.stats.applied++;
  if (outcome === "DUPLICATE") loop.stats.duplicates++;
  if (outcome === "FAILED") loop.stats.failures++;
  if (applied) {
    loop.circuit.succeeded(start);
    loop.circuit.workedAt = Math.max(loop.circuit.workedAt, startedAt);
  }
  if (applied || outcome === "FAILED") {
    job.ran = true;
    loop.handlerRuns++;
    if (job.suspicion !== "unsuspected") loop.suspects.remove(job.identity.id);
  }
}

/** Returns whether the failure counts towards `maxAttempts`. */
async function countFailure(job: Job, error: unknown, runner: AttemptRunner, retries: Retries): Promise<boolean> {
  if (isPermanent(error) || error instanceof IdentityLostError) return false;
  const { circuit, settings } = job.loop;
  retries.failures++;
  retries.waits = 0;
  const name = job.identity.id || (job.anonymous ??= crypto.randomUUID());
  let counts = circuit.failed(job.history, name, error, runner.outcomeUnknown);
  if (counts && settings.maxAttempts === 1 && settings.maxPauseMs !== 0) {
    // This failure would dead-letter the message at once, even if it is only the first sign of an outage. Wait briefly
    // to see whether other events fail too and open the circuit breaker.
    await job.wait(Math.min(settings.retryDelayMs / 2, pauseDelays[1]));
    counts = circuit.pause === undefined;
  }
  const [policy, { atFault }] = [job.loop.retryPolicy(), job.history];
  const costly = error instanceof HandlerTimeoutError || (!runner.rolledBack && !isRetryable(error));
  // A bad message must not use other events' outages to run more often than `maxAttempts`.
  counts ||= policy.periodMs > 0 && atFault && costly && !isUnavailable(error);
  const run = { start: runner.startedAt, now: Date.now(), isCostly: costly };
  if (counts) {
    job.schedule = afterFailure(job.schedule, policy, run, Math.random());
    beginMarkers(job, runner.record);
    await recordMarker(job);
  } else if (!atFault) {
    // The earlier failures were probably the start of this outage.
    [job.schedule, job.markers] = [emptySchedule, undefined];
  }
  job.schedule = { ...job.schedule, attempt: runner.number, atFault };
  return counts;
}

/** Waits after a handler failure. Returns whether it parked the message instead. */
async function backOff(job: Job, cause: unknown, counts: boolean, retries: Retries): Promise<boolean> {
  const { loop } = job;
  job.warn("handler failed", { attempt: Math.max(retries.failures, job.schedule.failures), counted: counts, error: cause });
  if (counts && loop.retryPolicy().periodMs > 0) return !loop.abort.signal.aborted && awaitSchedule(job, "HANDLER_FAILED", cause);
  const overflow = job.window.yield(job);
  const movable = job.orderKey === "" && job.from === "source";
  if (overflow && movable && !counts && (await tryPark(job, "HANDLER_FAILED", cause)) === true) return true;
  const uncountedMs = delay([loop.settings.retryDelayMs, retryDelayMaxMs], retries.failures - 1, Math.random());
  await awaitProbe(job, counts ? job.schedule.next - Date.now() : uncountedMs);
  return false;
}

/** Sleeps for `ms`. If the circuit is open, it waits instead for this job's turn to probe. */
async function awaitProbe(job: Job, ms: number): Promise<void> {
  const { circuit, stats } = job.loop;
  if (circuit.pause === undefined) {
    if (job.history.inPause !== true) await job.wait(ms); // a job whose pause has just ended has waited enough
    return;
  }
  const { resumed, intervalMs } = circuit.pause;
  stats.paused++;
  if (await circuit.turn.acquire([...job.interrupts, resumed.signal])) {
    await job.wait(intervalMs, resumed.signal);
    circuit.turn.release();
  }
  stats.paused--;
}

/** Waits after a failed claim, or for an unavailable function. Fetching stops meanwhile, unless only this event is affected. */
export async function pause(job: Job, cause: unknown, retries: Retries): Promise<void> {
  const serverDelayMs = retryAfterMs(cause);
  const persists = job.paused && retries.waits >= yieldAfterPauses && serverDelayMs === 0;
  if (!job.paused && !retries.blamed) {
    retries.accepted = job.loop.accepted();
    retries.waits = 0;
    job.pause(cause);
  } else if (persists && job.loop.accepted() > retries.accepted) {
    retries.blamed = true;
    job.resume();
    job.window.yield(job);
    job.warn(isUnavailable(cause) ? "a configured function is unavailable for one message" : "claims fail for one event", { error: messageOf(cause) });
  } else if (persists && !(cause instanceof WarifuError && cause.kind === "UNAVAILABLE")) {
    job.window.allowProbe();
  }
  await job.wait(Math.max(serverDelayMs, delay(pauseDelays, retries.waits++, Math.random())));
}
