/**
 * What becomes of a claim. The server answers it; where nobody can be asked and the
 * failure policy in force is FAIL_OPEN, this client does: from what it remembers, from
 * what it holds itself, or with a run that is journaled and nobody protects.
 */

import type { Abandoned } from "./abandoned-attempts.js";
import type { Asker } from "../retry/claim-calls.js";
import { isShort } from "../retry/claim-calls.js";
import type { Core } from "../retry/call-runner.js";
import type { Op } from "../api/error.js";
import type { Claim, ProtectedGrant, Stored, UnprotectedGrant, WarifuEvent } from "../api/event.js";
import { Failure, answered, type Try } from "../transport/errors.js";
import { keyOf } from "../encoding/map-key.js";
import { journalError, memoryJournal } from "../journal/journal.js";
import type { Attempt, Draft } from "../transport/request.js";
import { encode } from "../transport/request.js";
import { Own } from "../fail-open/local-state.js";
import type { Pending } from "./pending-completions.js";
import type { Policies } from "./policy-cache.js";
import type { Policy } from "../api/policy.js";
import { Reconciler } from "../fail-open/reconcile.js";
import { Runs } from "../journal/run-log.js";
import { runAt, storedOf } from "../journal/entry.js";
import type { Scope } from "../runtime/call-scope.js";
import { ended } from "../runtime/call-scope.js";
import type { UnprotectedStats } from "../api/settlement.js";
import type { InHand, OpenRun } from "../fail-open/unprotected-runs.js";
import { runKeyOf } from "../encoding/map-key.js";
import { Unprotected, grantOf, inHandOf } from "../fail-open/unprotected-runs.js";

/** What is not asked of one claim. */
interface Question {
  readonly scope: Scope;
  readonly event: WarifuEvent;
  readonly key: string;
  readonly attempt: Attempt;
  /** The attempt as the caller made it. */
  readonly asked: Attempt;
  readonly record: Draft | undefined;
}

/** Applies the failure policy. The constructor throws a `WarifuError` if the journal is unreadable. */
export class FailureHandler {
  readonly #own: Own;
  readonly #unprotected: Unprotected;
  readonly #reconciler: Reconciler;

  readonly #core: Core;
  readonly #policies: Policies;
  readonly #asker: Asker;
  readonly #pending: Pending;
  readonly #abandoned: Abandoned;

  constructor(
    core: Core,
    policies: Policies,
    asker: Asker,
    pending: Pending,
    abandoned: Abandoned,
  ) {
    this.#core = core;
    this.#policies = policies;
    this.#asker = asker;
    this.#pending = pending;
    this.#abandoned = abandoned;
    this.#unprotected = new Unprotected(new Runs(core.config.journal ?? memoryJournal()));
    this.#own = new Own(core.config.memoryBytes, this.#unprotected.runs);
    this.#reconciler = new Reconciler(core, this.#unprotected);
    core.heard = () => {
      this.#reconciler.heard();
    };
    this.#recollect();
    if (this.#unprotected.waiting()) this.#reconciler.wake();
  }

  /** Remembers what an earlier process left in the journal: it was completed, and the server does not know of it. */
  #recollect(): void {
    for (const { item } of this.#unprotected.runs.pending(0, Infinity)) {
      const key = keyOf(item.consumer, item.eventId);
      this.#unprotected.waits(key);
      if (item.completion === undefined) continue;
      this.#own.recollect(key, item.digests, storedOf(item.completion), item.attemptId, Date.now() - runAt(item));
    }
  }

  /** Sends the claim, and applies the failure policy if the server gives no decision. */
  async decide(scope: Scope, event: WarifuEvent, asked: Attempt, record: Draft | undefined): Promise<Try<Claim>> {
    const known = this.#policies.use(event.consumer);
    const key = keyOf(event.consumer, event.id);
    const policy = this.#policies.inForce(event.consumer, known);
    const journaled = this.#journaled(key, event, asked, policy);
    if (journaled !== undefined) return journaled;
    let closed = this.#policies.own === "FAIL_CLOSED";
    if (policy.onUnavailable === "FAIL_OPEN") {
      // Where there will be no run, the server is not to journal one either.
      closed ||= this.#own.knows(key, asked.attemptId, policy) || this.#barred(key, event, asked) || this.#unprotected.closed;
    }
    const attempt = closed === asked.closed ? asked : { ...asked, closed };
    let answer = await this.#asker.ask(scope, event, attempt, record);
    if (attempt.waitMs === undefined && isShort(answer)) answer = await this.#asker.whole(scope, event, attempt, record, answer);
    if (answer instanceof Failure || answer.decision === "UNPROTECTED") {
      const settled = await this.#policies.settled(scope, event.consumer, known);
      const why = answer instanceof Failure ? answer : undefined;
      return this.#unanswered({ scope, event, key, attempt, asked, record }, settled, why);
    }
    // The policy may have come with the answer, as with a consumer's first claim.
    const now = this.#policies.inForce(event.consumer, known);
    // Another delivery may have failed open while this claim was in flight.
    const meanwhile = this.#journaled(key, event, asked, now);
    if (meanwhile !== undefined && answer.decision === "GRANTED") {
      if (!answer.grant.recorded) await this.#asker.giveBack(answer.grant, asked.ours);
      return meanwhile;
    }
    if (now.onUnavailable === "FAIL_OPEN" || this.#policies.learning(known)) {
      this.#own.note(inHandOf(event, asked.attemptId, now), record?.stored, answer, now);
    }
    return answer;
  }

