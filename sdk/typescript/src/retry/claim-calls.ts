/** Asks the server about claims: with others, or alone. */

import type { Answered } from "../batch/batcher.js";
import { Batcher } from "../batch/batcher.js";
import { leaseClock } from "../runtime/clock.js";
import type { Core } from "./call-runner.js";
import type { Claim, ProtectedGrant, WarifuEvent } from "../api/event.js";
import { Failure, failedItem, type Try } from "../transport/errors.js";
import type { ClaimResponse } from "../gen/warifu/v1/claim_wire.js";
import type { Attempt, Draft } from "../transport/request.js";
import { claimOf, sizeOfClaim } from "../transport/request.js";
import { readClaim } from "../transport/response.js";
import type { Scope } from "../runtime/call-scope.js";
import { scopeOf } from "../runtime/call-scope.js";

/** Bounds giving a grant back. */
export const releaseTimeoutMs = 5000;

/** One claim on its way. */
interface Item {
  readonly event: WarifuEvent;
  readonly attempt: Attempt;
  readonly record: Draft | undefined;
}

/** Asks about claims. */
export class Asker {
  readonly #claims: Batcher<Item, ClaimResponse, Claim>;

  readonly #core: Core;
  /** Gives a grant back; what fails is logged there. */
  readonly giveBack: (grant: ProtectedGrant, ours: boolean) => Promise<unknown>;

  constructor(
    core: Core,
    giveBack: (grant: ProtectedGrant, ours: boolean) => Promise<unknown>,
  ) {
    this.#core = core;
    this.giveBack = giveBack;
    this.#claims = new Batcher(core, {
      op: "claim",
      send: async (items, options) => {
        const request = { items: items.map((i) => claimOf(i.event, i.attempt, i.record, core.config.worker)) };
        const { results } = await core.rpc.batchClaim(request, options);
        return results.map(({ result: r }) => (r.case === "claim" ? r.value : failedItem("claim", r)));
      },
      read,
      orphan: (item, answer) => {
        this.#returnOrphan(item, read(item, answer));
      },
    });
  }

  /** Makes the claim, with others or alone. What has no room in a common reply is not in the answer: see `whole`. */
  ask(scope: Scope, event: WarifuEvent, attempt: Attempt, record: Draft | undefined): Promise<Try<Claim>> {
    const item = { event, attempt, record };
    if (attempt.waitMs !== undefined) return this.#alone(scope, item);
    return this.#claims.do(scope, item, sizeOfClaim(event, attempt, record, this.#core.config.worker));
  }

  /**
   * Makes one claim by itself: those that wait would hold up others. Whoever does nothing
   * under its attempt after a failure calls `leave`.
   */
  async #alone(scope: Scope, item: Item): Promise<Try<Claim>> {
    const { event, attempt, record } = item;
    let sentAtMs = 0;
    const reply = await this.#core.single(
      scope,
      "claim",
      (options) => {
        sentAtMs = leaseClock();
        return this.#core.rpc.claim(claimOf(event, attempt, record, this.#core.config.worker), options);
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
  async whole(scope: Scope, event: WarifuEvent, attempt: Attempt, record: Draft | undefined, without: Claim): Promise<Claim> {
    const closed = { ...attempt, closed: true }; // it is done: no server is to say UNPROTECTED
    const full = await this.#alone(scope, { event, attempt: closed, record });
    if (full instanceof Failure) this.leave(event, closed, record, full);
    else if (full.decision === "DUPLICATE" || full.decision === "GRANTED") return full;
    const error = full instanceof Failure ? full.error() : undefined;
    this.#core.config.logger.warn("warifu: cannot fetch a stored result", { consumer: event.consumer, error });
    return without;
  }

  /** Gives back what a lone claim that failed may have been granted without anybody knowing. */
  leave(event: WarifuEvent, attempt: Attempt, record: Draft | undefined, f: Failure): void {
    if (attempt.ours && record === undefined && !f.notApplied && this.#core.budget.spend(f)) this.#withdraw(event, attempt);
  }

  /**
   * Finds out, behind the back of the caller, what became of a claim without an answer,
   * and gives back what was granted. Sending it again finds out for certain, where a
   * look-up could come too early: what it is granted anew ends with the release, and the
   * earlier send, should it still arrive, is refused. It is a resend and has been paid for.
   */
  #withdraw(event: WarifuEvent, attempt: Attempt): void {
    // Nobody will run, and a server is not to journal that one may.
    const item = { event, attempt: { ...attempt, waitMs: undefined, closed: true }, record: undefined };
    const work = async (): Promise<void> => {
      const scope = scopeOf({ timeoutMs: releaseTimeoutMs });
      const answer = await this.#claims.do(scope, item, sizeOfClaim(event, attempt, undefined, this.#core.config.worker));
      scope.close();
      if (!(answer instanceof Failure)) {
        this.#returnOrphan(item, answer);
        return;
      }
      const fields = { consumer: event.consumer, error: answer.error() };
      this.#core.config.logger.warn("warifu: an abandoned claim may be granted", fields);
    };
    this.#core.background(work());
  }

  /**
   * Gives back a grant whose caller left before it came. Nobody acted under it, and nobody
   * can ask for it again: its attempt ID was never told. Left alone it would block the
   * event for a lease, or put it in doubt.
   */
  #returnOrphan(item: Item, claim: Try<Claim>): void {
    if (!item.attempt.ours) return;
    if (claim instanceof Failure || claim.decision !== "GRANTED" || claim.grant.recorded) return;
    this.#core.background(this.giveBack(claim.grant, true));
  }
}

/** It was left out because the bodies of one reply were too large together. */
export function isShort(claim: Try<Claim>): claim is Claim {
  return !(claim instanceof Failure) && claim.decision === "DUPLICATE" && claim.stored.omitted === "BATCH_BUDGET";
}

function read(item: Item, { reply, sentAtMs }: Answered<ClaimResponse>): Try<Claim> {
  const asked = { event: item.event, attemptId: item.attempt.attemptId, recording: item.record !== undefined };
  return readClaim(asked, reply, sentAtMs);
}
