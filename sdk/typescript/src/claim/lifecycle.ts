/**
 * The steps of a claim's lifecycle: claim, extend, complete and release. Each step goes to the server or, for an
 * unprotected grant, to the journal, and updates the state that the failure policy uses.
 */

import type { Claim, Grant, ProtectedGrant, Stored, UnprotectedGrant, WarifuEvent } from "../api/event.js";
import { Abandoned } from "../failure-policy/abandoned-attempts.js";
import { FailureHandler } from "../failure-policy/failure-policy.js";
import { Pending, conclusive } from "../failure-policy/pending-completions.js";
import type { Policies } from "../failure-policy/policy-cache.js";
import type { Core } from "../retry/call-runner.js";
import { Asker } from "../retry/claim-calls.js";
import { type Left, Transitions, checkGrant } from "../retry/lifecycle-calls.js";
import type { Scope } from "../runtime/call-scope.js";
import { spanOf, within, withTrace } from "../tracing/tracing.js";
import { Failure, type Try } from "../transport/errors.js";
import { type Attempt, type Draft, checkClaim, frozen } from "../transport/request.js";

export class ClaimLifecycle {
  readonly calls: Transitions;
  readonly pending: Pending;
  readonly failures: FailureHandler;
  readonly #abandoned: Abandoned;
  readonly #core: Core;

  constructor(core: Core, policies: Policies) {
    this.#core = core;
    this.calls = new Transitions(core);
    const asker = new Asker(core, (grant, ours) => this.releaseUnused(grant, null, ours));
    this.pending = new Pending(core, (scope, grant, draft) => this.complete(scope, grant, draft));
    this.#abandoned = new Abandoned(core, asker, this.calls, this.release.bind(this));
    this.failures = new FailureHandler(core, policies, asker, this.pending, this.#abandoned);
  }

  /** Validates a claim and passes it through the abandoned attempts, the pending completions and the failure policy. */
  claim(scope: Scope, event: WarifuEvent, attempt: Attempt, record: Draft | undefined): Promise<Try<Claim>> {
    const fault = checkClaim(event, attempt);
    if (fault !== undefined) return Promise.resolve(fault);
    const asked = frozen(event);
    return this.#core.traced(scope, "claim", asked.consumer, (own) => {
      const sent = withTrace(attempt, spanOf(own));
      if (!this.#abandoned.has(asked)) return this.#claimWithPending(own, asked, sent, record);
      return this.#abandoned.claim(own, asked, sent, (next) => this.#claimWithPending(own, asked, next, record));
    });
  }

  #claimWithPending(scope: Scope, event: WarifuEvent, attempt: Attempt, record: Draft | undefined): Promise<Try<Claim>> {
    return this.pending.claim(scope, event, (closed) =>
      this.failures.decide(scope, event, closed ? { ...attempt, closed } : attempt, record),
    );
  }

  async complete(scope: Scope, grant: ProtectedGrant, draft: Try<Draft>): Promise<Try<Left>> {
    const complete = (own: Scope): Promise<Try<Left>> => this.calls.complete(own, grant, draft);
    const left = await this.#core.traced(scope, "complete", grant.consumer, complete);
    if (!(left instanceof Failure)) this.failures.ended(grant, left.stored);
    else if (left.kind === "STALE" || left.kind === "RESULT_CONFLICT") this.failures.ended(grant, undefined);
    return left;
  }

  completeUnprotected(scope: Scope, grant: UnprotectedGrant, draft: Try<Draft>): Promise<Try<Stored>> {
    return this.#core.traced(scope, "complete", grant.consumer, () => this.failures.complete(grant, draft));
  }

  async extend(
    scope: Scope,
    grant: ProtectedGrant,
    leaseMs: number | undefined,
  ): Promise<Try<ProtectedGrant>> {
    const longer = await this.calls.extend(scope, grant, leaseMs);
    if (!(longer instanceof Failure)) this.failures.extended(longer);
    return longer;
  }

  async release(scope: Scope, grant: Grant): Promise<Failure | undefined> {
    if (grant.unprotected) return checkGrant("release", grant) ?? this.failures.release(grant);
    const f = await this.calls.release(scope, grant);
    if (f === undefined) this.failures.released(grant);
    if (f === undefined || f.kind === "STALE") this.failures.ended(grant, undefined);
    return f;
  }

  /** A failed release is resent only if the attempt ID is ours: a caller may run a handler under its own ID again. */
  async releaseUnused(grant: Grant, span: ReturnType<typeof spanOf>, ours: boolean): Promise<Failure | undefined> {
    const f = await this.calls.giveBack(grant, (scope) => this.release(within(span, scope), grant));
    if (ours && !grant.unprotected && f !== undefined && !conclusive(f)) await this.#abandoned.resend(grant);
    return f;
  }

  /** Resends pending completions and releases, and then reconciles the journal. See `Client.close` for the errors. */
  async close(): Promise<void> {
    this.#core.life.abort();
    const unrecorded = await this.pending.close();
    await this.#core.backgroundEnds(() => this.#abandoned.close());
    try {
      await this.failures.close();
    } catch (error) {
      // If both steps failed, the journal's error keeps its kind and reason, and has the other as its cause.
      if (unrecorded !== undefined && error instanceof Error) error.cause = unrecorded.error();
      throw error;
    }
    if (unrecorded !== undefined) throw unrecorded.error();
  }
}
