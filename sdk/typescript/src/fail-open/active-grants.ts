/** What is kept of the events that this client was granted, beside their grants. */

import { leaseClock } from "../runtime/clock.js";
import type { ProtectedGrant } from "../api/event.js";
import type { ActiveGrant } from "./unprotected-runs.js";
import { attemptKey } from "../encoding/map-key.js";

/** How many are kept; a grant beyond is one whose completion is not remembered. */
const grantsMax = 1 << 16;
/** How long after its lease a grant may still be completed by this client. */
const lateMs = 60_000;
/** How many that are over one `put` takes out at most. */
const sweptMax = 8;

/** By attempt, since a grant is data that is copied. It starts no timers. */
export class ActiveGrants {
  // In the order in which their leases were given, and so more or less in that of their ends.
  readonly #grants = new Map<string, { readonly active: ActiveGrant; readonly untilMs: number }>();

  put(grant: ProtectedGrant, active: ActiveGrant): void {
    this.#sweep();
    if (this.#grants.size < grantsMax) this.#grants.set(attemptKey(grant), { active, untilMs: grant.leaseUntilMs });
  }

  take(grant: ProtectedGrant): ActiveGrant | undefined {
    const key = attemptKey(grant);
    const found = this.#grants.get(key)?.active;
    this.#grants.delete(key);
    return found;
  }

  /** Takes out what nobody ended. What is behind a grant that lasts longer waits for that. */
  #sweep(): void {
    const now = leaseClock();
    let n = 0;
    for (const [key, { untilMs }] of this.#grants) {
      if (n++ === sweptMax || now < untilMs + lateMs) return;
      this.#grants.delete(key);
    }
  }
}
