/** The rules for an unfinished record's crashes and retry schedule: what a gate accepts, and what a save stores. */

import type { Entry, Found, Micros, Progress } from "./record.js";
import { effectiveState, extendExpiry, lapsed, never, released, unfinished } from "./record.js";
import type { Reply } from "./transitions.js";

/** Makes a claim conditional on the record's progress. */
export interface Gate {
  readonly crashesMax: number;
  /** Accepts any progress. The grant starts with no crashes and no schedule. */
  readonly restart: boolean;
  /** Unless it is 0, it limits `restart` to the progress that the grant with this number has left. */
  readonly expectedAttempt: number;
}

/** An event's progress as a claim sees it. It has durations, because the caller's clock differs. */
export interface Standing {
  readonly crashes: number;
  /** The number of the record's latest grant. */
  readonly attempt: number;
  readonly age: Micros;
  /** 0 if the next run is due, or if `givenUp` is set. */
  readonly dueIn: Micros;
  readonly givenUp: boolean;
  readonly note: Uint8Array;
}

/** An owner's report that its attempt has failed. */
export interface Save {
  readonly attemptId: string;
  readonly fence: bigint;
  /** The time until the next run, or `never` if there is to be none. */
  readonly delay: Micros;
  readonly note: Uint8Array;
  /** Whether the same write releases the grant. */
  readonly release: boolean;
}

const none: Progress = { crashes: 0, reported: 0, at: undefined, notBefore: undefined, note: new Uint8Array() };

/** Whether the end of the latest attempt is known, from its holder or an operator. */
export function reported(entry: Entry): boolean {
  return entry.progress?.reported === entry.attempt;
}

/** Whether the stored progress has crashes or a schedule. */
export function holdsBack({ progress = none }: Entry): boolean {
  return progress.crashes > 0 || progress.notBefore !== undefined || progress.note.length > 0;
}

/** Returns the stored progress, with the latest grant added if it has crashed. */
function progressAt(entry: Entry, now: Micros): Progress | undefined {
  const crashed = (lapsed(entry, now) || entry.state === "IN_DOUBT") && !reported(entry);
  if (!crashed) return entry.progress;
  const stored = entry.progress ?? none;
  return { ...stored, crashes: stored.crashes + 1, at: Math.min(entry.leaseUntil, now) };
}

export function standingOf(entry: Entry, now: Micros): Standing {
  const { crashes, at = now, notBefore = now, note } = progressAt(entry, now) ?? none;
  const givenUp = notBefore === never;
  return { crashes, attempt: entry.attempt, age: now - at, dueIn: givenUp ? 0 : Math.max(0, notBefore - now), givenUp, note };
}

function restarts({ restart, expectedAttempt }: Gate, attempt: number): boolean {
  return restart && (expectedAttempt === 0 || expectedAttempt === attempt);
}

export function defers(gate: Gate, { crashes, attempt, dueIn, givenUp }: Standing): boolean {
  return !restarts(gate, attempt) && (crashes > gate.crashesMax || dueIn > 0 || givenUp);
}

/** Returns the progress that a takeover stores once it has passed the gate. That grant is the run that was due. */
export function progressPast(gate: Gate, found: Entry, now: Micros): Progress | undefined {
  const progress = restarts(gate, found.attempt) ? undefined : progressAt(found, now);
  if (progress?.at === undefined) return undefined; // no attempt has failed or crashed since the last retry
  return { ...progress, reported: 0, notBefore: undefined };
}

/** After an operator's retry the attempt counts as reported, so that its delayed save cannot undo the retry. */
export function progressAfterRetry(found: Entry): Progress {
  return { ...none, reported: found.attempt };
}

/** Applies a save. A grant fails only once, so a resent or delayed save undoes nothing. */
export function save(found: Found, s: Save, now: Micros): { readonly entry: Found; readonly reply: Pick<Reply, "status" | "state"> } {
  const owner = found?.attemptId === s.attemptId && found.fence === s.fence;
  if (!owner || !unfinished(found)) return { entry: found, reply: { status: "STALE", state: effectiveState(found, now) } };
  const entry = reported(found) ? found : failed(found, s, now);
  return { entry, reply: { status: "OK", state: effectiveState(entry, now) } };
}

function failed(found: Entry, s: Save, now: Micros): Entry {
  const progress: Progress = { crashes: 0, reported: found.attempt, at: now, notBefore: now + s.delay, note: s.note };
  const releases = s.release && found.state !== "RELEASED";
  return extendExpiry(releases ? released({ ...found, progress }, now) : { ...found, progress }, now);
}
