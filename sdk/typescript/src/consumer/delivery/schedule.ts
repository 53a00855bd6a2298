/**
 * Decides when a failed message runs again. A few quick attempts cannot tell a bad message from a database restart.
 * With a retry period, the loop therefore gives a message up only after it has failed for that long.
 */

import { delay, retryDelayMaxMs } from "./delays.js";

/** The backoff may exceed `retryDelayMaxMs`, up to this fraction of the time since the first failure. */
const elapsedDivisor = 15;
const latenessIgnoredMs = 1000;

/** The state of a message's retries, which outlasts a delivery. Times come from `Date.now`, and 0 means none. */
export interface Schedule {
  /** When the first failure that counts happened, plus the time by which runs were overdue. */
  readonly since: number;
  /** When the next run is due. */
  readonly next: number;
  /** The failures that count. */
  readonly failures: number;
  /** Those whose runs `maxAttempts` limits: they may have had an effect, or they held a slot until a time limit. */
  readonly costly: number;
  /** The grant that failed last, which workers of release 0.2.0 need to rule out a crash. */
  readonly attempt: number;
  /** See `Input.atFault`. */
  readonly atFault: boolean;
  /** The event's record has the schedule, or will once a save is resent. This is then only a cache. */
  readonly onRecord: boolean;
}

export const emptySchedule: Schedule = { since: 0, next: 0, failures: 0, costly: 0, attempt: 0, atFault: false, onRecord: false };

export interface RetryPolicy {
  /** With 0, only the number of failures matters. */
  readonly retryPeriodMs: number;
  readonly retryDelayMs: number;
  readonly maxAttempts: number;
}

interface Clock {
  readonly now: number;
  readonly random: number;
}

interface Failure {
  readonly lateMs: number;
  readonly costly: boolean;
}

/**
 * Whether costly failures count even during an outage, since each may repeat an effect. Without a period to spread them over, a
 * brief outage would use them all up.
 */
export function limitsCostlyRuns(policy: RetryPolicy): boolean {
  return policy.retryPeriodMs > 0;
}

/** Returns how much of a run's lateness extends the period. An outage or a missing worker must not use it up. */
function overdueMs(lateMs: number): number {
  return lateMs > latenessIgnoredMs ? lateMs : 0;
}

/** Returns the schedule after a failure that counts. `random` is in [0,1). */
export function withFailure(before: Schedule, policy: RetryPolicy, failure: Failure, worker: Clock): Schedule {
  const { lateMs, costly: isCostly } = failure;
  const { now, random } = worker;
  const { retryPeriodMs: periodMs, retryDelayMs: delayMs } = policy;
  const since = before.since === 0 ? now : before.since + overdueMs(lateMs);
  const costly = before.costly + Number(isCostly);
  const elapsed = now - since;
  let ms = delay([delayMs, Math.max(retryDelayMaxMs, periodMs > 0 ? elapsed / elapsedDivisor : 0)], before.failures, random);
  if (periodMs > elapsed) ms = Math.min(ms, periodMs - elapsed);
  if (isCostly) ms = Math.max(ms, costlyRunAtMs(policy, costly) - elapsed);
  return { ...before, since, costly, failures: before.failures + 1, next: Math.ceil(now + ms) };
}

/**
 * Returns how far into the period a run comes after this many costly failures. Each comes four times as late as the one
 * before, and the last one ends the period.
 */
function costlyRunAtMs({ retryPeriodMs, maxAttempts }: RetryPolicy, failures: number): number {
  return retryPeriodMs / 4 ** Math.max(maxAttempts - 1 - failures, 0);
}

export function isExhausted({ since, failures, costly }: Schedule, policy: RetryPolicy, now: number): boolean {
  const { retryPeriodMs, maxAttempts } = policy;
  return costly >= maxAttempts || (failures >= maxAttempts && (retryPeriodMs === 0 || now - since >= retryPeriodMs));
}

/** Returns the text to append to the identity header, which is also the note of a save. sdk/vectors/README.md defines it. */
export function encodeSchedule({ since, next, failures, costly, attempt, atFault, onRecord }: Schedule): string {
  if (next === 0) return "";
  return `&retry=${[since, next, failures, costly, attempt, Number(atFault)].join(".")}${onRecord ? "&saved=1" : ""}`;
}

/** Reads an identity header. It limits the times, which come from another machine's clock. */
export function decodeSchedule(header: string, now: number, periodMs: number): Schedule {
  const fields = new URLSearchParams(header);
  const field = fields.get("retry") ?? "";
  if (!/^(\d{1,15}\.){5}[01]$/.test(field)) return emptySchedule;
  const [since = 0, next = 0, failures = 0, costly = 0, attempt = 0, atFault] = field.split(".").map(Number);
  const latest = Math.ceil(now + periodMs);
  const flags = { atFault: atFault === 1, onRecord: fields.get("saved") === "1" };
  return { since: Math.min(since, now), next: Math.min(next, latest), failures, costly, attempt, ...flags };
}
