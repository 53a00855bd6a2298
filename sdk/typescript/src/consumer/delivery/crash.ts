/**
 * A crash interrupts every running handler, so it does not show which event caused it. The worker therefore runs each
 * interrupted event alone, and moves one only if it keeps crashing alone. Only the first claim after a crash sees the
 * expired lease, so workers also share records. Each duplicate would otherwise kill one more of them.
 *
 * A message that keeps killing its worker takes these steps, one in each delivery:
 *
 * - First crash: it keeps its grant, and runs once the other handlers have finished.
 * - Second crash: it is claimed again in isolation, and runs under the crash marker.
 * - Third crash: the marker has expired. The message is parked without a run, for the retry period.
 * - A crash in the last try, after that period: it is dead-lettered without a run.
 */

import { claim } from "./claim.js";
import { park } from "./copy.js";
import { firstCrash, lastTry, lastTryCrash, noCrash, parkAtCrashes, remember, secondCrash, setLevel, thirdCrash } from "./crash-evidence.js";
import { settleTimeMs } from "./delays.js";
import type { CrashRecord, Effect, EffectKind } from "./effect.js";
import { deadLetter } from "./give-up.js";
import type { Machine } from "./machine.js";
import { waitInPlace } from "./retry.js";
import { emptySchedule } from "./schedule.js";
import type { Evidence } from "./state.js";

/**
 * The table from the evidence of crashes to an action. The first row that matches applies. A row may ask for
 * more evidence, and the table is then read again. A record counts as found once it is written, and a marker if
 * it has expired. A new crash raises the level, so the table ends at one of its upper rows.
 */
export function admit(m: Machine): Effect {
  const { message, ran, alone, evidence: e, crashes: { level, explained, waited } } = m.state;
  const { records = {} } = e;
  const leased = e.grant === "granted";
  const replay = message.origin === "deadLetter";
  const hasPeriod = m.policy.retryPeriodMs > 0;
  // Earlier deliveries can have left records only after more than three attempts.
  const mayHaveRecords = leased && e.attempt > parkAtCrashes && !explained && !lastTry(m);
  // If no last try had begun, an expired marker is left from a duplicate or a lost release.
  const crashedAlone = e.marker === "found" && records.tried !== "absent";

  if (ran) return run(m);
  if (e.schedule !== undefined && e.schedule !== "settled") return checkSchedule(m);
  // Without a marker, a crash would go unnoticed.
  if (e.incomplete || (e.grant === "unprotected" && (level === secondCrash || lastTry(m)))) return m.await("claiming", { kind: "postpone" });

  // A replay's parked copy would crash the workers.
  if (level === lastTryCrash || (level === thirdCrash && replay)) return decline(m, "reject", "dead-letter");
  if (level === thirdCrash) return decline(m, "decline", "park");
  // The release hides the expired lease from the next worker.
  if (level === secondCrash && !alone && leased && !lastTry(m) && !records.alone) return gather(m, "write-record", "alone");
  // Claim in isolation, so that no other handler's crash expires the lease.
  if (level === secondCrash && !alone) return decline(m, "decline", "claim-alone");
  if (level === firstCrash && !e.isolated) return gather(m, "isolate");

  // The records of other deliveries.
  if (mayHaveRecords && level === noCrash && !records.alone) return gather(m, "read-record", "alone");
  if (mayHaveRecords && level > noCrash && hasPeriod && !replay && !records.parked) return gather(m, "read-record", "parked");
  if (records.parked === "outdated" && !records.waiting) return gather(m, "read-record", "waiting");
  if (records.parked === "found" || records.waiting === "found" || records.dead === "found") return countCrash(m);

  // An isolated run holds the crash marker. The event's own lease also expires after a handler's error.
  if (level === secondCrash && leased && !e.marker) return gather(m, "claim-marker");
  if (e.marker && lastTry(m) && hasPeriod && !replay && !records.tried) return gather(m, "write-record", "tried");
  if (crashedAlone && (replay || waited)) return countCrash(m);
  if (crashedAlone && message.crashCopy) return gather(m, "write-record", "dead");
  if (crashedAlone) return gather(m, "write-record", "parked");
  if (e.marker && message.crashCopy && !replay && !records.dead) return gather(m, "read-record", "dead");

  if (level > noCrash && leased && m.worker.cancelled) return decline(m, "decline", "claim-alone"); // the lease has ended
  return run(m);
}

function run(m: Machine): Effect {
  const { crashes, ran, evidence } = m.state;
  m.state.survived = evidence.attempt;
  return m.await("running", { kind: "run", lapsed: crashes.lapsed === true && !ran && evidence.grant === "granted" });
}

function decline(m: Machine, kind: EffectKind, next: NonNullable<Evidence["next"]>): Effect {
  if (next === "park" || next === "dead-letter") m.signal("delay-isolation");
  m.state.evidence = { ...m.state.evidence, next };
  return m.await("declining", { kind });
}

function gather(m: Machine, kind: EffectKind, record?: CrashRecord): Effect {
  m.state.evidence = { ...m.state.evidence, call: kind, record };
  return m.await("admitting", { kind, record });
}

/** See saved-schedule.ts. */
function checkSchedule(m: Machine): Effect {
  const { schedule, attempt } = m.state.evidence;
  if (schedule === "resaved") return decline(m, "decline", "wait");
  const [kind, number] = schedule === "unread" ? (["read-schedule", attempt - 1] as const) : (["save-schedule", attempt] as const);
  return { ...gather(m, kind), number };
}

function countCrash(m: Machine): Effect {
  setLevel(m, lastTry(m) ? lastTryCrash : thirdCrash);
  remember(m);
  return admit(m);
}

export function afterDecline(m: Machine): Effect {
  const { next, attempt } = m.state.evidence;
  if (next === "wait") return waitInPlace(m);
  if (next === "dead-letter") return deadLetter(m, "CRASHED");
  if (next === "park") {
    // Healthy events look like the cause while something else keeps killing the worker, so the last try comes only after
    // the retry period.
    const periodMs = m.policy.retryPeriodMs;
    m.state.schedule = periodMs > 0 ? { ...emptySchedule, next: Math.ceil(m.worker.now + periodMs), attempt } : emptySchedule;
    return park(m, "for-last-try");
  }
  m.signal("log-runs-alone");
  // A crash before the original's acknowledgement is stored would park the message twice. A run that has lost its lease also
  // gets the time to claim its marker again.
  return lastTry(m) ? m.wait("backoff", settleTimeMs) : claim(m);
}

export function awaitLastTry(m: Machine): Effect {
  const { kind, at = 0 } = m.input;
  const waitMs = m.policy.retryPeriodMs - (kind === "found" ? Math.max(m.worker.now - at, 0) : 0);
  if (waitMs > 0) m.signal("log-awaits-last-try", "yield");
  return m.wait("awaiting-last-try", waitMs);
}

export function beginLastTry(m: Machine): Effect {
  m.state.crashes = { ...m.state.crashes, waited: true, level: secondCrash };
  return claim(m);
}
