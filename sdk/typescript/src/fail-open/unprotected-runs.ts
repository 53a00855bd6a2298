/**
 * The runs that nobody protects: those that are under way here, and how many of each
 * event the server has yet to hear of.
 */

import { WarifuError } from "../api/error.js";
import type { Digest, UnprotectedGrant, WarifuEvent } from "../api/event.js";
import { Evidence } from "../gen/warifu/v1/claim_pb.js";
import { eventKey, attemptKey } from "../encoding/map-key.js";
import type { Policy } from "../api/policy.js";
import { windowOf } from "./completed-cache.js";
import type { Run, RunLog } from "../journal/run-log.js";
import { timestampOf } from "../encoding/time.js";

/** Stands in for the maximum hold where none was learned. */
const holdUnknownMs = 24 * 3_600_000;

/**
 * What is kept beside the grant of an event whose consumer is FAIL_OPEN, or may turn out
 * to be, to be able to remember its completion. It does not change.
 */
export interface ActiveGrant {
  /** As of `keyOf`. */
  readonly key: string;
  readonly consumer: string;
  readonly eventId: string;
  readonly attemptId: string;
  /** Nothing of them is the caller's memory. */
  readonly digests: readonly Digest[];
  readonly windowMs: number;
  readonly holdMaxMs: number;
  /** 0: unknown. */
  readonly resultBytesMax: number;
}

/** Of an event that was frozen when its call began: see `frozen`. */
export function activeGrantOf(e: WarifuEvent, attemptId: string, policy: Policy): ActiveGrant {
  return {
    key: eventKey(e.consumer, e.id),
    consumer: e.consumer,
    eventId: e.id,
    attemptId,
    digests: e.digests ?? [],
    windowMs: windowOf(policy),
    holdMaxMs: policy.holdMaxMs > 0 ? policy.holdMaxMs : holdUnknownMs,
    resultBytesMax: policy.resultBytesMax,
  };
}

export function grantOf({ consumer, eventId, attemptId }: ActiveGrant): UnprotectedGrant {
  return { unprotected: true, consumer, eventId, attemptId };
}

/** A run under way. */
export interface OpenRun {
  readonly active: ActiveGrant;
  readonly run: Run;
}

export class UnprotectedRuns {
  /**
   * The last run that was to begin found no room in the journal. Then claims say so, so
   * that the server does not open for this client either.
   */
  journalFailed = false;

  readonly #open = new Map<string, OpenRun>();
  readonly #runsPerEvent = new Map<string, number>();

  constructor(readonly runs: RunLog) {}

  /** Notes that a run of an event is to be reconciled, or will be. */
  track(key: string): void {
    this.#runsPerEvent.set(key, (this.#runsPerEvent.get(key) ?? 0) + 1);
  }

  /** Notes that a run of an event is not to be reconciled any more. */
  untrack(key: string): void {
    const count = (this.#runsPerEvent.get(key) ?? 0) - 1;
    if (count > 0) this.#runsPerEvent.set(key, count);
    else this.#runsPerEvent.delete(key);
  }

  /** The server has yet to hear of a run of this event; without a key: of any. */
  has(key?: string): boolean {
    return key === undefined ? this.#runsPerEvent.size > 0 : this.#runsPerEvent.has(key);
  }

  /**
   * Journals a run before anybody acts, and returns what is held for it, or for the same
   * run where somebody was faster. When it rejects, nobody may act.
   */
  async begin(active: ActiveGrant, signal: AbortSignal | undefined): Promise<ActiveGrant> {
    const { key, consumer, eventId, attemptId, digests } = active;
    const evidence = Evidence.MAY_HAVE_RUN;
    const ranAt = timestampOf(Date.now());
    let run: Run;
    try {
      const item = { consumer, eventId, attemptId, digests: copyDigests(digests), evidence, ranAt };
      run = await this.runs.begin(item, signal);
      this.journalFailed = false;
    } catch (e) {
      if (signal?.aborted !== true) this.journalFailed = !(e instanceof WarifuError && e.kind === "INVALID");
      throw e;
    }
    this.track(key);
    const existing = this.#open.get(attemptKey(active));
    if (existing === undefined) {
      this.put({ active, run });
      return active;
    }
    this.untrack(key);
    await this.runs.discard(run);
    return existing.active;
  }

  put(r: OpenRun): void {
    this.#open.set(attemptKey(r.active), r);
  }

  /** What is held for a run under way. */
  find(runKey: string): ActiveGrant | undefined {
    return this.#open.get(runKey)?.active;
  }

  /** Takes a run out, so that it is ended by one caller only. */
  take(g: UnprotectedGrant): OpenRun | undefined {
    const runKey = attemptKey(g);
    const r = this.#open.get(runKey);
    this.#open.delete(runKey);
    return r;
  }

  /** The grants of runs that nobody ended. */
  openGrants(): UnprotectedGrant[] {
    return [...this.#open.values()].map((r) => grantOf(r.active));
  }
}

function copyDigests(digests: readonly Digest[]): { scheme: string; value: Uint8Array<ArrayBuffer> }[] {
  return digests.map(({ scheme, value }) => ({ scheme, value: new Uint8Array(value) }));
}
