/** What passes between the consumer loop and a message handler. */

import type { Result, WarifuEvent } from "../api/event.js";
import type { Message } from "./broker.js";

/** The arguments of one attempt. */
export interface HandlerCall {
  readonly event: WarifuEvent;
  readonly message: Message;
  /** Aborts when a shutdown stops waiting for running handlers. */
  readonly signal: AbortSignal;
  /** Call this once the event is granted. The loop can then resume fetching before a slow handler has returned. */
  readonly granted: () => void;
  /**
   * True if the message comes from the parking queue and may have lost its original event ID. A parked event always has
   * a record, so a grant for attempt 1 proves that the ID has changed. The effect must not run in that case.
   */
  readonly needsRecord?: boolean;
}

/** The outcome of one attempt. FAILED means that the user's handler failed. UNDECIDED covers all other errors. */
export type Attempt =
  | { readonly outcome: Result["decision"]; readonly cause?: unknown }
  | { readonly outcome: "FAILED" | "UNDECIDED"; readonly error: unknown };

/** The part of a batch handler that makes several attempts together. */
export interface BatchRunner {
  /** Returns each call's outcome. The calls are in the order in which their messages arrived. */
  readonly run: (calls: readonly HandlerCall[]) => Promise<Attempt>[];
  /**
   * An inbox sets this to its handler's `handle`. Messages run ahead only if the loop calls that function itself, because they
   * would bypass a wrapper. See run-ahead.ts.
   */
  readonly runsAheadIn?: unknown;
}
