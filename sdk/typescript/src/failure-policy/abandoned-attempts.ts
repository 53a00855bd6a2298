/**
 * Releases attempts that had no effect but may hold a lease: abandoned attempts, and grants whose release or save
 * failed. It does so before a redelivery to this client is turned away, and on `close`.
 */

import type { Claim, ProtectedGrant, WarifuEvent } from "../api/event.js";
import type { FailedRun } from "../api/progress.js";
import { sanitizeCompletion } from "../transport/sanitize-completion.js";
import type { CallRunner } from "../retry/retry.js";
import type { Scope } from "../runtime/call-scope.js";
import { type Try, Failure } from "../transport/errors.js";
import type { Attempt } from "../transport/request.js";
import { type Abandoner, isTemporary } from "./abandoner.js";
import { PendingCompletions } from "./pending-completions.js";

type Decide = (attempt: Attempt) => Promise<Try<Claim>>;
/** With `failed`, it is a save. */
type Release = (scope: Scope, grant: ProtectedGrant, failed?: FailedRun) => Promise<Failure | undefined>;

export class AbandonedAttempts {
  readonly #abandoner: Abandoner;
  readonly #runner: CallRunner;
  readonly #release: Release;
  readonly #releases: PendingCompletions;

  constructor(runner: CallRunner, abandoner: Abandoner, release: Release) {
    this.#abandoner = abandoner;
    this.#runner = runner;
    this.#release = release;
    this.#releases = new PendingCompletions(runner, (scope, grant, _, failed) => release(scope, grant, failed), true);
  }

  /**
   * Resends a failed release or save in the background. The retry queue was built for completions and requires one with
   * every grant, so this passes an empty completion.
   */
  async resend(grant: ProtectedGrant, failed?: FailedRun): Promise<void> {
    await this.#releases.retain(grant, (await sanitizeCompletion({})).prepared, failed);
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
    const unreleased = this.#releases.find(event);
    const known = (): boolean => abandoned.length > 0 || unreleased !== undefined;
    // Such an attempt never finishes, so waiting is pointless.
    const claim = await decide(known() ? { ...attempt, waitMs: undefined } : attempt);
    if (claim instanceof Failure || claim.local) return claim;
    const inDoubt = claim.decision === "IN_DOUBT";
    if (inDoubt) abandoned = this.#abandoner.find(event); // the attempt in doubt may be the one that just got this answer
    if (!(inDoubt || claim.decision === "IN_PROGRESS") || !known()) return claim;
    let failure = unreleased && (await this.#release(scope, unreleased.grant, unreleased.failed));
    if (!isTemporary(failure)) failure = await this.#abandoner.send(abandoned, scope.signal);
    if (inDoubt && failure && isTemporary(failure)) {
      // The doubt may be this client's own, so do not report it.
      return Object.assign(failure, { op: "claim", notApplied: true, onUnavailable: "FAIL_CLOSED" });
    }
    return decide({ ...attempt, failClosed: true });
  }
}
