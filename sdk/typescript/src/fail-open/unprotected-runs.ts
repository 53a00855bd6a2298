/** Tracks the unprotected runs in flight, and the number of unreconciled runs of each event. */

import { WarifuError } from "../api/error.js";
import type { Digest, UnprotectedGrant, WarifuEvent } from "../api/event.js";
import type { Policy } from "../api/policy.js";
import { attemptKey, eventKey } from "../encoding/map-key.js";
import { timestampOf } from "../encoding/time.js";
import { Evidence } from "../gen/warifu/v1/claim_pb.js";
import type { Run, RunLog } from "../journal/run-log.js";
import { copyDigests } from "../transport/request.js";
import { windowOf } from "./completed-cache.js";

/** Stands in for `Policy.holdMaxMs`, the limit on a grant's total duration, until the consumer's policy is loaded. */
const holdUnknownMs = 24 * 3_600_000;

/**
 * A grant whose handler is running. It has the data needed to cache the completion locally, so that the client can
 * recognize duplicates during an outage. It is kept only for consumers that may fail open.
 */
export interface ActiveGrant {
  /** The consumer and event ID, combined by `eventKey`. */
  readonly key: string;
  readonly consumer: string;
  readonly eventId: string;
  readonly attemptId: string;
  readonly digests: readonly Digest[];
  readonly windowMs: number;
  readonly holdMaxMs: number;
  /** 0 if the limit is unknown. */
  readonly resultBytesMax: number;
}

/** The result references the event's digests without copying them, so pass a private copy of the event (`copyEvent`). */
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

/** A run in flight. */
export interface OpenRun {
  readonly active: ActiveGrant;
  readonly run: Run;
}

export class UnprotectedRuns {
  /** True if the latest run could not be journaled. The client then cannot fail open, and asks the server not to either. */
  journalFailed = false;

  readonly #open = new Map<string, OpenRun>();
  readonly #runsPerEvent = new Map<string, number>();

  constructor(readonly runs: RunLog) {}

  /** Counts a run that will need reconciliation. */
  track(key: string): void {
    this.#runsPerEvent.set(key, (this.#runsPerEvent.get(key) ?? 0) + 1);
  }

  untrack(key: string): void {
    const count = (this.#runsPerEvent.get(key) ?? 0) - 1;
    if (count > 0) this.#runsPerEvent.set(key, count);
    else this.#runsPerEvent.delete(key);
  }

  /** Reports whether the event has an unreconciled run. Without a key, it checks all events. */
  has(key?: string): boolean {
    return key === undefined ? this.#runsPerEvent.size > 0 : this.#runsPerEvent.has(key);
  }

  /**
   * Journals a run before its effect starts, and returns its grant. If a concurrent call already began the same
   * attempt, it returns that call's grant instead. If the promise rejects, the caller must not process the event.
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

  put(openRun: OpenRun): void {
    this.#open.set(attemptKey(openRun.active), openRun);
  }

  find(runKey: string): ActiveGrant | undefined {
    return this.#open.get(runKey)?.active;
  }

  /** Removes and returns an open run, so that only one caller can end it. */
  take(g: UnprotectedGrant): OpenRun | undefined {
    const runKey = attemptKey(g);
    const openRun = this.#open.get(runKey);
    this.#open.delete(runKey);
    return openRun;
  }

  openGrants(): UnprotectedGrant[] {
    return [...this.#open.values()].map((openRun) => grantOf(openRun.active));
  }
}
