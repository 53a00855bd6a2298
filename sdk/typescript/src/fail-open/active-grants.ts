/** Keeps the event data of this client's grants, which is needed to cache their completions. */

import type { ProtectedGrant } from "../api/event.js";
import { attemptKey } from "../encoding/map-key.js";
import { leaseClock } from "../runtime/clock.js";
import type { ActiveGrant } from "./unprotected-runs.js";

/** Further grants are not tracked, so their completions are not cached. */
const grantsMax = 1 << 16;
/** How long an entry outlives its lease, to allow for a late completion. */
const lateMs = 60_000;
/** The maximum number of expired entries that one `put` removes. */
const sweptMax = 8;

/** Entries are keyed by attempt and not by object identity, because callers may copy a grant. */
export class ActiveGrants {
  // Insertion order approximates the order of lease expiry.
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

  /** Removes expired grants that were never completed or released. It stops at the first live one. */
  #sweep(): void {
    const now = leaseClock();
    let n = 0;
    for (const [key, { untilMs }] of this.#grants) {
      if (n++ === sweptMax || now < untilMs + lateMs) return;
      this.#grants.delete(key);
    }
  }
}
