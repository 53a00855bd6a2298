/**
 * Remembers the event (its key and digests) behind each unfinished grant. When the grant completes, the client uses
 * that to cache the result, so that it can detect duplicates during an outage.
 */

import type { ProtectedGrant } from "../api/event.js";
import { attemptKey } from "../encoding/map-key.js";
import { leaseClock } from "../runtime/clock.js";
import type { ActiveGrant } from "./unprotected-runs.js";

/** The maximum number of grants to track. The completions of further grants are not cached. */
const grantsMax = 1 << 16;
/** How long an entry outlives its lease, to allow for a late completion. */
const lateMs = 60_000;
/** The maximum number of expired entries that one `put` removes. */
const sweptMax = 8;

/** Maps grants to their events. It is keyed by attempt and not by object identity, because callers may copy a grant. */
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
