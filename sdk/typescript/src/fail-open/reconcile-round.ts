/** One request of the reconciler, and what its answers settle. */

import type { Core } from "../retry/call-runner.js";
import { Failure, distrust, failedCall, failedItem, type Try } from "../transport/errors.js";
import { Evidence, ResultOmitted, Settlement as WireSettlement } from "../gen/warifu/v1/claim_pb.js";
import type { ReconcileItem, ReconcileResult } from "../gen/warifu/v1/claim_wire.js";
import { keyOf } from "../encoding/map-key.js";
import { checkVersion, stateOf } from "../transport/response.js";
import type { Run } from "../journal/run-log.js";
import { emptied, runAt } from "../journal/entry.js";
import type { Reconciled, Settlement } from "../api/settlement.js";
import { settlementOf } from "../api/settlement.js";
import type { Unprotected } from "./unprotected-runs.js";

/** How many runs one request carries at most, and how many bytes, one run excepted. */
const itemsMax = 500;
const bytesMax = 1 << 20;

/** What a round did. */
export interface Step {
  /** There may be runs left. */
  readonly more: boolean;
  /** There are fewer than before. */
  readonly settled: boolean;
  /** The request's failure, or at the end of a pass that of a run that stays. */
  readonly failure: Failure | undefined;
}

/**
 * The way through the journal. Rounds follow its order, pass by pass, so that what is not
 * settled now keeps nothing behind it waiting.
 */
export class Pass {
  /** The runs that were settled, by what came of them. */
  readonly counts: Partial<Record<Settlement, number>> = {};
  /** How many runs are settled that the journal has not forgotten yet. */
  ahead = 0;

  /** The last run that this pass has seen. */
  #after = 0;
  /** Why a run of this pass has to be sent again. */
  #kept: Failure | undefined;
  /** How many runs one request may carry. */
  #most = itemsMax;

  readonly #core: Core;
  readonly #unprotected: Unprotected;

  constructor(
    core: Core,
    unprotected: Unprotected,
  ) {
    this.#core = core;
    this.#unprotected = unprotected;
  }

  /**
   * Settles one request's worth of the journal. What fails stays there, and is sent again
   * in the next pass: it is settled once all the same.
   */
  async round(signal: AbortSignal): Promise<Step> {
    const runs = fitting(this.#unprotected.runs.pending(this.#after, this.#most));
    const last = runs.at(-1);
    if (last === undefined) {
      // Runs that began before others may have ended after them: a pass that did not see
      // the first run says nothing of the journal as a whole.
      const step = { more: this.#after > 0, settled: false, failure: this.#kept };
      this.#after = 0;
      this.#kept = undefined;
      return step;
    }
    const settled = await this.#exchange(runs, signal);
    if (settled instanceof Failure) {
      if (this.#past(runs.length, settled)) {
        this.#after = last.id;
        this.#kept = settled;
      }
      return { more: true, settled: false, failure: settled };
    }
    this.#after = last.id;
    this.#most = Math.min(itemsMax, 2 * this.#most);
    return { more: true, settled: settled.length > 0, failure: await this.#forget(settled) };
  }

  /**
   * Whether a pass goes on behind a request of so many runs that failed. Where one of them
   * may be why, it is looked for, in fewer and fewer runs, and left behind when it was sent
   * alone.
   */
  #past(runs: number, f: Failure): boolean {
    if (f.kind !== "INTERNAL" && f.kind !== "INVALID" && f.kind !== "REPLY") return false;
    this.#most = Math.max(1, Math.floor(runs / 2));
    return runs === 1;
  }

  /** Has the journal forget what is settled. */
  async #forget(settled: readonly Run[]): Promise<Failure | undefined> {
    if (settled.length === 0) return undefined;
    const forgotten = this.#unprotected.runs.settled(settled);
    this.#unprotected.closed = false; // there is room again
    this.ahead = 0;
    try {
      await forgotten;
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
  async #exchange(runs: readonly Run[], signal: AbortSignal): Promise<Try<Run[]>> {
    const results = await this.#send(
      runs.map((r) => r.item),
      signal,
    );
    if (results instanceof Failure) return results;
    const again: { run: Run; item: ReconcileItem }[] = [];
    const settled = runs.filter((run, i) => {
      const item = bareOf(run.item, results[i]);
      if (item === undefined) return this.#settle(run.item, results[i]);
      again.push({ run, item });
      return false;
    });
    if (again.length === 0) return settled;
    const insisted = await this.#send(
      again.map((a) => a.item),
      signal,
    );
    if (insisted instanceof Failure) {
      this.#kept = insisted;
      return settled;
    }
    return settled.concat(again.filter(({ item }, i) => this.#settle(item, insisted[i])).map((a) => a.run));
  }

  async #send(items: ReconcileItem[], signal: AbortSignal): Promise<Try<readonly ReconcileResult[]>> {
    const trip = this.#core.trip("reconcile", items.length);
    let results: readonly ReconcileResult[] = [];
    let fault: Failure | undefined;
    try {
      const reply = await this.#core.rpc.reconcile({ items }, { signal, timeoutMs: this.#core.config.tryTimeoutMs });
      results = reply.results;
      fault = checkVersion("reconcile", reply.protocolVersion);
      if (results.length !== items.length) fault ??= distrust("reconcile", "wrong number of results");
    } catch (e) {
      fault = failedCall("reconcile", e);
    }
    this.#core.tripEnded(trip, fault, signal.aborted);
    return fault ?? results;
  }

  /** Notes what became of one run; false when it has to be sent again. */
  #settle(item: ReconcileItem, answer: ReconcileResult | undefined): boolean {
    const { consumer, eventId, attemptId } = item;
    const told = { consumer, eventId, attemptId, ran: item.evidence === Evidence.RAN, at: new Date(runAt(item)) };
    const result = answer?.result;
    if (result?.case === "error") {
      const f = failedItem("reconcile", result);
      if (!refusedForGood(f)) {
        this.#kept = f;
        return false;
      }
      const error = f.error();
      this.#core.config.logger.warn("warifu: dropped an unprotected run that cannot be reconciled", { consumer, error });
      this.#tell({ ...told, settlement: "NOT_SETTLED", error });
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
      this.#kept = distrust("reconcile", "the result is empty or for another run");
      return false;
    }
    this.#tell({ ...told, settlement: settlementOf(a.settlement), state: stateOf(a.state), findingId: a.findingId });
    return true;
  }