  /**
   * Decides a claim for an event with an unreconciled run, which the server would grant again. The failure policy
   * does not matter: it may have changed since the run, or not be known yet.
   */
  #journaled(key: string, event: WarifuEvent, asked: Attempt, policy: Policy): Claim | undefined {
    return this.#unprotected.waiting(key) ? this.#own.recall(key, event, asked.attemptId, policy) : undefined;
  }

  /** The client knows that the event must not run unprotected. */
  #barred(key: string, event: WarifuEvent, asked: Attempt): boolean {
    return asked.closed || this.#own.denied(key) || this.#pending.find(event) !== undefined;
  }

  /** What is to become of a claim that has no answer, for a reason, or which the server answered with UNPROTECTED. */
  #unanswered(q: Question, policy: Policy, why: Failure | undefined): Try<Claim> | Promise<Try<Claim>> {
    const closed = policy.onUnavailable === "FAIL_CLOSED";
    if (why !== undefined) {
      const opens = !closed && why.unasked && q.scope.signal?.aborted !== true;
      return opens ? this.#failOpen(q, policy, why) : this.#failClosed(q, policy, why);
    }
    const told = new Failure("claim", "UNAVAILABLE");
    told.detail = "the store is unavailable";
    if (!closed || (this.#policies.own !== "FAIL_CLOSED" && policy.version === "")) return this.#failOpen(q, policy, told);
    // A server that does not know on_unavailable, or goes by another policy than the one
    // it told: a client is never looser than that.
    told.detail += ", and this client fails closed";
    return this.#failClosed(q, policy, told);
  }

  /** Says what holds beside a failure. */
  #failClosed(q: Question, policy: Policy, f: Failure): Failure {
    if (f.kind === "UNAVAILABLE") f.onUnavailable ??= f.unasked ? policy.onUnavailable : "FAIL_CLOSED";
    if (q.attempt.waitMs !== undefined) this.#asker.leave(q.event, q.attempt, q.record, f);
    if (q.attempt.ours && q.record === undefined && !f.notApplied) this.#abandoned.add(q.key, q.attempt.attemptId);
    return f;
  }

  /**
   * Answers a claim that nobody else could answer; `why` is how that was found, and the
   * failure where there is no room to journal the run.
   *
   * The attempt may have been granted without anybody knowing. It runs under the same
   * attempt ID: to reconcile the record's own attempt completes it.
   */
  async #failOpen(q: Question, policy: Policy, why: Failure): Promise<Try<Claim>> {
    const { event, key, attempt, record } = q;
    const answer = this.#own.recall(key, event, attempt.attemptId, policy);
    if (answer !== undefined) return answer;
    const run = { consumer: event.consumer, eventId: event.id, attemptId: attempt.attemptId };
    const first = this.#unprotected.find(runKeyOf(run)); // asked again
    if (first !== undefined) return unprotected(record === undefined ? first : undefined);
    if (this.#barred(key, event, q.asked)) return this.#failClosed(q, policy, staysClosed(why, "the event is known, so it does not fail open"));
    const own = inHandOf(event, attempt.attemptId, policy);
    this.#own.hold(own);
    let held: InHand;
    try {
      held = await this.#unprotected.begin(own, q.scope.signal);
    } catch (e) {
      this.#own.done(own, undefined);
      return this.#failClosed(q, policy, notBegun(q.scope, why, e));
    }
    if (record === undefined) return unprotected(held);
    // Whether the effect comes before or after a `record` is known to its caller alone,
    // who has said all there is to say: it may have run.
    this.endUnknown(grantOf(held));
    return unprotected(undefined);
  }

  /** Stops tracking a grant. `stored` is its result if it was completed. */
  ended(grant: ProtectedGrant, stored: Stored | undefined): void {
    this.#own.ended(grant, stored);
  }

  released(grant: ProtectedGrant): void {
    this.#own.released(grant);
  }

  extended(grant: ProtectedGrant): void {
    this.#own.extended(grant);
  }

  /** Journals that an unprotected run finished, and returns the result that reconciliation will store. */
  async complete(grant: UnprotectedGrant, draft: Try<Draft>): Promise<Try<Stored>> {
    const most = this.#unprotected.find(runKeyOf(grant))?.resultBytesMax ?? 0;
    if (draft instanceof Failure) return draft;
    const { stored, message } = most > 0 && draft.stored.body.length > most ? await encode(draft.stored, true) : draft;
    const f = await this.#end("complete", grant, async ({ run, inHand }) => {
      await this.#unprotected.runs.ran(run, message);
      this.#own.done(inHand, stored);
    });
    if (f !== undefined) return f;
    this.#reconciler.wake();
    return stored;
  }

  /** Journals that an unprotected run had no effect. */
  release(grant: UnprotectedGrant): Promise<Failure | undefined> {
    return this.#end("release", grant, async ({ run, inHand }) => {
      await this.#unprotected.runs.voided(run);
      this.#unprotected.settled(inHand.key);
      this.#own.done(inHand, undefined);
    });
  }

  /** Ends an unprotected run whose effect is unknown. */
  endUnknown(grant: UnprotectedGrant): void {
    const r = this.#unprotected.take(grant);
    try {
      if (r === undefined) throw stale("complete").error();
      this.#unprotected.runs.unknown(r.run);
      this.#own.done(r.inHand, undefined);
      this.#reconciler.wake();
    } catch (error) {
      // The journal takes it for unknown by itself, once this client is gone.
      if (r !== undefined) this.#unprotected.put(r);
      this.#core.config.logger.warn("warifu: cannot journal an unprotected run as unknown", { consumer: grant.consumer, error });
    }
  }

  /**
   * Ends a run of this client as `how` says. Where that cannot be journaled the run stays
   * under way, and may be ended again.
   */
  async #end(op: Op, grant: UnprotectedGrant, how: (r: OpenRun) => Promise<void>): Promise<Failure | undefined> {
    const r = this.#unprotected.take(grant);
    if (r === undefined) return stale(op);
    try {
      await how(r);
      return undefined;
    } catch (e) {
      this.#unprotected.put(r);
      const f = new Failure(op, "UNAVAILABLE");
      f.cause = e;
      return f;
    }
  }

  stats(): UnprotectedStats {
    const { waiting, ...stats } = this.#unprotected.runs.stats();
    return { ...stats, waiting: Math.max(0, waiting - this.#reconciler.ahead), settled: { ...this.#reconciler.settled } };
  }

  /** Reconciles and closes the journal. Throws a `WarifuError` if runs remain. */
  async close(): Promise<void> {
    for (const grant of this.#unprotected.left()) this.endUnknown(grant);
    const cause = await this.#reconciler.drain(this.#core.config.closeTimeoutMs);
    const { open, waiting } = this.stats(); // what could not even be written as unknown is still open
    const { runs } = this.#unprotected;
    const closed = await runs.close().then(
      () => undefined,
      (e: unknown) => journalError("BROKEN", "close failed", e),
    );
    if (open + waiting === 0) {
      if (closed !== undefined) throw closed;
      return;
    }
    const { place } = runs.journal;
    const where = place === "" ? "lost because the journal was in memory" : `kept in ${place} for the next client to reconcile`;
    const detail = `${String(open + waiting)} unprotected runs are not reconciled; they are ${where}`;
    throw journalError("NOT_RECONCILED", detail, cause?.error() ?? closed);
  }
}

function unprotected(inHand: InHand | undefined): Claim {
  const grant = inHand === undefined ? undefined : grantOf(inHand);
  return { decision: "UNPROTECTED", accepted: false, local: false, expiresAt: undefined, grant };
}

function stale(op: Op): Failure {
  const f = answered(op, "STALE");
  f.detail = "the unprotected run has ended or belongs to another client";
  return f;
}

/** The failure of a run that was not journaled. */
function notBegun(scope: Scope, why: Failure, e: unknown): Failure {
  if (scope.signal?.aborted === true) return ended(scope, "claim", !why.notApplied);
  why.cause = e;
  return staysClosed(why, e instanceof Error ? e.message : "cannot journal the run");
}

/** Adds to an outage why the claim does not fail open. */
function staysClosed(why: Failure, more: string): Failure {
  why.onUnavailable = "FAIL_CLOSED";
  why.detail = why.detail === "" ? more : `${why.detail}; ${more}`;
  return why;
}
