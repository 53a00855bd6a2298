/** One request of the reconciler, and what its answers settle. */

import type { CallRunner } from "../retry/call-runner.js";
import { Failure, invalidResponse, rpcError, itemError, type Try } from "../transport/errors.js";
import { Evidence, ResultOmitted, Settlement as WireSettlement } from "../gen/warifu/v1/claim_pb.js";
import type { ReconcileItem, ReconcileResult } from "../gen/warifu/v1/claim_wire.js";
import { eventKey } from "../encoding/map-key.js";
import { checkVersion, stateOf } from "../transport/response.js";
import type { Run } from "../journal/run-log.js";
import { withoutResult, runAt } from "../journal/entry.js";
import type { Reconciled, Settlement } from "../api/settlement.js";
import { settlementOf } from "../api/settlement.js";
import type { UnprotectedRuns } from "./unprotected-runs.js";

/** How many runs one request carries at most, and how many bytes, one run excepted. */
const itemsMax = 500;
const bytesMax = 1 << 20;

/** What a round did. */
export interface RoundResult {
  /** There may be runs left. */
  readonly more: boolean;
  /** There are fewer than before. */
  readonly progressed: boolean;
  /** The request's failure, or at the end of a pass that of a run that stays. */
  readonly failure: Failure | undefined;
}

/**
 * The way through the journal. Rounds follow its order, pass by pass, so that what is not
 * settled now keeps nothing behind it waiting.
 */
export class ReconcilePass {
  /** The runs that were settled, by what came of them. */
  readonly counts: Partial<Record<Settlement, number>> = {};
  /** How many runs are settled that the journal has not forgotten yet. */
  unremoved = 0;

  /** The last run that this pass has seen. */
  #cursor = 0;
  /** Why a run of this pass has to be sent again. */
  #lastFailure: Failure | undefined;
  /** How many runs one request may carry. */
  #batchSize = itemsMax;

  readonly #runner: CallRunner;
  readonly #unprotected: UnprotectedRuns;

  constructor(
    runner: CallRunner,
    unprotected: UnprotectedRuns,
  ) {
    this.#runner = runner;
    this.#unprotected = unprotected;
  }

