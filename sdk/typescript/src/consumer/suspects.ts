/** Shares a suspicion between the deliveries of one event. */

import type { Suspicion } from "./crash.js";

const suspectsMax = 1024;

interface Verdict {
  readonly suspicion: "crashedOften" | "crashedParked";
  /** When the loop saw the lapsed lease, in Unix milliseconds; 0 for an inbox. */
  readonly lapsedAt: number;
}

interface Suspect {
  readonly suspicion: Suspicion;
  readonly quarantined: boolean;
  /** In Unix milliseconds; 0 if it is unknown. */
  readonly parkedAt: number;
  readonly leased: boolean;
}

/**
 * The events that this loop has moved because of crashes. Only the first delivery of an event
 * sees its lapsed lease, so a duplicate would crash the worker again.
 */
export class Suspects {
  readonly #byId = new Map<string, Verdict>();

  /** Returns the delivery's suspicion, given what the loop knows about its duplicates. */
  compare(id: string, suspect: Suspect): Suspicion {
    const known = this.#byId.get(id);
    const suspicion = known ? inherited(known, suspect) : suspect.suspicion;
    if (suspicion === "crashedOften" || suspicion === "crashedParked") {
      if (this.#byId.size === suspectsMax) this.#byId.clear();
      this.#byId.set(id, { suspicion, lapsedAt: known?.lapsedAt ?? (suspect.leased ? Date.now() : 0) });
    }
    return suspicion;
  }

  acquit(id: string): void {
    this.#byId.delete(id);
  }
}

function inherited(verdict: Verdict, { suspicion, quarantined, parkedAt }: Suspect): Suspicion {
  if (!quarantined || verdict.suspicion === "crashedParked") return verdict.suspicion;
  // A copy that was parked after the crash has one more run.
  return parkedAt > 0 && parkedAt < verdict.lapsedAt ? "crashedParked" : suspicion;
}
