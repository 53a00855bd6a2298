/**
 * Serves a `withService` handler from a package version that does not call `Supervisor.admit`. That handler would claim the
 * crash marker itself. It is told that it needs none, and the loop uses the handler's client instead.
 */

import type { Doer } from "../api/call.js";
import type { Grant, WarifuEvent } from "../api/event.js";
import type { Admission } from "./admission.js";
import type { RecordStore } from "./bookkeeping.js";
import type { ServiceClient } from "./supervisor.js";

export abstract class ReleasedHandlerSupport {
  record?: RecordStore;
  /** The latest that `admitGrant` has begun. */
  protected admission: Admission | undefined;
  #client: ServiceClient | undefined;

  constructor(protected readonly event: WarifuEvent) {}

  abstract admit(admission: Admission): Promise<Grant | undefined>;

  /** Every release calls this before it claims. */
  adapt(client: ServiceClient): Doer {
    this.#client = client;
    return client;
  }

  async admitGrant(grant: Grant, lease: AbortSignal): Promise<Grant | undefined> {
    if (this.#client === undefined) return grant;
    await this.admission?.marker?.release(); // a wrapping handler can call `handle` again
    this.admission = { client: this.#client, event: this.event, grant, lease };
    return this.admit(this.admission);
  }

  needsMarker(): boolean {
    return false;
  }

  /** The oldest handler, which sets no `record`, takes any argument for a completion. */
  protected reportLate<T>(working: Promise<T>, late: (working: Promise<T>) => Promise<void>): Promise<void> {
    if (this.admission === undefined || this.record !== undefined) return late(working);
    // This handler declares the parameter as T.
    return working.then((completion) => late(completion as Promise<T>), () => undefined);
  }
}
