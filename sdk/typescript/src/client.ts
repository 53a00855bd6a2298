/** The client: all calls, and their life. */

import { Asker } from "./ask.js";
import type { FailOpen } from "./away.js";
import { Breaker } from "./breaker.js";
import { Budget } from "./budget.js";
import type { CallOptions, ClaimOptions, Doer, Handler } from "./call.js";
import { Core } from "./core.js";
import { run, runAlone } from "./do.js";
import type { Claim, Completion, EventRecord, Grant, ProtectedGrant, Result, Stored, UnprotectedGrant, WarifuEvent } from "./event.js";
import { failOpenOf } from "./failopen.js";
import { Failure, answered, invalid, type Try } from "./failure.js";
import { Gate } from "./gate.js";
import { Keeper, Lease } from "./lease.js";
import type { Attempt, Draft } from "./message.js";
import { attemptOf, checkClaim, checkText, draftOf, frozen, tooLarge } from "./message.js";
import type { ClientOptions } from "./options.js";
import { configOf } from "./options.js";
import { Pending } from "./pending.js";
import { Policies } from "./policies.js";
import type { Policy } from "./policy.js";
import type { Scope } from "./scope.js";
import { unbounded } from "./scope.js";
import type { UnprotectedStats } from "./settlement.js";
import { handlerOf, spanOf, within } from "./tracing.js";
import type { Left } from "./transition.js";
import { Transitions, checkGrant } from "./transition.js";
import { type Way, wayOf } from "./way.js";

/**
 * Makes a client of one server for one tenant. It reports all faults of its options at
 * once, with a TypeError, and sends nothing, unless a journal has runs to reconcile: that
 * begins at once. A client is meant to be shared: calls that are made at the same time
 * travel together.
 */
export function createClient(options: ClientOptions = {}): Client {
  return new Client(options);
}

/** All calls of one client. See `createClient`. */
export class Client implements Doer, AsyncDisposable {
  readonly #core: Core;
  readonly #policies: Policies;
  readonly #asker: Asker;
  readonly #transitions: Transitions;
  readonly #pending: Pending;
  readonly #open: FailOpen;
  readonly #way: Way;
  readonly #gate = new Gate();
  #closing: Promise<void> | undefined;

  /** Use `createClient`. */
  constructor(options: ClientOptions) {
    const config = configOf(options);
    this.#way = wayOf(config);
    this.#core = new Core(config, this.#way.rpc, new Budget(config.delayMaxMs), new Breaker());
    this.#policies = new Policies(this.#core);
    this.#transitions = new Transitions(this.#core);
    this.#asker = new Asker(this.#core, (grant) => this.#giveBack(grant, null));
    this.#pending = new Pending(this.#core, (scope, grant, draft) => this.#completeProtected(scope, grant, draft));
    this.#open = failOpenOf(this.#core, this.#policies, this.#asker, this.#pending);
  }

  /**
   * Asks whether one new attempt may act on the event. The answer is data, whichever it
   * is; an error means that the question was not answered, and then nobody may act. A
   * grant is to be completed or released by its caller; see `do`, which does it, and
   * `hold`.
   *
   * Where nobody can be asked and the failure policy in force is FAIL_OPEN, the client
   * answers itself: DUPLICATE or MISMATCH for what it saw completed, IN_PROGRESS for what
   * it works on, and otherwise UNPROTECTED: the caller may act, without a lease or a
   * fence, and says with the grant what became of it. `complete` journals that the effect
   * finished, `release` that nothing happened; what nobody ends may have run. The journal
   * is reconciled when the server is back.
   */
  claim(event: WarifuEvent, options?: ClaimOptions): Promise<Claim> {
    return this.#gate.call("claim", options, (scope) => this.#decide(scope, event, attemptOf(options), undefined));
  }