  /**
   * Settles one request's worth of the journal. What fails stays there, and is sent again
   * in the next pass: it is settled once all the same.
   */
  async round(signal: AbortSignal): Promise<RoundResult> {
    const runs = limitBytes(this.#unprotected.runs.pending(this.#cursor, this.#batchSize));
    const last = runs.at(-1);
    if (last === undefined) {
      // Runs that began before others may have ended after them: a pass that did not see
      // the first run says nothing of the journal as a whole.
      const step = { more: this.#cursor > 0, progressed: false, failure: this.#lastFailure };
      this.#cursor = 0;
      this.#lastFailure = undefined;
      return step;
    }
    const settled = await this.#reconcile(runs, signal);
    if (settled instanceof Failure) {
      if (this.#bisect(runs.length, settled)) {
        this.#cursor = last.id;
        this.#lastFailure = settled;
      }
      return { more: true, progressed: false, failure: settled };
    }
    this.#cursor = last.id;
    this.#batchSize = Math.min(itemsMax, 2 * this.#batchSize);
    return { more: true, progressed: settled.length > 0, failure: await this.#remove(settled) };
  }

  /**
   * Whether a pass goes on behind a request of so many runs that failed. Where one of them
   * may be why, it is looked for, in fewer and fewer runs, and left behind when it was sent
   * alone.
   */
  #bisect(runs: number, f: Failure): boolean {
    if (f.kind !== "INTERNAL" && f.kind !== "INVALID" && f.kind !== "REPLY") return false;
    this.#batchSize = Math.max(1, Math.floor(runs / 2));
    return runs === 1;
  }

  /** Has the journal forget what is settled. */
  async #remove(settled: readonly Run[]): Promise<Failure | undefined> {
    if (settled.length === 0) return undefined;
    const removal = this.#unprotected.runs.remove(settled);
    this.#unprotected.journalFailed = false; // there is room again
    this.unremoved = 0;
    try {
      await removal;
      return undefined;
    } catch (e) {
      // They may be sent once more after a restart.
      const f = new Failure("reconcile", "UNAVAILABLE");
      f.notApplied = true;
      f.cause = e;
      return f;
    }
  }

  /**
   * Sends runs and returns those that are settled. Runs whose completion is refused are
   * sent once more, without what it left: that they ran matters more.
   */
  async #reconcile(runs: readonly Run[], signal: AbortSignal): Promise<Try<Run[]>> {
    const results = await this.#send(
      runs.map((r) => r.item),
      signal,
    );
    if (results instanceof Failure) return results;
    const stripped: { run: Run; item: ReconcileItem }[] = [];
    const settled = runs.filter((run, i) => {
      const item = withoutRejectedResult(run.item, results[i]);
      if (item === undefined) return this.#handleResult(run.item, results[i]);
      stripped.push({ run, item });
      return false;
    });
    if (stripped.length === 0) return settled;
    const resent = await this.#send(
      stripped.map((a) => a.item),
      signal,
    );
    if (resent instanceof Failure) {
      this.#lastFailure = resent;
      return settled;
    }
    return settled.concat(stripped.filter(({ item }, i) => this.#handleResult(item, resent[i])).map((a) => a.run));
  }

  async #send(items: ReconcileItem[], signal: AbortSignal): Promise<Try<readonly ReconcileResult[]>> {
    const roundTrip = this.#runner.roundTrip("reconcile", items.length);
    let results: readonly ReconcileResult[] = [];
    let failure: Failure | undefined;
    try {
      const reply = await this.#runner.rpc.reconcile({ items }, { signal, timeoutMs: this.#runner.config.tryTimeoutMs });
      results = reply.results;
      failure = checkVersion("reconcile", reply.protocolVersion);
      if (results.length !== items.length) failure ??= invalidResponse("reconcile", "wrong number of results");
    } catch (e) {
      failure = rpcError("reconcile", e);
    }
    this.#runner.endRoundTrip(roundTrip, failure, signal.aborted);
    return failure ?? results;
  }

  /** Notes what became of one run; false when it has to be sent again. */
  #handleResult(item: ReconcileItem, response: ReconcileResult | undefined): boolean {
    const { consumer, eventId, attemptId } = item;
    const run = { consumer, eventId, attemptId, ran: item.evidence === Evidence.RAN, at: new Date(runAt(item)) };
    const result = response?.result;
    if (result?.case === "error") {
      const f = itemError("reconcile", result);
      if (!isPermanent(f)) {
        this.#lastFailure = f;
        return false;
      }
      const error = f.error();
      this.#runner.config.logger.warn("warifu: dropped an unprotected run that cannot be reconciled", { consumer, error });
      this.#report({ ...run, settlement: "NOT_SETTLED", error });
      return true;
    }
    const a = result?.value;
    if (
      a === undefined ||
      a.settlement === WireSettlement.UNSPECIFIED ||
      a.consumer !== consumer ||
      a.eventId !== eventId ||
      a.attemptId !== attemptId
    ) {
      this.#lastFailure = invalidResponse("reconcile", "the result is empty or for another run");
      return false;
    }
    this.#report({ ...run, settlement: settlementOf(a.settlement), state: stateOf(a.state), findingId: a.findingId });
    return true;
  }

  /** Counts a settlement and hands it to who wants to know, whose mistakes hurt nobody else. */
  #report(reconciled: Reconciled): void {
    this.counts[reconciled.settlement] = (this.counts[reconciled.settlement] ?? 0) + 1;
    this.unremoved++;
    this.#unprotected.untrack(eventKey(reconciled.consumer, reconciled.eventId));
    const { logger, onReconciled } = this.#runner.config;
    const failed = (e: unknown): void => {
      // Its text may hold anything.
      logger.warn("warifu: onReconciled failed", { consumer: reconciled.consumer, name: e instanceof Error ? e.name : typeof e });
    };
    try {
      const result: unknown = onReconciled?.(reconciled);
      if (result instanceof Promise) result.catch(failed); // as of an async function
    } catch (e) {
      failed(e);
    }
  }
}

/** The runs that one request carries; at least one. */
function limitBytes(runs: readonly Run[]): readonly Run[] {
  let bytes = 0;
  const n = runs.findIndex((run, i) => (bytes += run.bytes) > bytesMax && i > 0);
  return n < 0 ? runs : runs.slice(0, n);
}

/** The run without what its completion left, where it was refused for that. */
function withoutRejectedResult(item: ReconcileItem, response: ReconcileResult | undefined): ReconcileItem | undefined {
  const { completion } = item;
  if (response?.result.case !== "error" || completion === undefined) return undefined;
  const f = itemError("reconcile", response.result);
  if (completion.resultOmitted === ResultOmitted.UNPROTECTED || !isPermanent(f) || !fieldOf(f).startsWith("completion")) {
    return undefined;
  }
  return { ...item, completion: withoutResult({ ...completion, resultOmitted: ResultOmitted.UNPROTECTED }) };
}

/**
 * Sending a run again can never help: it breaks a rule by itself, or its attempt is known
 * to have ended. A time that is in the server's future comes to pass; a key, a tenant and
 * a consumer can be put right, and until then the run is kept.
 */
function isPermanent(f: Failure): boolean {
  return f.kind === "INVALID" ? fieldOf(f) !== "ran_at" : f.kind === "ATTEMPT_ENDED";
}

/** The field of a run that was refused, without the run's place in the request: "items[3].ran_at". */
function fieldOf(f: Failure): string {
  return f.field.replace(/^items\[\d+\]\./, "");
}
