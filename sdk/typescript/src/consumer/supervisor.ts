/** Gives the message handlers `withService` and `withInbox` access to the consumer loop's timeouts and crash detection. */

import { brand } from "../runtime/dual-package.js";
import type { Doer } from "../api/call.js";
import type { Client } from "../client.js";
import type { Digest, Stored, WarifuEvent } from "../api/event.js";
import type { Marker, MarkerClient } from "./crash-marker.js";
import type { Effect } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";

/** The abort reason of a handler's signal when the handler exceeds `handlerTimeoutMs`. */
export class HandlerTimeoutError extends Error {
  override readonly name = "HandlerTimeoutError";
}
brand(HandlerTimeoutError, "HandlerTimeoutError");

/** One supervised handler run. It must call `started` just before the user's handler, to start the timeout. */
export type Work<T> = (signal: AbortSignal, started: () => void) => Promise<T>;

export type ServiceClient = Pick<Client, "do" | "policy" | "observing"> & Partial<Pick<Client, "unprotected">>;

/**
 * Returns the result of the bookkeeping event with this ID. If there is none, it stores `body`, if that is given. The digests
 * default to the message's.
 */
export type RecordStore =
  (id: string, body: Uint8Array | undefined, signal: AbortSignal, digests?: Digest[]) => Promise<Stored | undefined>;

/** The grant that a handler asks the loop about, and what the loop has done under it. */
export interface Admission {
  readonly event: WarifuEvent;
  readonly lease: AbortSignal;
  readonly client?: MarkerClient;
  readonly store?: RecordStore;
  /** The handler must release it after the run. */
  marker?: Marker | undefined;
  /** Why the crash marker or the record of a last try could not be stored. */
  postponedBy?: unknown;
}

/** Links one `MessageHandler.handle` call to the loop. */
export interface Supervisor {
  /** Set if an inbox must count the attempt: the IDs of the events whose running attempts it has counted. */
  readonly counting?: Set<string> | undefined;
  /** True for a dead letter. */
  readonly replay?: boolean;
  /** The event under its qualified ID, if its own ID depends on a position that the broker can reuse. */
  readonly qualified?: WarifuEvent | undefined;
  /** Set if the handler failed and may have had an effect. */
  outcomeUnknown?: boolean;
  /** Set if a MISMATCH can only mean a reused position. */
  reuseCertain?: boolean;
  /** Set by an inbox, which undoes a failed run. */
  rolledBack?: boolean;
  record?: RecordStore;
  /** Wraps the client of `withService`. A serverless invocation uses it to fit leases to its deadline. */
  adapt?(client: ServiceClient): Doer;
  /** Asks the delivery what to do with a grant, or with an inbox's count. */
  admit(grant: Input, admission: Admission): Promise<Effect>;
  /**
   * Runs `work`, and aborts its signal at the handler timeout or the shutdown deadline. If `work` ignores the signal,
   * the returned promise rejects without waiting for it. It then passes the promise of `work` to the `late` callback.
   */
  supervise<T>(signal: AbortSignal, work: Work<T>, late?: (working: Promise<T>) => Promise<void>): Promise<T>;
}

/**
 * The property under which a handler call carries its Supervisor. It is a registered symbol, so that it works across
 * copies of the package and survives `{ ...call }`. Its number changes with the interface.
 */
export const supervisorKey: unique symbol = Symbol.for("warifu.supervisor.2");

/** Returns a call's Supervisor, or one that does nothing if the call does not come from the consumer loop. */
export function supervisorOf(call: { readonly granted: () => void; readonly [supervisorKey]?: Supervisor }): Supervisor {
  return (
    call[supervisorKey] ?? {
      admit: () => Promise.resolve({ kind: "run" }),
      supervise: (signal, work) => work(signal, () => undefined),
    }
  );
}
