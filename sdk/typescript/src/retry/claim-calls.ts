/** Sends claims with retries, and gives up grants that never reach their callers. */

import type { Claim, ProtectedGrant, WarifuEvent } from "../api/event.js";
import { type TimedResponse, Batcher } from "../batch/batch.js";
import { Abandoner } from "../failure-policy/abandoner.js";
import type { ClaimResponse } from "../gen/warifu/v1/claim_wire.js";
import type { Scope } from "../runtime/call-scope.js";
import { leaseClock } from "../runtime/clock.js";
import { type Try, Failure, itemsOf } from "../transport/errors.js";
import { type Attempt, type PreparedCompletion, claimRequest, sizeOfClaim } from "../transport/request.js";
import { doubts, readClaim } from "../transport/response.js";
import { stepsFound } from "../transport/step-messages.js";
import type { CallRunner } from "./retry.js";

interface Item {
  readonly event: WarifuEvent;
  readonly attempt: Attempt;
  readonly record: PreparedCompletion | undefined;
}

export class ClaimCalls {
  readonly abandoner: Abandoner;
  readonly #claims: Batcher<Item, ClaimResponse, Claim>;

  readonly #runner: CallRunner;
  /** Releases a grant for which no handler ran. If the release fails, it logs the error. */
  readonly releaseUnused: (grant: ProtectedGrant, generatedId: boolean) => Promise<unknown>;

  constructor(runner: CallRunner, releaseUnused: (grant: ProtectedGrant, generatedId: boolean) => Promise<unknown>) {
    this.#runner = runner;
    this.releaseUnused = releaseUnused;
    this.abandoner = new Abandoner(runner);
    this.#claims = new Batcher(runner, {
      op: "claim",
      send: async (items, options) => {
        const request = { items: items.map((item) => this.#request(item)) };
        return itemsOf<ClaimResponse>("claim", (await runner.rpc.batchClaim(request, options)).results);
      },
      read,
      orphan: (item, result) => {
        // A caller that chose the attempt ID can still use the grant.
        const { generatedId, attemptId } = item.attempt;
        if (generatedId && isUnusedGrant(read(item, result))) this.abandoner.abandon(item.event, attemptId);
      },
    });
  }

  #request({ event, attempt, record }: Item): ReturnType<typeof claimRequest> {
    attempt.sends++;
    return claimRequest(event, attempt, record, this.#runner.config.worker);
  }

  /** Sends a claim. If it is batched, a stored result may not fit in the response; `fetchOmittedResult` then gets it. */
  requestClaim(scope: Scope, event: WarifuEvent, attempt: Attempt, record: PreparedCompletion | undefined): Promise<Try<Claim>> {
    const item = { event, attempt, record };
    if (attempt.waitMs !== undefined) return this.#claimUnbatched(scope, item);
    return this.#claims.do(scope, item, sizeOfClaim(event, attempt, record, this.#runner.config.worker));
  }

  /**
   * Sends a claim as a separate request, because a long poll (`waitMs`) would delay its whole batch. A caller that
   * gives up on the attempt after a failure must call `abandonIfGranted`.
   */
  async #claimUnbatched(scope: Scope, item: Item): Promise<Try<Claim>> {
    let sentAtMs = 0;
    const reply = await this.#runner.callUnbatched(
      scope,
      "claim",
      (options) => {
        sentAtMs = leaseClock();
        return this.#runner.rpc.claim(this.#request(item), options);
      },
      item.attempt.waitMs,
    );
    return reply instanceof Failure ? reply : read(item, { reply, sentAtMs });
  }

  /**
   * Repeats a claim unbatched, to get the event's or a step's result, which did not fit in the batch response. If that fails,
   * returns `partial`, the response without the body. Returns a grant if the record has expired or was deleted in the
   * meantime.
   */
  async fetchOmittedResult(
    scope: Scope,
    event: WarifuEvent,
    attempt: Attempt,
    record: PreparedCompletion | undefined,
    partial: Claim,
  ): Promise<Claim> {
    const closed: Attempt = { ...attempt, failClosed: true, sends: 0 }; // an event that has run must not run unprotected
    const full = await this.#claimUnbatched(scope, { event, attempt: closed, record });
    if (!(full instanceof Failure) && (full.decision === "DUPLICATE" || full.decision === "GRANTED")) return full;
    if (partial.decision !== "GRANTED") this.abandonIfGranted({ event, attempt: closed, record }, full, false, true);
    const error = full instanceof Failure ? full.error() : undefined;
    this.#runner.config.logger.warn("warifu: cannot fetch a stored result", { consumer: event.consumer, error });
    return partial;
  }

  /**
   * Abandons a claim's attempt if one of its tries may get a grant that nobody receives. If the caller `runs` under the
   * attempt, that waits for its release.
   */
  abandonIfGranted(item: Item, result: Try<Claim>, runs: boolean, unbatched = item.attempt.waitMs !== undefined): void {
    const { event, attempt, record } = item;
    if (!attempt.generatedId || record !== undefined || !mayBeGranted(attempt, result)) return;
    if (runs) {
      this.abandoner.watch(attempt.attemptId);
      return;
    }
    // A batched claim's late response goes to the batcher's `orphan` instead.
    this.abandoner.abandon(event, attempt.attemptId, unbatched && result instanceof Failure);
  }
}

function mayBeGranted(attempt: Attempt, result: Try<Claim>): boolean {
  if (result instanceof Failure) return !result.notApplied;
  const { decision } = result;
  if (decision === "DUPLICATE") return false;
  // Without a doubt's details, the attempt in doubt may be this one, if a proxy resent it.
  return attempt.sends > 1 || decision === "UNPROTECTED" || (decision === "IN_DOUBT" && !doubts.has(result));
}

function isUnusedGrant(claim: Try<Claim>): boolean {
  return !(claim instanceof Failure) && claim.decision === "GRANTED" && !claim.grant.recorded;
}

/** Reports whether a duplicate's body or a step's result was omitted because the batch response was too large. */
export function isResultOmitted(claim: Try<Claim>): claim is Claim {
  if (claim instanceof Failure) return false;
  if (claim.decision === "DUPLICATE") return claim.stored.omitted === "BATCH_BUDGET";
  return stepsFound.get(claim)?.steps.some(({ omitted }) => omitted === "BATCH_BUDGET") === true;
}

function read(item: Item, { reply, sentAtMs }: TimedResponse<ClaimResponse>): Try<Claim> {
  const { event, attempt: { attemptId, gate }, record } = item;
  const sent = { event, attemptId, recording: record !== undefined, gated: gate !== undefined };
  return readClaim(sent, reply, sentAtMs);
}
