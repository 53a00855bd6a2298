/** Turns grants, counts and records into the evidence that the table in crash.ts reads. */

import type { CrashLevel } from "./input.js";
import type { Machine } from "./machine.js";
import { adoptSchedule, staysInPlace } from "./saved-schedule.js";

export const noCrash = 0;
/** The lease of attempt 1 has expired. */
export const firstCrash = 1;
/** A later lease has expired, or an inbox has an unfinished attempt. */
export const secondCrash = 2;
/** An isolated run has left an expired crash marker, or an inbox has three unfinished attempts. */
export const thirdCrash = 3;
/** The same, in the last try. */
export const lastTryCrash = 4;
export const parkAtCrashes = 3;

/** Whether the message has had its wait, so that a further crash dead-letters it. */
export function lastTry({ state }: Machine): boolean {
  return state.message.crashCopy || state.crashes.waited;
}

export function setLevel({ state }: Machine, level: CrashLevel): void {
  if (level !== state.crashes.level) state.crashes = { ...state.crashes, level };
}

export function assessGrant(m: Machine): void {
  const { state, input: { kind, attempt = 0, lapsed = false } } = m;
  state.evidence = { grant: kind, attempt };
  if (state.ran) return;
  if (kind === "counted") setLevel(m, levelOfCount(m));
  if (kind === "granted" && state.crashes.lapsed === undefined) {
    const explained = state.schedule.attempt > 0 && attempt === state.schedule.attempt + 1;
    // A grant describes only the attempt before it.
    state.crashes = { ...state.crashes, lapsed: lapsed || attempt > 2, explained };
    setLevel(m, levelOfGrant(m));
    if (mayHaveSavedSchedule(m)) state.evidence = { ...state.evidence, schedule: "unread" };
  }
  if (state.evidence.schedule === undefined) addMemory(m);
}

function mayHaveSavedSchedule(m: Machine): boolean {
  const { evidence, crashes, message } = m.state;
  if (message.doubtCopy && m.input.lapsed !== true) return false; // an operator's retry starts a new period
  if (evidence.attempt < 2 || crashes.explained || lastTry(m) || message.origin === "deadLetter") return false;
  return staysInPlace(m) || crashes.level === secondCrash;
}

/** Joins what the grant has shown with what the worker remembers. */
function addMemory(m: Machine): void {
  const level = Math.max(m.state.crashes.level, levelOfMemory(m));
  setLevel(m, level);
  if (level > secondCrash || (level === secondCrash && m.state.evidence.grant === "granted")) remember(m);
}

function levelOfGrant({ state, input }: Machine): CrashLevel {
  if (state.message.crashCopy) return secondCrash;
  if (input.lapsed !== true || state.crashes.explained) return noCrash;
  return state.evidence.attempt > 2 ? secondCrash : firstCrash;
}

/** Trusts a high count only in isolation, because it includes duplicates that are still running. */
function levelOfCount(m: Machine): CrashLevel {
  const { unfinished = 0 } = m.input;
  if (unfinished === 0) return noCrash;
  if (m.state.alone && lastTry(m) && unfinished > parkAtCrashes) return lastTryCrash;
  if (m.state.alone && !lastTry(m) && unfinished >= parkAtCrashes) return thirdCrash;
  return secondCrash;
}

function levelOfMemory(m: Machine): CrashLevel {
  const { level = noCrash, crashedAt = 0 } = m.worker.memory ?? {};
  const { retryAt } = m.state.message;
  const hasPeriod = m.policy.retryPeriodMs > 0;
  // Another worker may have cleared the event since, or a person may have published it again.
  if (!lastTry(m) && hasPeriod) return Math.min(level, secondCrash);
  if (!lastTry(m) || level === lastTryCrash) return level;
  const cameAfterLastTry = !hasPeriod && retryAt > 0 && retryAt < crashedAt;
  return cameAfterLastTry ? lastTryCrash : noCrash;
}

export function remember(m: Machine): void {
  const { level: known = noCrash, crashedAt = 0 } = m.worker.memory ?? {};
  const level = Math.max(known, m.state.crashes.level);
  const isFirstProof = level === thirdCrash && crashedAt === 0 && m.state.evidence.grant !== "counted";
  m.memory = { level, crashedAt: isFirstProof ? m.worker.now : crashedAt };
  m.signal("remember");
}

/**
 * Stores what a call has shown. An error of most calls counts as a missing record: at worst, a duplicate crashes one more
 * worker.
 */
export function addEvidence(m: Machine): void {
  const { state, input: { kind } } = m;
  const { evidence } = state;
  const { call, record } = evidence;
  if (call === "read-schedule") {
    if (kind === "found") state.crashes = { ...state.crashes, explained: true, level: noCrash };
    adoptSchedule(m);
    addMemory(m);
  } else if (call === "save-schedule") {
    state.evidence = { ...evidence, schedule: "resaved" };
  } else if (call === "isolate") {
    state.evidence = { ...evidence, isolated: true };
  } else if (kind === "errored" && (record === undefined || record === "tried")) {
    state.evidence = { ...evidence, incomplete: true };
  } else if (record === undefined) {
    const mayBeOwnRelease = state.crashes.explained || state.survived > 0;
    state.evidence = { ...evidence, marker: kind === "found" && !mayBeOwnRelease ? "found" : "absent" };
    state.survived = evidence.attempt;
  } else {
    state.evidence = { ...evidence, records: { ...evidence.records, [record]: finding(m) } };
  }
  if (state.evidence.records?.alone === "found") setLevel(m, Math.max(state.crashes.level, secondCrash));
}

function finding({ policy, state, worker, input: { kind, at = 0 } }: Machine): "absent" | "found" | "outdated" {
  const { call, record } = state.evidence;
  if (record === "tried" && kind === "absent") return "absent";
  if (call === "read-record" && kind !== "found") return "absent";
  if (call === "read-record" && record === "parked" && worker.now - at >= policy.retryPeriodMs) return "outdated";
  return "found";
}
