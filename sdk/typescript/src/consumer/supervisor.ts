/** The interface through which `withService` and `withInbox` use the loop's crash detection and timeouts. */

import { brand } from "../runtime/dual-package.js";
import type { Grant } from "../api/event.js";
import type { Suspicion } from "./crash.js";

/** The reason of a handler's signal after `handlerTimeoutMs`. */
export class HandlerTimeoutError extends Error {
  override readonly name = "HandlerTimeoutError";
}
brand(HandlerTimeoutError, "HandlerTimeoutError");

/** One supervised handler run. It must call `started` just before the user's handler, to start the timeout. */
export type Work<T> = (signal: AbortSignal, started: () => void) => Promise<T>;

/** Links one `MessageHandler.handle` call to the loop. */
export interface Supervisor {
  readonly suspicion: Suspicion;
  /** See `Loop.counting`. */
  readonly counting: Set<string>;
  /** The handler failed and may have had an effect. */
  outcomeUnknown: boolean;
  /** Returns the grant for the handler, or undefined if the caller must release it. */
  admitGrant(grant: Grant, lease: AbortSignal): Promise<Grant | undefined>;
  /** Whether the admitted run needs a crash marker. */
  needsMarker(): boolean;
  /** Declines an isolated run, because the previous one crashed. */
  convict(): void;
  /** Whether an inbox should count this attempt, which costs extra transactions. */
  mayHaveCrashed(): boolean;
  /** Reports whether an inbox handler may run, given the number of its event's unfinished attempts. */
  admitCount(unfinished: number): boolean;
  /**
   * Runs `work`. If it outlasts the timeout or the drain and ignores its signal, this rejects without it.
   * A successful result then goes to `late`.
   */
  supervise<T>(signal: AbortSignal, work: Work<T>, late?: (result: T) => Promise<void>): Promise<T>;
}

/** A registered symbol, so that it works across copies of the package and survives `{ ...call }`. */
export const supervisorKey: unique symbol = Symbol.for("warifu.supervisor");

/** A call that does not come from the loop gets a supervisor that does nothing. */
export function supervisorOf(call: { readonly granted: () => void; readonly [supervisorKey]?: Supervisor }): Supervisor {
  return (
    call[supervisorKey] ?? {
      suspicion: "unsuspected",
      counting: new Set(),
      outcomeUnknown: false,
      admitGrant: (grant) => Promise.resolve(grant),
      needsMarker: () => false,
      convict: () => undefined,
      mayHaveCrashed: () => false,
      admitCount: () => true,
      supervise: (signal, work) => work(signal, () => undefined),
    }
  );
}