  /**
   * Claims and, when granted, completes in one durable write. The grant then says
   * `recorded`. Called before the effect it makes the effect happen at most once; called
   * after it, a second effect is found out but not prevented.
   *
   * UNPROTECTED has no grant here: it is journaled as a run that may have happened.
   */
  record(event: WarifuEvent, completion: Completion, options?: ClaimOptions): Promise<Claim> {
    return this.#gate.call("claim", options, async (scope) => {
      const attempt = attemptOf(options);
      const fault = checkClaim(event, attempt);
      if (fault !== undefined) return fault;
      const asked = frozen(event);
      const draft = await draftOf("claim", completion);
      if (draft instanceof Failure) return draft;
      const answer = await this.#decide(scope, asked, attempt, draft);
      if (!tooLarge(answer, draft)) return answer;
      const smaller = await draftOf("claim", draft.stored, true);
      return smaller instanceof Failure ? smaller : this.#decide(scope, asked, attempt, smaller);
    });
  }

  /**
   * Runs the handler at most once at a time for the event, and not again once it has
   * completed. It claims, keeps the lease while the handler runs, and completes. Ack the
   * message when the result is `accepted`; `disposition` and `dispositionOf` say what else.
   *
   * The result is told apart by `decision`: GRANTED, this call ran the handler and its
   * completion is stored; DUPLICATE, it was done before; IN_PROGRESS, MISMATCH, IN_DOUBT,
   * TOO_OLD, the handler did not run; UNPROTECTED, it ran unprotected and that is
   * journaled. `stored.outcome` is REJECTED when a handler refused the event for good.
   *
   * It throws the handler's own error, or a `WarifuError` about the call: nack. With
   * `applied` set the handler ran and its outcome was not stored, or that is not known.
   * The exception is INVALID with the reason RESULT_OMITTED: the completion was invalid, and
   * the event was completed with its outcome only.
   *
   * A completion does not end with the caller's signal or `timeoutMs`: a caller that goes
   * away cannot lose it. While the server cannot be reached, or cannot say what it did,
   * the completion is sent again. `do` throws when the lease is over; the client then keeps
   * the completion in memory and resends it for up to 24 hours (64 MiB for all of them).
   * Until then a redelivery to this client sends it instead of running the handler.
   */
  do(event: WarifuEvent, handler: Handler, options?: ClaimOptions): Promise<Result> {
    const act = async (scope: Scope): Promise<Try<Result>> => {
      const claim = await this.#decide(scope, event, attemptOf(options), undefined);
      if (claim instanceof Failure) return claim;
      const acts = handlerOf(scope, handler);
      if (claim.decision === "GRANTED") return run(this.#hands(scope), scope, claim.grant, options, acts);
      if (claim.decision !== "UNPROTECTED") return claim;
      if (claim.grant !== undefined) return runAlone(this.#hands(scope), scope, claim.grant, acts);
      return answered("do", "UNAVAILABLE");
    };
    // Said by JavaScript's callers; a claim would wait for its lease to end.
    if (typeof handler !== "function") return Promise.reject(invalid("do", "handler", "a function").error());
    return this.#gate.call("do", options, (scope) => this.#core.traced(scope, "do", event.consumer, act));
  }

  /**
   * Stores the outcome of a granted attempt. When it resolves it is durable, and every
   * later claim is answered with it. STALE and RESULT_CONFLICT say that it was not stored;
   * sending the same completion again is always safe, and worth it after INTERNAL and
   * REPLY too. Unlike `do`, it does not keep resending after it has thrown.
   *
   * Of an unprotected grant it journals that the effect finished, asks nobody, and can be
   * done once; UNAVAILABLE says that the journal cannot be written, which leaves a run that
   * may have happened.
   */
  complete(grant: Grant, completion: Completion = {}, options?: CallOptions): Promise<void> {
    return this.#gate.call("complete", options, async (scope) => {
      const draft = await draftOf("complete", completion);
      const left = grant.unprotected
        ? await this.#completeAlone(scope, grant, draft)
        : await this.#completeProtected(scope, grant, draft);
      return left instanceof Failure ? left : undefined;
    });
  }

  /**
   * Lengthens the live lease of a grant: from now on by `leaseMs`, or by the consumer's
   * default. It returns the grant with its new end, which is never before the old one and
   * never beyond the consumer's maximum hold. STALE says that the lease was over, or that
   * somebody else owns the event.
   */
  extend(grant: ProtectedGrant, options?: CallOptions & { readonly leaseMs?: number }): Promise<ProtectedGrant> {
    return this.#gate.call("extend", options, (scope) => this.#extendProtected(scope, grant, options?.leaseMs));
  }

  /**
   * Keeps the lease of a grant, for callers that do not use `do`: `await using lease =
   * client.hold(claim.grant)`. `leaseMs` is as of the claim.
   */
  hold(grant: ProtectedGrant, options: { readonly signal?: AbortSignal; readonly leaseMs?: number } = {}): Lease {
    const keeping = {
      logger: this.#core.config.logger,
      extend: (g: ProtectedGrant, leaseMs: number | undefined, signal: AbortSignal) =>
        this.#closing === undefined
          ? this.#extendProtected({ ...unbounded, signal, deadline: g.leaseUntilMs }, g, leaseMs)
          : Promise.resolve(answered("extend", "CLOSED")), // the lease ends by itself
    };
    return new Lease(new Keeper(keeping, grant, options.leaseMs, options.signal), {
      complete: (g, completion) => this.complete(g, completion),
      release: (g) => this.release(g),
    });
  }

  /**
   * Gives a grant back without an outcome: the next claim is granted at once. Only a
   * caller who knows that nothing happened should release. Of an unprotected grant it
   * journals just that, and asks nobody.
   */
  release(grant: Grant, options?: CallOptions): Promise<void> {
    return this.#gate.call("release", options, (scope) => this.#releaseAny(scope, grant));
  }

  /** Reads what is kept of one event and changes nothing. Its state is ABSENT when nothing is. */
  lookup(consumer: string, eventId: string, options?: CallOptions): Promise<EventRecord> {
    return this.#gate.call("lookup", options, (scope) => this.#transitions.lookup(scope, consumer, eventId));
  }

  /**
   * The policy in force for a consumer. The first time it waits for the server's answer,
   * at most the time of one try; later it is at hand, and at most as old as the server
   * says (30 s). While the server cannot be asked, the last known policy holds. It throws
   * when none was ever learned, or the server now refuses to tell.
   *
   * The policies of 256 consumers are kept, each for an hour after its last use; beyond,
   * this call asks the server each time, and claims go by the client's own.
   */
  policy(consumer: string, options?: CallOptions): Promise<Policy> {
    return this.#gate.call("policy", options, async (scope) => {
      return checkText("policy", "consumer", consumer) ?? this.#policies.get(scope, consumer);
    });
  }

  /** How many runs this client made without protection, and what became of them. */
  unprotected(): UnprotectedStats {
    return this.#open.stats();
  }

  /**
   * Waits for the calls under way, handlers of `do` included, and refuses new ones with
   * CLOSED. To hurry it, abort the signals of the calls first. Then it resends pending
   * completions and reconciles unprotected runs, each for `closeTimeoutMs`. It throws a
   * `WarifuError` with the reason NOT_RECONCILED if runs remain, and otherwise NOT_RECORDED
   * if completions do. It may be called more than once, and comes to the same each time.
   */
  close(): Promise<void> {
    this.#closing ??= this.#end();
    return this.#closing;
  }

  async #end(): Promise<void> {
    await this.#gate.close();
    this.#core.life.abort();
    const unrecorded = await this.#pending.close();
    await this.#core.backgroundEnds();
    try {
      await this.#open.close();
    } catch (error) {
      // If both steps failed, the journal's error keeps its kind and reason, and has the other as its cause.
      if (unrecorded !== undefined && error instanceof Error) error.cause = unrecorded.error();
      throw error;
    } finally {
      this.#way.hangUp();
    }
    if (unrecorded !== undefined) throw unrecorded.error();
  }

  /** As `close`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #decide(scope: Scope, event: WarifuEvent, attempt: Attempt, record: Draft | undefined): Promise<Try<Claim>> {
    const fault = checkClaim(event, attempt);
    if (fault !== undefined) return Promise.resolve(fault);
    const asked = frozen(event);
    return this.#core.traced(scope, "claim", asked.consumer, (own) =>
      this.#pending.claim(own, asked, (closed) =>
        this.#open.decide(own, asked, closed ? { ...attempt, closed } : attempt, record),
      ),
    );
  }

  async #completeProtected(scope: Scope, grant: ProtectedGrant, draft: Try<Draft>): Promise<Try<Left>> {
    const complete = (own: Scope): Promise<Try<Left>> => this.#transitions.complete(own, grant, draft);
    const left = await this.#core.traced(scope, "complete", grant.consumer, complete);
    if (!(left instanceof Failure)) this.#open.ended(grant, left.stored);
    else if (left.kind === "STALE" || left.kind === "RESULT_CONFLICT") this.#open.ended(grant, undefined);
    return left;
  }

  #completeAlone(scope: Scope, grant: UnprotectedGrant, draft: Try<Draft>): Promise<Try<Stored>> {
    return this.#core.traced(scope, "complete", grant.consumer, () => this.#open.complete(grant, draft));
  }

  async #extendProtected(
    scope: Scope,
    grant: ProtectedGrant,
    leaseMs: number | undefined,
  ): Promise<Try<ProtectedGrant>> {
    const longer = await this.#transitions.extend(scope, grant, leaseMs);
    if (!(longer instanceof Failure)) this.#open.extended(longer);
    return longer;
  }

  async #releaseAny(scope: Scope, grant: Grant): Promise<Failure | undefined> {
    if (grant.unprotected) return checkGrant("release", grant) ?? this.#open.release(grant);
    const f = await this.#transitions.release(scope, grant);
    if (f === undefined) this.#open.released(grant);
    if (f === undefined || f.kind === "STALE") this.#open.ended(grant, undefined);
    return f;
  }

  #giveBack(grant: Grant, span: ReturnType<typeof spanOf>): Promise<Failure | undefined> {
    return this.#transitions.giveBack(grant, (scope) => this.#releaseAny(within(span, scope), grant));
  }

  /** What `do` needs, which also has scopes of its own: all of it is its call's. */
  #hands(call: Scope): Parameters<typeof run>[0] {
    const span = spanOf(call);
    return {
      core: this.#core,
      pending: this.#pending,
      complete: (scope, grant, draft) => this.#completeProtected(within(span, scope), grant, draft),
      extend: (scope, grant, leaseMs) => this.#extendProtected(within(span, scope), grant, leaseMs),
      giveBack: (grant) => this.#giveBack(grant, span),
      completeAlone: (grant, draft) => this.#completeAlone(call, grant, draft),
      endUnknown: (grant) => {
        this.#open.endUnknown(grant);
      },
    };
  }
}
