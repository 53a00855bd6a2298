/**
 * The runs that nobody protects: those that are under way here, and how many of each
 * event the server has yet to hear of.
 */

import { WarifuError } from "../api/error.js";
import type { Digest, UnprotectedGrant, WarifuEvent } from "../api/event.js";
import { Evidence } from "../gen/warifu/v1/claim_pb.js";
import { keyOf, runKeyOf } from "../encoding/map-key.js";
import type { Policy } from "../api/policy.js";
import { windowOf } from "./completed-cache.js";
import type { Run, Runs } from "../journal/run-log.js";
import { instantOf } from "../encoding/time.js";

/** Stands in for the maximum hold where none was learned. */
const holdUnknownMs = 24 * 3_600_000;

/**
 * What is kept beside the grant of an event whose consumer is FAIL_OPEN, or may turn out
 * to be, to be able to remember its completion. It does not change.
 */
export interface InHand {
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
export function inHandOf(e: WarifuEvent, attemptId: string, policy: Policy): InHand {
  return {
    key: keyOf(e.consumer, e.id),
    consumer: e.consumer,
    eventId: e.id,
    attemptId,
    digests: e.digests ?? [],
    windowMs: windowOf(policy),
    holdMaxMs: policy.holdMaxMs > 0 ? policy.holdMaxMs : holdUnknownMs,
    resultBytesMax: policy.resultBytesMax,
  };
}

export function grantOf({ consumer, eventId, attemptId }: InHand): UnprotectedGrant {
  return { unprotected: true, consumer, eventId, attemptId };
}

/** A run under way. */
export interface OpenRun {
  readonly inHand: InHand;
  readonly run: Run;
}

export class Unprotected {
  /**
   * The last run that was to begin found no room in the journal. Then claims say so, so
   * that the server does not open for this client either.
   */
  closed = false;

  readonly #open = new Map<string, OpenRun>();
  readonly #keys = new Map<string, number>();

  constructor(readonly runs: Runs) {}

  /** Notes that a run of an event is to be reconciled, or will be. */
  waits(key: string): void {
    this.#keys.set(key, (this.#keys.get(key) ?? 0) + 1);
  }

  /** Notes that a run of an event is not to be reconciled any more. */
  settled(key: string): void {
    const left = (this.#keys.get(key) ?? 0) - 1;
    if (left > 0) this.#keys.set(key, left);
    else this.#keys.delete(key);
  }

  /** The server has yet to hear of a run of this event; without a key: of any. */
  waiting(key?: string): boolean {
    return key === undefined ? this.#keys.size > 0 : this.#keys.has(key);
  }

  /**
   * Journals a run before anybody acts, and returns what is held for it, or for the same
   * run where somebody was faster. When it rejects, nobody may act.
   */
  async begin(inHand: InHand, signal: AbortSignal | undefined): Promise<InHand> {
    const { key, consumer, eventId, attemptId, digests } = inHand;
    const evidence = Evidence.MAY_HAVE_RUN;
    const ranAt = instantOf(Date.now());
    let run: Run;
    try {
      const item = { consumer, eventId, attemptId, digests: copies(digests), evidence, ranAt };
      run = await this.runs.begin(item, signal);
      this.closed = false;
    } catch (e) {
      if (signal?.aborted !== true) this.closed = !(e instanceof WarifuError && e.kind === "INVALID");
      throw e;
    }
    this.waits(key);
    const first = this.#open.get(runKeyOf(inHand));
    if (first === undefined) {
      this.put({ inHand, run });
      return inHand;
    }
    this.settled(key);
    await this.runs.voided(run);
    return first.inHand;
  }

  put(r: OpenRun): void {
    this.#open.set(runKeyOf(r.inHand), r);
  }

  /** What is held for a run under way. */
  find(runKey: string): InHand | undefined {
    return this.#open.get(runKey)?.inHand;
  }

  /** Takes a run out, so that it is ended by one caller only. */
  take(g: UnprotectedGrant): OpenRun | undefined {
    const runKey = runKeyOf(g);
    const r = this.#open.get(runKey);
    this.#open.delete(runKey);
    return r;
  }

  /** The grants of runs that nobody ended. */
  left(): UnprotectedGrant[] {
    return [...this.#open.values()].map((r) => grantOf(r.inHand));
  }
}

function copies(digests: readonly Digest[]): { scheme: string; value: Uint8Array<ArrayBuffer> }[] {
  return digests.map(({ scheme, value }) => ({ scheme, value: new Uint8Array(value) }));
}
