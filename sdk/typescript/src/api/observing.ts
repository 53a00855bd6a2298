/** What the middleware and the consumer loop know of observe mode. Its code is in `observe/`, which they do not load. */

import type { WarifuEvent } from "./event.js";

/** An event, and what its caller would do without observe mode. Any other client ignores the extra fields. */
export interface ObservedEvent extends WarifuEvent {
  /** The forms in which the caller would claim the event after a mismatch. */
  readonly alternatives?: readonly WarifuEvent[];
  /** Why the event lacks its ID or its digests. */
  readonly unusable?: unknown;
}

/** Present on a client in observe mode. It is not for applications, but a wrapper of the client must pass it on. */
export interface Observing {
  /** Counts and logs a run whose ID, digest, time or result is unusable. */
  unusable(consumer: string, cause: unknown): void;
  /** The number of reports that the server has not accepted yet. */
  waiting(): number;
  /** `observe/http.ts` has the types, which would tie every client to the middleware. */
  readonly identify: (identifier: never, readBody: never, requests: readonly object[]) => Promise<unknown>;
}
