/**
 * Remembers which events are suspected of crashing the worker, so that duplicate deliveries share the suspicion. As
 * crashes repeat, the consumer loop first runs a message in isolation, then parks it, and finally dead-letters it.
 */

import { BoundedMap } from "./bounded-map.js";
import { settleTimeMs, stronger, type Suspicion } from "./crash-isolation.js";

const suspectsMax = 1024;

interface SuspectRecord {
  readonly suspicion: Suspicion;
  /**
   * The time, in Unix milliseconds, at which this loop learned from an expired lease that the event crashes the worker
   * even when it runs alone. It is 0 until then, and always 0 with an inbox, which has no leases.
   */
  readonly lapsedAt: number;
}

interface Suspect {
  readonly suspicion: Suspicion;
  readonly quarantined: boolean;
  /** When the parked message is due, in Unix milliseconds, or 0 if unknown. After a crash, it is due once it is parked. */
  readonly retryAt: number;
  /** True if the handler is deduplicated by a Warifu server, and false if by an inbox. */
  readonly leased: boolean;
  readonly hasPeriod: boolean;
}

/**
 * The events that this loop has isolated, parked or dead-lettered because of crashes. Only the first claim after a
 * crash sees the evidence, an expired lease. Without this table, a later duplicate would crash the worker again.
 */
export class Suspects {
  readonly #byId = new BoundedMap<SuspectRecord>(suspectsMax);
  #movedAt = -Infinity;

  /** Returns how strongly a delivery is suspected, taking into account other deliveries of the same event. */
  compare(id: string, suspect: Suspect): Suspicion {
    const known = this.#byId.get(id) ?? { suspicion: "unsuspected", lapsedAt: 0 };
    const suspicion = stronger(suspect.suspicion, inherited(known, suspect));
    if (suspicion === "crashedOften" || suspicion === "crashedParked" || (suspicion === "crashedAgain" && suspect.leased)) {
      const lapsedAt = known.lapsedAt || (suspect.leased && suspicion === "crashedOften" ? Date.now() : 0);
      this.#byId.set(id, { suspicion: stronger(known.suspicion, suspicion), lapsedAt });
      if (suspicion !== "crashedAgain") this.#movedAt = performance.now();
    }
    return suspicion;
  }

  /** Returns how much longer the broker may need to store the message that was last parked or dead-lettered. */
  untilSettledMs(): number {
    return this.#movedAt + settleTimeMs - performance.now();
  }

  remove(id: string): void {
    this.#byId.delete(id);
  }
}

function inherited(known: SuspectRecord, { suspicion, quarantined, retryAt, hasPeriod }: Suspect): Suspicion {
  // Another worker may have cleared the event since. The shared verdicts, or an inbox's count, decide.
  if (known.suspicion === "crashedOften" && hasPeriod) return quarantined ? suspicion : "crashedAgain";
  // A person may have published a dead letter again.
  if (known.suspicion === "crashedParked" && hasPeriod && !quarantined) return "crashedAgain";
  if (!quarantined || known.suspicion === "crashedParked") return known.suspicion;
  // This message is a parked one. If we have learned since it was parked that its event crashes the worker even when it
  // runs alone, dead-letter it without another run.
  return retryAt > 0 && retryAt < known.lapsedAt ? "crashedParked" : suspicion;
}
