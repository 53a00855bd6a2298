/**
 * Keeps the crashes and the retry schedule of an inbox event. A failure or a crash rolls back the event's own record, so they
 * are in a side row of the inbox table. This file does not import the inbox, so that bundling the consumer loop does not pull
 * it in.
 */

import type { WarifuEvent } from "../api/event.js";
import type { FailedRun, Gate, Progress } from "../api/progress.js";
import { eventTimeSkewMaxMs } from "../api/validate.js";
import type { Database } from "./executor.js";

/** The content of a side row. Its times are Unix milliseconds of the workers' clocks, as in the note. */
export interface Attempts {
  /** The attempts that have begun and not ended, including any that are running. */
  readonly crashes: number;
  /** The number of the latest attempt, and that of the latest that has failed. */
  readonly attempt: number;
  readonly reported: number;
  /** When the latest attempt began or failed. It is 0 in a row of release 0.2.0. */
  readonly at: number;
  readonly notBefore: number;
  readonly note: string;
}

/**
 * The rows of distinct events. Each method has its own transaction. Neither retries a failed commit, which could count an
 * attempt twice.
 */
export interface SideRows {
  /** Locks the rows, and writes what `change` returns for each event, if anything. `change` runs again after a conflict. */
  update(change: (row: Attempts, index: number) => Attempts | undefined, signal: AbortSignal): Promise<void>;
  delete(signal: AbortSignal): Promise<void>;
}

/** A registered symbol works across copies of the package and survives `{ ...inbox }`. */
export const sideRowKey: unique symbol = Symbol.for("warifu.sideRow");

/** Only an inbox from `createInbox` has side rows. */
export interface HasSideRows {
  readonly [sideRowKey]?: (pool: Database, ...events: Pick<WarifuEvent, "consumer" | "id">[]) => SideRows;
}

/** Takes the place of the next run's time. */
const givenUp = -1;
const empty: Attempts = { crashes: 0, attempt: 0, reported: 0, at: 0, notBefore: 0, note: "" };

export function progressOf({ crashes, attempt, at, notBefore, note }: Attempts, now: number): Progress {
  const progress = { crashes, attempt, givenUp: notBefore === givenUp, note };
  // It was written by a clock that was ahead, which must not prolong a wait.
  if (at - now > eventTimeSkewMaxMs) return { ...progress, ageMs: now, dueInMs: 0 };
  return { ...progress, ageMs: Math.max(now - at, 0), dueInMs: Math.max(notBefore - now, 0) };
}

/**
 * Applies the gate. Unless that defers the attempt, it returns a row that counts it as a crash. That lasts until `failed` or
 * `withdrawn` changes the row.
 */
export function begin(stored: Attempts, gate: Gate, now: number): { found: Progress; row?: Attempts } {
  const restarts = gate.restart && (gate.expectedAttempt === 0 || gate.expectedAttempt === stored.attempt);
  const row = restarts ? { ...empty, attempt: stored.attempt } : stored;
  const found = progressOf(row, now);
  if (found.crashes > gate.crashesMax || found.dueInMs > 0 || found.givenUp) return { found };
  const attempt = row.attempt + 1;
  return { found: { ...found, attempt }, row: { ...row, crashes: row.crashes + 1, attempt, at: now, notBefore: 0 } };
}

/** Applies a report, unless it is resent or a later attempt has begun. */
export function failed(row: Attempts, attempt: number, { due, giveUp, note }: FailedRun, now: number): Attempts | undefined {
  if (attempt !== row.attempt || attempt === row.reported) return undefined;
  return { crashes: 0, attempt, reported: attempt, at: now, notBefore: giveUp ? givenUp : Math.max(now, due), note };
}

/** Ends an attempt whose handler has not run. */
export function withdrawn(row: Attempts): Attempts | undefined {
  return row.crashes > 0 ? { ...row, crashes: row.crashes - 1 } : undefined;
}

/** Returns all but the crashes. sdk/vectors/README.md defines it. */
export function encodeAttempts({ attempt, reported, at, notBefore, note }: Attempts): string {
  return `${[attempt, reported, at, notBefore].join(".")} ${note}`;
}

/** Takes an unreadable text for an empty one, which blocks no event. */
export function decodeAttempts(count: number, text: string): Attempts {
  const crashes = count > 0 ? count : 0;
  const [, numbers, note = ""] = /^((?:-?\d+\.){3}-?\d+)(?: (.*))?$/s.exec(text) ?? [];
  const [attempt = 0, reported = 0, at = 0, notBefore = 0] = numbers?.split(".").map(Number) ?? [];
  return { crashes, attempt, reported, at, notBefore, note };
}
