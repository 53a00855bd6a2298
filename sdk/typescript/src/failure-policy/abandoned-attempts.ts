/**
 * Releases attempts that had no effect but may hold a lease: abandoned attempts, and grants whose release failed. It
 * does so before a redelivery to this client is turned away, and on `close`.
 */

import type { Claim, ProtectedGrant, WarifuEvent } from "../api/event.js";
import { sanitizeCompletion } from "../transport/sanitize-completion.js";
import type { CallRunner } from "../retry/retry.js";
import type { ClaimCalls } from "../retry/claim-calls.js";
import type { LifecycleCalls } from "../retry/lifecycle-calls.js";
import type { Scope } from "../runtime/call-scope.js";
import { type Try, Failure } from "../transport/errors.js";
import type { Attempt } from "../transport/request.js";
import { type Abandoner, isTemporary } from "./abandoner.js";
import { PendingCompletions } from "./pending-completions.js";

/** The attempts that one claim tries to release on a server that cannot abandon them. */
const fallbackAttemptsMax = 8;

type Decide = (attempt: Attempt) => Promise<Try<Claim>>;
type Release = (scope: Scope, grant: ProtectedGrant) => Promise<Failure | undefined>;

export class AbandonedAttempts {
  readonly #abandoner: Abandoner;
  readonly #runner: CallRunner;
  readonly #claimCalls: ClaimCalls;
  readonly #lifecycleCalls: LifecycleCalls;
  readonly #release: Release;
  readonly #releases: PendingCompletions;

  constructor(runner: CallRunner, claimCalls: ClaimCalls, lifecycleCalls: LifecycleCalls, release: Release) {
    this.#abandoner = claimCalls.abandoner;
    this.#runner = runner;
    this.#claimCalls = claimCalls;
    this.#lifecycleCalls = lifecycleCalls;
    this.#release = release;
    this.#releases = new PendingCompletions(runner, release, true);
  }

  /**
   * Resends a failed release in the background. The retry queue was built for completions and requires one with every
   * grant, so this passes an empty completion.
   */
  async resend(grant: ProtectedGrant): Promise<void> {
    await this.#releases.retain(grant, (await sanitizeCompletion({})).prepared);
  }

  /** Resends failed releases for the last time. A lost release cannot repeat an effect, so a failure is only logged. */
  async close(): Promise<void> {
    const failure = await this.#releases.close();
    if (failure !== undefined) this.#runner.config.logger.warn("warifu: cannot release a grant", { error: failure.cause });
  }

  /**
   * Claims an event. If it is in progress or in doubt, this releases the client's attempts that had no effect, and
   * claims again. Claiming first avoids additional requests during an outage.
   */
  async claim(scope: Scope, event: WarifuEvent, attempt: Attempt, decide: Decide): Promise<Try<Claim>> {
    let abandoned = this.#abandoner.find(event);
    const unreleased = this.#releases.find(event)?.grant;
    const known = (): boolean => abandoned.length > 0 || unreleased !== undefined;
    // Such an attempt never finishes, so waiting is pointless.
    const claim = await decide(known() ? { ...attempt, waitMs: undefined } : attempt);
    if (claim instanceof Failure || claim.local) return claim;
    const inDoubt = claim.decision === "IN_DOUBT";
    if (inDoubt) abandoned = this.#abandoner.find(event); // the attempt in doubt may be the one that just got this answer
    if (!(inDoubt || claim.decision === "IN_PROGRESS") || !known()) return claim;
    let failure = unreleased && (await this.#release(scope, unreleased));
    if (!isTemporary(failure)) failure = await this.#abandoner.send(abandoned, scope.signal);
    if (failure && isTemporary(failure)) {
      // The doubt may be this client's own, so do not report it.
      if (inDoubt) return Object.assign(failure, { op: "claim", notApplied: true, onUnavailable: "FAIL_CLOSED" });
    } else if (failure !== undefined) {
      // The holder is probably the first attempt under HOLD, and the last under REGRANT.
      const untried = abandoned.filter((entry) => entry.tried !== true);
      for (const entry of untried.filter((_, i) => i < fallbackAttemptsMax - 1 || i === untried.length - 1)) {
        failure = await this.#withdraw(scope, event, { ...attempt, attemptId: entry.attemptId }, claim);
        if (failure !== undefined && failure.kind !== "STALE" && failure.kind !== "ATTEMPT_ENDED") {
          this.#runner.config.logger.warn("warifu: cannot release a grant", { consumer: event.consumer, error: failure.error() });
          break;
        }
        entry.tried = true; // it is still reported, because a newer server may answer later
      }
    }
    return decide({ ...attempt, failClosed: true });
  }

  /**
   * Releases the attempt's grant, if it has one, on a server that predates abandoning. That needs the fencing token.
   * While the lease is live, repeating the claim returns the token. For an event in doubt the token comes from
   * `lookup`, which needs an API key with the read scope.
   */
  async #withdraw(scope: Scope, event: WarifuEvent, attempt: Attempt, held: Claim): Promise<Failure | undefined> {
    const resend: Attempt = { ...attempt, waitMs: undefined, failClosed: true };
    const claim = held.decision === "IN_DOUBT" ? held : await this.#claimCalls.requestClaim(scope, event, resend, undefined);
    if (claim instanceof Failure) return claim;
    if (claim.decision !== "GRANTED" && claim.decision !== "IN_DOUBT") return undefined;
    const holder = claim.decision === "GRANTED" ? claim.grant : await this.#lifecycleCalls.lookup(scope, event.consumer, event.id);
    if (holder instanceof Failure) return holder;
    // Never release another attempt's grant. Also keep a grant that took over an expired lease. If it were released,
    // the next handler would see RELEASED instead of LEASE_LAPSED, and not learn that an earlier attempt may have run.
    if (holder.attemptId !== attempt.attemptId || holder.takeover === "LEASE_LAPSED") return undefined;
    const { consumer, id: eventId } = event;
    return this.#release(scope, { ...holder, consumer, eventId, leaseUntilMs: 0, recorded: false, unprotected: false });
  }
}