  /** Counts a settlement and hands it to who wants to know, whose mistakes hurt nobody else. */
  #tell(is: Reconciled): void {
    this.counts[is.settlement] = (this.counts[is.settlement] ?? 0) + 1;
    this.ahead++;
    this.#unprotected.settled(keyOf(is.consumer, is.eventId));
    const { logger, onReconciled } = this.#core.config;
    const failed = (e: unknown): void => {
      // Its text may hold anything.
      logger.warn("warifu: onReconciled failed", { consumer: is.consumer, name: e instanceof Error ? e.name : typeof e });
    };
    try {
      const result: unknown = onReconciled?.(is);
      if (result instanceof Promise) result.catch(failed); // as of an async function
    } catch (e) {
      failed(e);
    }
  }
}

/** The runs that one request carries; at least one. */
function fitting(runs: readonly Run[]): readonly Run[] {
  let bytes = 0;
  const n = runs.findIndex((run, i) => (bytes += run.bytes) > bytesMax && i > 0);
  return n < 0 ? runs : runs.slice(0, n);
}

/** The run without what its completion left, where it was refused for that. */
function bareOf(item: ReconcileItem, answer: ReconcileResult | undefined): ReconcileItem | undefined {
  const { completion } = item;
  if (answer?.result.case !== "error" || completion === undefined) return undefined;
  const f = failedItem("reconcile", answer.result);
  if (completion.resultOmitted === ResultOmitted.UNPROTECTED || !refusedForGood(f) || !fieldOf(f).startsWith("completion")) {
    return undefined;
  }
  return { ...item, completion: emptied({ ...completion, resultOmitted: ResultOmitted.UNPROTECTED }) };
}

/**
 * Sending a run again can never help: it breaks a rule by itself, or its attempt is known
 * to have ended. A time that is in the server's future comes to pass; a key, a tenant and
 * a consumer can be put right, and until then the run is kept.
 */
function refusedForGood(f: Failure): boolean {
  return f.kind === "INVALID" ? fieldOf(f) !== "ran_at" : f.kind === "ATTEMPT_ENDED";
}

/** The field of a run that was refused, without the run's place in the request: "items[3].ran_at". */
function fieldOf(f: Failure): string {
  return f.field.replace(/^items\[\d+\]\./, "");
}
