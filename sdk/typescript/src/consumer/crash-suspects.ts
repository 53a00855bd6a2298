/** Shares the crash suspicion level between duplicate deliveries of one event. */

import { settleTimeMs, stronger, type Suspicion } from "./crash.js";

const suspectsMax = 1024;

interface SuspectRecord {
  readonly suspicion: Suspicion;
  /** When the loop saw the expired crash marker, in Unix milliseconds. It is 0 for an inbox. */
  readonly lapsedAt: number;
}

interface Suspect {
  readonly suspicion: Suspicion;
  readonly quarantined: boolean;
  /** When the message was parked, in Unix milliseconds, or 0 if that is unknown. */
  readonly parkedAt: number;
  /** True for `withService`, and false for an inbox. */
  readonly leased: boolean;
}

/**
 * The events that this loop has isolated, parked or dead-lettered because of crashes. Only the first delivery of an
 * event sees its expired lease, so without this table a duplicate would crash the worker again.
 */
export class Suspects {
  readonly #byId = new Map<string, SuspectRecord>();
  #movedAt = -Infinity;

  /** Returns the delivery's suspicion, given what the loop knows about its duplicates. */
  compare(id: string, suspect: Suspect): Suspicion {
    const known = this.#byId.get(id) ?? { suspicion: "unsuspected", lapsedAt: 0 };
    const suspicion = stronger(suspect.suspicion, inherited(known, suspect));
    if (suspicion === "crashedOften" || suspicion === "crashedParked" || (suspicion === "crashedAgain" && suspect.leased)) {
      if (this.#byId.size === suspectsMax) this.#byId.clear();
      const lapsedAt = known.lapsedAt || (suspect.leased && suspicion === "crashedOften" ? Date.now() : 0);
      this.#byId.set(id, { suspicion: stronger(known.suspicion, suspicion), lapsedAt });
      if (suspicion !== "crashedAgain") this.#movedAt = performance.now();
    }
    return suspicion;
  }

  /** Returns how long to wait for the broker to store the latest parking or dead-lettering, which a crash could undo. */
  untilSettledMs(): number {
    return this.#movedAt + settleTimeMs - performance.now();
  }

  remove(id: string): void {
    this.#byId.delete(id);
  }
}

function inherited(known: SuspectRecord, { suspicion, quarantined, parkedAt }: Suspect): Suspicion {
  if (!quarantined || known.suspicion === "crashedParked") return known.suspicion;
  // A copy that was parked before the proven crash is dead-lettered. One that was parked afterwards gets one more run.
  return parkedAt > 0 && parkedAt < known.lapsedAt ? "crashedParked" : suspicion;
}
