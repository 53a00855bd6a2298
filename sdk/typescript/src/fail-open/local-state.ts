/** What a client knows of events by itself, while nobody can be asked. */

import { leaseClock } from "../runtime/clock.js";
import type { Claim, Digest, ProtectedGrant, Stored, WarifuEvent } from "../api/event.js";
import { keyOf } from "../encoding/map-key.js";
import { Holding } from "./lease-table.js";
import { InHands } from "./active-grants.js";
import type { Policy } from "../api/policy.js";
import { Recent, agree, copyOf, textsOf, windowOf } from "./completed-cache.js";
import type { Runs } from "../journal/run-log.js";
import { storedOf } from "../journal/entry.js";
import type { InHand } from "./unprotected-runs.js";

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
export class Own {
  readonly #memory: Recent;
  readonly #holding = new Holding();
  /** Keys that the server recently declined to grant. */
  readonly #denied = new Holding();
  readonly #inHands = new InHands();
  readonly #runs: Runs;

  constructor(memoryBytes: number, runs: Runs) {
    this.#runs = runs;
    this.#memory = new Recent(memoryBytes);
  }

  /** Remembers what an earlier process completed, that long ago. */
  recollect(key: string, digests: readonly Digest[], stored: Stored, attemptId: string, ageMs: number): void {
    this.#memory.put(key, digests, { stored, attemptId, windowMs: windowOf({ windowMs: 0 }), ageMs: Math.max(0, ageMs) });
  }

  /** The answer to a claim, as far as it is known here. */
  recall(key: string, event: WarifuEvent, attemptId: string, policy: Policy): Claim | undefined {
    const { digests = [] } = event;
    const answer = { local: true, expiresAt: undefined };
    let memory = this.#memory.find(key, digests, policy);
    const run = this.#runs.finished(key);
    // The cache may have a body that the journal omitted.
    if (run?.completion !== undefined && (memory.found !== "SAME" || memory.stored.omitted !== "NONE")) {
      const ran = textsOf(run.digests);
      const same = agree(ran, digests, policy.acceptNoCommonScheme);
      if (!same && policy.version === "" && agree(ran, digests, true)) {
        // MISMATCH would dead-letter an event that the policy may accept.
        return { ...answer, decision: "IN_PROGRESS", accepted: false, retryAfterMs: policyRetryAfterMs };
      }
      memory = same ? { found: "SAME", stored: copyOf(storedOf(run.completion)), attemptId: run.attemptId } : { found: "OTHER" };
    }
    if (memory.found === "OTHER") return { ...answer, decision: "MISMATCH", accepted: false };
    if (memory.found === "SAME") {
      const ownAttempt = memory.attemptId === attemptId;
      return { ...answer, decision: "DUPLICATE", accepted: true, stored: memory.stored, ownAttempt };
    }
    const hold = this.#holding.held(key);
    if (hold === undefined || hold.attemptId === attemptId) return undefined;
    const retryAfterMs = Math.ceil(Math.min(hold.leftMs, heldRetryAfterMs));
    return { ...answer, decision: "IN_PROGRESS", accepted: false, retryAfterMs };
  }

  /** Whether the event is cached as completed, or held by another attempt. */
  knows(key: string, attemptId: string, policy: Policy): boolean {
    if (this.#memory.knows(key, policy)) return true;
    const hold = this.#holding.held(key);
    return hold !== undefined && hold.attemptId !== attemptId;
  }

  /** The server recently declined to grant the key. */
  denied(key: string): boolean {
    return this.#denied.held(key) !== undefined;
  }

  /** The lease that a redelivery saw was this grant's. */
  released(grant: ProtectedGrant): void {
    this.#denied.drop(keyOf(grant.consumer, grant.eventId), "");
  }

  /** Keeps what the server's answer tells of an event; `record` is what was to be recorded. */
  note(inHand: InHand, record: Stored | undefined, answer: Claim, policy: Policy): void {
    if (answer.decision === "GRANTED") this.#denied.drop(inHand.key, "");
    if (answer.decision === "DUPLICATE") {
      // Another's attempt ID is told to nobody.
      this.#remember(answer.ownAttempt ? inHand : { ...inHand, attemptId: "" }, answer.stored);
    } else if (answer.decision === "GRANTED" && answer.grant.recorded) {
      if (record !== undefined) this.#remember(inHand, record);
    } else if (answer.decision === "GRANTED") {
      this.#inHands.put(answer.grant, inHand);
      this.#holding.add(inHand.key, inHand.attemptId, answer.grant.leaseUntilMs);
    } else if (answer.decision === "IN_PROGRESS") {
      // The reply does not include the end of the lease, so assume a whole one.
      this.#denied.add(inHand.key, "", leaseClock() + Math.max(answer.retryAfterMs, policy.leaseDefaultMs || leaseUnknownMs));
    } else {
      this.#denied.add(inHand.key, "", leaseClock() + inHand.windowMs);
    }
  }

  /** Holds an event that is to run unprotected. Where the table is full, it is not tracked. */
  hold({ key, attemptId, holdMaxMs }: InHand): void {
    this.#holding.add(key, attemptId, leaseClock() + holdMaxMs);
  }

  /** See `FailOpen`. */
  ended(grant: ProtectedGrant, stored: Stored | undefined): void {
    const inHand = this.#inHands.take(grant);
    if (inHand !== undefined) this.done(inHand, stored);
  }

  /** See `FailOpen`. */
  extended(grant: ProtectedGrant): void {
    const inHand = this.#inHands.take(grant);
    if (inHand === undefined) return;
    this.#inHands.put(grant, inHand);
    this.#holding.add(inHand.key, inHand.attemptId, grant.leaseUntilMs);
  }

  /**
   * Remembers the completion of a held event and lets go of it, in this order: there is no
   * moment at which it looks new. Without an outcome it only lets go.
   */
  done(inHand: InHand, stored: Stored | undefined): void {
    if (stored !== undefined) this.#remember(inHand, stored);
    this.#holding.drop(inHand.key, inHand.attemptId);
  }

  #remember({ key, digests, attemptId, windowMs }: InHand, stored: Stored): void {
    // Whoever completed is told of the body also where it was left out.
    const body = stored.omitted === "NONE" ? stored.body : new Uint8Array();
    this.#memory.put(key, digests, { stored: { ...stored, body }, attemptId, windowMs });
  }
}
