/** The rules by which the in-memory test server reconciles unprotected runs with their events' records. */

import { type ClaimInput, claim } from "./claims.js";
import { mismatch } from "./digests.js";
import { type Entry, type Found, type Micros, type StoredResult, expired } from "./record.js";
import { transition } from "./transitions.js";

/** One unprotected run. If `evidence` is "RAN", `claim.record` holds the handler's result. */
export interface Run {
  readonly claim: ClaimInput;
  readonly evidence: "RAN" | "MAY_HAVE_RUN";
}

export type Settlement =
  | "COMPLETED"
  | "UNCHANGED"
  | "RECORDED"
  | "RAN_TWICE"
  | "CONFLICT"
  | "MAY_RUN_TWICE"
  | "CANNOT_TELL"
  | "UNKNOWN_RUN";

export interface Settled {
  readonly entry: Found;
  readonly settlement: Settlement;
}

/** Reports whether an operator must review the result. */
export function needsFinding(settlement: Settlement): boolean {
  return settlement !== "COMPLETED" && settlement !== "UNCHANGED" && settlement !== "RECORDED";
}

/** Reconciles a run with its event's record. Repeating a recorded run returns UNCHANGED. */
export function reconcile(found: Found, run: Run, now: Micros): Settled {
  const own = found?.attemptId === run.claim.attemptId;
  if (own && found.state === "FORGOTTEN") return { entry: found, settlement: "UNCHANGED" };
  if (found === undefined || (!own && (found.state === "FORGOTTEN" || expired(found, now)))) {
    return reconcileAbsent(found, run, now);
  }
  const settled = (settlement: Settlement): Settled => ({ entry: found, settlement });
  const differs = mismatch(found.digests, run.claim.digests, run.claim.acceptNoCommonScheme);
  if (own) return differs ? settled("CONFLICT") : reconcileOwnAttempt(found, run, now);
  // The takeover describes only the previous attempt, so the record cannot vouch for more than two.
  const neverStarted =
    found.state === "RELEASED" && found.abandoned === true && found.takeover !== "LEASE_LAPSED" && found.attempt <= 2;
  if (neverStarted && !differs && run.evidence === "RAN") {
    return { entry: claim(found, run.claim, now).entry, settlement: "RECORDED" };
  }
  if (found.state !== "COMPLETED") return settled("MAY_RUN_TWICE");
  if (differs) return settled("CONFLICT");
  return settled(run.evidence === "RAN" ? "RAN_TWICE" : "MAY_RUN_TWICE");
}

function reconcileAbsent(found: Found, run: Run, now: Micros): Settled {
  if (run.evidence !== "RAN") return { entry: found, settlement: "UNKNOWN_RUN" };
  if (now >= run.claim.insertBefore) return { entry: found, settlement: "CANNOT_TELL" };
  return { entry: claim(found, run.claim, now).entry, settlement: "RECORDED" };
}

/** Handles a run whose attempt was granted, although the client never received the grant. */
function reconcileOwnAttempt(found: Entry, run: Run, now: Micros): Settled {
  const result = run.claim.record;
  if (run.evidence !== "RAN" || result === undefined || found.state === "COMPLETED") {
    return { entry: found, settlement: "UNCHANGED" };
  }
  const { attemptId, fence } = found;
  const { entry } = transition(found, { kind: "COMPLETE", attemptId, fence, result }, now);
  return { entry, settlement: "COMPLETED" };
}

/** The result metadata key for the time of an unprotected run. Only results of unprotected runs have it. */
const unprotectedAt = "warifu.unprotected_at";

export function markUnprotected(result: StoredResult, at: Micros): StoredResult {
  const when = `${new Date(Math.floor(at / 1000)).toISOString().slice(0, 19)}Z`;
  const others = result.metadata.filter(([name]) => name !== unprotectedAt);
  const metadata = [...others, [unprotectedAt, when] as const];
  return { ...result, metadata: metadata.sort(([a], [b]) => (a < b ? -1 : 1)) };
}
