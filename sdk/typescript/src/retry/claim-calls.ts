/** Asks the server about claims: with others, or alone. */

import type { TimedResponse } from "../batch/batcher.js";
import { Batcher } from "../batch/batcher.js";
import { leaseClock } from "../runtime/clock.js";
import type { CallRunner } from "./call-runner.js";
import type { Claim, ProtectedGrant, WarifuEvent } from "../api/event.js";
import { Failure, itemError, type Try } from "../transport/errors.js";
import type { ClaimResponse } from "../gen/warifu/v1/claim_wire.js";
import type { Attempt, PreparedCompletion } from "../transport/request.js";
import { claimRequest, sizeOfClaim } from "../transport/request.js";
import { readClaim } from "../transport/response.js";
import type { Scope } from "../runtime/call-scope.js";
import { scopeOf } from "../runtime/call-scope.js";

/** Bounds giving a grant back. */
export const releaseTimeoutMs = 5000;

/** One claim on its way. */
interface Item {
  readonly event: WarifuEvent;
  readonly attempt: Attempt;
  readonly record: PreparedCompletion | undefined;
}

/** Asks about claims. */
export class ClaimCalls {
  readonly #claims: Batcher<Item, ClaimResponse, Claim>;

  readonly #runner: CallRunner;
  /** Gives a grant back; what fails is logged there. */
  readonly releaseUnused: (grant: ProtectedGrant, generatedId: boolean) => Promise<unknown>;

  constructor(
    runner: CallRunner,
    releaseUnused: (grant: ProtectedGrant, generatedId: boolean) => Promise<unknown>,
  ) {
    this.#runner = runner;
    this.releaseUnused = releaseUnused;
    this.#claims = new Batcher(runner, {
      op: "claim",
      send: async (items, options) => {
        const request = { items: items.map((i) => claimRequest(i.event, i.attempt, i.record, runner.config.worker)) };
        const { results } = await runner.rpc.batchClaim(request, options);
        return results.map(({ result: r }) => (r.case === "claim" ? r.value : itemError("claim", r)));
      },
      read,
      orphan: (item, result) => {
        this.#releaseOrphan(item, read(item, result));
      },
    });
  }

  /** Makes the claim, with others or alone. What has no room in a common reply is not in the answer: see `whole`. */
  requestClaim(scope: Scope, event: WarifuEvent, attempt: Attempt, record: PreparedCompletion | undefined): Promise<Try<Claim>> {
    const item = { event, attempt, record };
    if (attempt.waitMs !== undefined) return this.#claimUnbatched(scope, item);
    return this.#claims.do(scope, item, sizeOfClaim(event, attempt, record, this.#runner.config.worker));
  }

  /**
   * Makes one claim by itself: those that wait would hold up others. Whoever does nothing
   * under its attempt after a failure calls `leave`.
   */
  async #claimUnbatched(scope: Scope, item: Item): Promise<Try<Claim>> {
    const { event, attempt, record } = item;
    let sentAtMs = 0;
    const reply = await this.#runner.callUnbatched(
      scope,
      "claim",
      (options) => {
        sentAtMs = leaseClock();
        return this.#runner.rpc.claim(claimRequest(event, attempt, record, this.#runner.config.worker), options);
      },
      attempt.waitMs,
    );
    return reply instanceof Failure ? reply : read(item, { reply, sentAtMs });
  }

  /**
   * Asks alone for a duplicate whose body did not fit into a common reply. When it cannot
   * be had, the answer stands without it. When the record has expired or was forgotten in
   * between, the event is this attempt's to act on.
   */
  async fetchOmittedResult(scope: Scope, event: WarifuEvent, attempt: Attempt, record: PreparedCompletion | undefined, partial: Claim): Promise<Claim> {
    const closed: Attempt = { ...attempt, failClosed: true }; // it is done: no server is to say UNPROTECTED
    const full = await this.#claimUnbatched(scope, { event, attempt: closed, record });
    if (full instanceof Failure) this.withdrawIfUnknown(event, closed, record, full);
    else if (full.decision === "DUPLICATE" || full.decision === "GRANTED") return full;
    const error = full instanceof Failure ? full.error() : undefined;
    this.#runner.config.logger.warn("warifu: cannot fetch a stored result", { consumer: event.consumer, error });
    return partial;
  }

  /** Gives back what a lone claim that failed may have been granted without anybody knowing. */
  withdrawIfUnknown(event: WarifuEvent, attempt: Attempt, record: PreparedCompletion | undefined, f: Failure): void {
    if (attempt.generatedId && record === undefined && !f.notApplied && this.#runner.budget.spend(f)) this.#withdraw(event, attempt);
  }

  /**
   * Finds out, behind the back of the caller, what became of a claim without an answer,
   * and gives back what was granted. Sending it again finds out for certain, where a
   * look-up could come too early: what it is granted anew ends with the release, and the
   * earlier send, should it still arrive, is refused. It is a resend and has been paid for.
   */
  #withdraw(event: WarifuEvent, attempt: Attempt): void {
    // Nobody will run, and a server is not to journal that one may.
    const item: Item = { event, attempt: { ...attempt, waitMs: undefined, failClosed: true }, record: undefined };
    const work = async (): Promise<void> => {
      const scope = scopeOf({ timeoutMs: releaseTimeoutMs });
      const result = await this.#claims.do(scope, item, sizeOfClaim(event, attempt, undefined, this.#runner.config.worker));
      scope.close();
      if (!(result instanceof Failure)) {
        this.#releaseOrphan(item, result);
        return;
      }
      const fields = { consumer: event.consumer, error: result.error() };
      this.#runner.config.logger.warn("warifu: an abandoned claim may be granted", fields);
    };
    this.#runner.background(work());
  }

  /**
   * Gives back a grant whose caller left before it came. Nobody acted under it, and nobody
   * can ask for it again: its attempt ID was never told. Left alone it would block the
   * event for a lease, or put it in doubt.
   */
  #releaseOrphan(item: Item, claim: Try<Claim>): void {
    if (!item.attempt.generatedId) return;
    if (claim instanceof Failure || claim.decision !== "GRANTED" || claim.grant.recorded) return;
    this.#runner.background(this.releaseUnused(claim.grant, true));
  }
}

/** It was left out because the bodies of one reply were too large together. */
export function isResultOmitted(claim: Try<Claim>): claim is Claim {
  return !(claim instanceof Failure) && claim.decision === "DUPLICATE" && claim.stored.omitted === "BATCH_BUDGET";
}

function read(item: Item, { reply, sentAtMs }: TimedResponse<ClaimResponse>): Try<Claim> {
  const sent = { event: item.event, attemptId: item.attempt.attemptId, recording: item.record !== undefined };
  return readClaim(sent, reply, sentAtMs);
}
