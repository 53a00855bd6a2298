/**
 * Gives the message handlers `withService` and `withInbox` access to the consumer loop's timeouts and crash detection.
 *
 * Crash detection finds a message that kills the process: after a crash, each interrupted event is run alone.
 * `withService` notices crashes through expired leases. `withInbox` has no leases, so it counts unfinished attempts in
 * the database.
 */

import { brand } from "../runtime/dual-package.js";
import type { Doer } from "../api/call.js";
import type { Client } from "../client.js";
import type { Digest, Grant, WarifuEvent } from "../api/event.js";
import type { Suspicion } from "./crash-isolation.js";

/** The abort reason of a handler's signal when the handler exceeds `handlerTimeoutMs`. */
export class HandlerTimeoutError extends Error {
  override readonly name = "HandlerTimeoutError";
}
brand(HandlerTimeoutError, "HandlerTimeoutError");

/** One supervised handler run. It must call `started` just before the user's handler, to start the timeout. */
export type Work<T> = (signal: AbortSignal, started: () => void) => Promise<T>;

export type ServiceClient = Pick<Client, "do" | "policy" | "observing"> & Partial<Pick<Client, "unprotected">>;

/** Links one `MessageHandler.handle` call to the loop. */
export interface Supervisor {
  readonly suspicion: Suspicion;
  /** The IDs of the events whose running attempt `withInbox` has counted as unfinished in the database. */
  readonly counting: Set<string>;
  /** Set if the handler failed and may have had an effect. */
  outcomeUnknown: boolean;
  /** True if an expired marker is no new crash: no attempt has started since the message was parked, or this delivery's has. */
  readonly noCrashSince?: boolean;
  /** Set for a dead letter, and for a message on its last try: a parked suspect, or one that was held in place. */
  readonly role?: "deadLetter" | "suspect" | "held" | undefined;
  /** Tells a parked copy from its duplicates, by its lineage, and from its survivor, by its attempt. It can be empty. */
  readonly copyName?: string;
  /** The retry period, or 0. */
  readonly periodMs?: number;
  /** True if a duplicate or an earlier delivery may have left a verdict that applies to this message. */
  readonly mayHaveVerdict?: boolean;
  /**
   * True if the message must wait for the end of an outage although its consumer fails open. An unprotected run has no
   * marker, so a suspect could kill one worker after another unnoticed.
   */
  readonly needsProtection?: boolean;
  /** The event under its qualified ID, if its own ID depends on a position that the broker can reuse. */
  readonly qualified?: WarifuEvent | undefined;
  /** Set if a MISMATCH can only mean a reused position. */
  reuseCertain?: boolean;
  /** Set by an inbox, which undoes a failed run. */
  rolledBack?: boolean;
  /** Set if the handler did not run because its crash marker could not be claimed. */
  unmarked?: boolean;
  /**
   * Records an event with this ID and no effect, and returns the body of an earlier call. The digests default to the
   * message's.
   */
  record?: (id: string, body: Uint8Array, signal: AbortSignal, digests?: readonly Digest[]) => Promise<Uint8Array | undefined>;
  /** Logs a warning about the message. */
  warn?(text: string, fields: Readonly<Record<string, unknown>>): void;
  /** Wraps the client of `withService`. A serverless invocation uses it to fit leases to its deadline. */
  adapt?(client: ServiceClient): Doer;
  /**
   * Returns the grant to run the handler with, or undefined if crash detection forbids the run. The caller then
   * releases it.
   */
  admitGrant(grant: Grant, lease: AbortSignal): Promise<Grant | undefined>;
  /** Whether this run needs a crash marker: an extra claim that stays unfinished if the process dies during the run. */
  needsMarker(): boolean;
  /** From now on, an expired marker may be this delivery's own. */
  markerClaimed?(): void;
  /** Suspects the event as an earlier delivery did. Reports whether this attempt may still run it. */
  suspect?(): boolean;
  /** Blames this event for the crashes, because its marker shows that it crashed while running alone. It is not run again now. */
  convict(): void;
  /** Whether the event may have crashed before. Only then does an inbox count the attempt, which costs extra transactions. */
  mayHaveCrashed(): boolean;
  /** Reports whether an inbox handler may run, given the number of its event's unfinished attempts. */
  admitCount(unfinished: number): boolean;
  /**
   * Runs `work`, and aborts its signal at the handler timeout or the shutdown deadline. If `work` ignores the signal,
   * the returned promise rejects without waiting for it. It then passes the promise of `work` to the `late` callback.
   */
  supervise<T>(signal: AbortSignal, work: Work<T>, late?: (working: Promise<T>) => Promise<void>): Promise<T>;
}

/**
 * The property under which a handler call carries its Supervisor. It is a registered symbol, so that it works across
 * copies of the package and survives `{ ...call }`.
 */
export const supervisorKey: unique symbol = Symbol.for("warifu.supervisor");

/** Returns a call's Supervisor, or one that does nothing if the call does not come from the consumer loop. */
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
