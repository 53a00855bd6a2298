/** What a client knows of events by itself, while nobody can be asked. */

import { leaseClock } from "../runtime/clock.js";
import type { Claim, Digest, ProtectedGrant, Stored, WarifuEvent } from "../api/event.js";
import { eventKey } from "../encoding/map-key.js";
import { LeaseTable } from "./lease-table.js";
import { ActiveGrants } from "./active-grants.js";
import type { Policy } from "../api/policy.js";
import { CompletedCache, digestsMatch, copyOf, packDigests, windowOf } from "./completed-cache.js";
import type { RunLog } from "../journal/run-log.js";
import { storedOf } from "../journal/entry.js";
import type { ActiveGrant } from "./unprotected-runs.js";

/**
 * When to come back for an event that this client is working on itself, at most: most end
 * long before their lease does.
 */
const heldRetryAfterMs = 5000;
/** When to retry a claim whose decision needs the consumer's policy. */
const policyRetryAfterMs = 1000;
/** Stands in for the default lease where no policy was learned. */
const leaseUnknownMs = 30_000;

/** What it saw completed lately, and what it works on. */
export class LocalState {
  readonly #completed: CompletedCache;
  readonly #leases = new LeaseTable();
  /** Keys that the server recently declined to grant. */
  readonly #denied = new LeaseTable();
  readonly #grants = new ActiveGrants();
  readonly #runs: RunLog;

  constructor(memoryBytes: number, runs: RunLog) {
    this.#runs = runs;
    this.#completed = new CompletedCache(memoryBytes);
  }

  /** Remembers what an earlier process completed, that long ago. */
  restore(key: string, digests: readonly Digest[], stored: Stored, attemptId: string, ageMs: number): void {
    this.#completed.put(key, digests, { stored, attemptId, windowMs: windowOf({ windowMs: 0 }), ageMs: Math.max(0, ageMs) });
  }

  /** The answer to a claim, as far as it is known here. */
  decideLocally(key: string, event: WarifuEvent, attemptId: string, policy: Policy): Claim | undefined {
    const { digests = [] } = event;
    const base = { local: true, expiresAt: undefined };
    let cached = this.#completed.find(key, digests, policy);
    const run = this.#runs.finished(key);
    // The cache may have a body that the journal omitted.
    if (run?.completion !== undefined && (cached.found !== "SAME" || cached.stored.omitted !== "NONE")) {
      const runDigests = packDigests(run.digests);
      const same = digestsMatch(runDigests, digests, policy.acceptNoCommonScheme);
      if (!same && policy.version === "" && digestsMatch(runDigests, digests, true)) {
        // MISMATCH would dead-letter an event that the policy may accept.
        return { ...base, decision: "IN_PROGRESS", accepted: false, retryAfterMs: policyRetryAfterMs };
      }
      cached = same ? { found: "SAME", stored: copyOf(storedOf(run.completion)), attemptId: run.attemptId } : { found: "OTHER" };
    }
    if (cached.found === "OTHER") return { ...base, decision: "MISMATCH", accepted: false };
    if (cached.found === "SAME") {
      const ownAttempt = cached.attemptId === attemptId;
      return { ...base, decision: "DUPLICATE", accepted: true, stored: cached.stored, ownAttempt };
    }
    const hold = this.#leases.holder(key);
    if (hold === undefined || hold.attemptId === attemptId) return undefined;
    const retryAfterMs = Math.ceil(Math.min(hold.leftMs, heldRetryAfterMs));
    return { ...base, decision: "IN_PROGRESS", accepted: false, retryAfterMs };
  }

  /** Whether the event is cached as completed, or held by another attempt. */
  knows(key: string, attemptId: string, policy: Policy): boolean {
    if (this.#completed.has(key, policy)) return true;
    const hold = this.#leases.holder(key);
    return hold !== undefined && hold.attemptId !== attemptId;
  }

  /** The server recently declined to grant the key. */
  denied(key: string): boolean {
    return this.#denied.holder(key) !== undefined;
  }

  /** The lease that a redelivery saw was this grant's. */
  released(grant: ProtectedGrant): void {
    this.#denied.drop(eventKey(grant.consumer, grant.eventId), "");
  }

  /** Keeps what the server's answer tells of an event; `record` is what was to be recorded. */
  cacheDecision(active: ActiveGrant, record: Stored | undefined, claim: Claim, policy: Policy): void {
    if (claim.decision === "GRANTED") this.#denied.drop(active.key, "");
    if (claim.decision === "DUPLICATE") {
      // Another's attempt ID is told to nobody.
      this.#cacheCompletion(claim.ownAttempt ? active : { ...active, attemptId: "" }, claim.stored);
    } else if (claim.decision === "GRANTED" && claim.grant.recorded) {
      if (record !== undefined) this.#cacheCompletion(active, record);
    } else if (claim.decision === "GRANTED") {
      this.#grants.put(claim.grant, active);
      this.#leases.add(active.key, active.attemptId, claim.grant.leaseUntilMs);
    } else if (claim.decision === "IN_PROGRESS") {
      // The reply does not include the end of the lease, so assume a whole one.
      this.#denied.add(active.key, "", leaseClock() + Math.max(claim.retryAfterMs, policy.leaseDefaultMs || leaseUnknownMs));
    } else {
      this.#denied.add(active.key, "", leaseClock() + active.windowMs);
    }
  }

  /** Holds an event that is to run unprotected. Where the table is full, it is not tracked. */
  hold({ key, attemptId, holdMaxMs }: ActiveGrant): void {
    this.#leases.add(key, attemptId, leaseClock() + holdMaxMs);
  }

  /** See `FailOpen`. */
  ended(grant: ProtectedGrant, stored: Stored | undefined): void {
    const active = this.#grants.take(grant);
    if (active !== undefined) this.done(active, stored);
  }

  /** See `FailOpen`. */
  extended(grant: ProtectedGrant): void {
    const active = this.#grants.take(grant);
    if (active === undefined) return;
    this.#grants.put(grant, active);
    this.#leases.add(active.key, active.attemptId, grant.leaseUntilMs);
  }

  /**
   * Remembers the completion of a held event and lets go of it, in this order: there is no
   * moment at which it looks new. Without an outcome it only lets go.
   */
  done(active: ActiveGrant, stored: Stored | undefined): void {
    if (stored !== undefined) this.#cacheCompletion(active, stored);
    this.#leases.drop(active.key, active.attemptId);
  }

  #cacheCompletion({ key, digests, attemptId, windowMs }: ActiveGrant, stored: Stored): void {
    // Whoever completed is told of the body also where it was left out.
    const body = stored.omitted === "NONE" ? stored.body : new Uint8Array();
    this.#completed.put(key, digests, { stored: { ...stored, body }, attemptId, windowMs });
  }
}
