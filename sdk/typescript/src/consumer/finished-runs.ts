/**
 * A handler can finish after its event was granted again, and the server then refuses its completion. The worker keeps that
 * completion. If a later grant is its own, it stores the completion instead of repeating the effect.
 */

import type { Completion, Grant, WarifuEvent } from "../api/event.js";
import { BoundedMap } from "./bounded-map.js";

const runsMax = 1024;
/** Keeps a completion from outliving its record, whose ID could be used again. */
const ageMaxMs = 600_000;

interface Run {
  readonly completion: Completion;
  readonly digests: WarifuEvent["digests"];
  readonly attempt: number;
  readonly at: number;
}

/** Holds the completions that the server has not accepted. */
export class FinishedRuns {
  readonly #byEvent = new BoundedMap<Run>(runsMax);

  /** Ignores an unprotected run, because the journal keeps its completion. */
  put(event: WarifuEvent, grant: Grant, completion: Completion): void {
    if (grant.unprotected) return;
    this.#byEvent.set(keyOf(event), { completion, digests: event.digests, attempt: grant.attempt, at: Date.now() });
  }

  has(event: WarifuEvent): boolean {
    const run = this.#byEvent.get(keyOf(event));
    return run !== undefined && matches(run, event);
  }

  /** Returns the completion of an attempt that preceded `grant`. */
  before(event: WarifuEvent, grant: Grant): Completion | undefined {
    const run = this.#byEvent.get(keyOf(event));
    if (run === undefined || grant.unprotected) return undefined;
    if (grant.attempt > run.attempt && matches(run, event)) return run.completion;
    this.remove(event); // the event may have a new record
    return undefined;
  }

  remove(event: WarifuEvent): void {
    this.#byEvent.delete(keyOf(event));
  }
}

function matches(run: Run, event: WarifuEvent): boolean {
  return Date.now() - run.at <= ageMaxMs && textOf(run.digests) === textOf(event.digests);
}

export function keyOf({ consumer, id }: WarifuEvent): string {
  return `${consumer} ${id}`; // a consumer's name has no spaces
}

export function textOf(digests: WarifuEvent["digests"] = []): string {
  return digests.map(({ scheme, value }) => `${scheme} ${value.join()}`).join("\n");
}
