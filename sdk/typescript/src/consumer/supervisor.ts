/** Gives the message handlers `withService` and `withInbox` access to the consumer loop's timeouts and crash detection. */

import { brand } from "../runtime/dual-package.js";
import type { Doer } from "../api/call.js";
import type { Client } from "../client.js";
import type { Grant, WarifuEvent } from "../api/event.js";
import { version } from "../version.js";
import type { RecordStore } from "./bookkeeping.js";
import { ConfigError } from "./broker.js";

/** The abort reason of a handler's signal when the handler exceeds `handlerTimeoutMs`. */
export class HandlerTimeoutError extends Error {
  override readonly name = "HandlerTimeoutError";
}
brand(HandlerTimeoutError, "HandlerTimeoutError");

/** One supervised handler run. It must call `started` just before the user's handler, to start the timeout. */
export type Work<T> = (signal: AbortSignal, started: () => void) => Promise<T>;

export type ServiceClient = Pick<Client, "do" | "policy" | "observing"> & Partial<Pick<Client, "unprotected" | "complete" | "extend">>;

/**
 * Links one `MessageHandler.handle` call to the loop. The two can come from different builds of one version of the package.
 */
export interface Supervisor {
  readonly version: string;
  /** Tells an inbox that its event is dead-lettered, so that it resets the count. */
  readonly rejected: boolean;
  /** The IDs of the events whose running attempts an inbox has counted. */
  readonly counting: Set<string>;
  /** The event under its qualified ID, if its own ID depends on a position that the broker can reuse. */
  readonly qualified?: WarifuEvent | undefined;
  /** Set if the handler failed and may have had an effect. */
  outcomeUnknown?: boolean;
  /** Set if a MISMATCH can only mean a reused position. */
  reuseCertain?: boolean;
  /** Set by an inbox, which undoes a failed run. */
  rolledBack?: boolean;
  /** The loop must pass it a body, because an inbox cannot read a record without storing one. */
  records?: RecordStore;
  /** Throws when it is set. The handlers of 0.2.0 do not check `version`, but they set this before they claim. */
  record?: unknown;
  /** Wraps the client of `withService`. A serverless invocation uses it to fit leases to its deadline. */
  adapt?(client: ServiceClient): Doer;
  /** Returns the grant to run the handler with, or undefined if crash detection forbids the run. */
  admitGrant(grant: Grant): Promise<Grant | undefined>;
  /** Whether an inbox must count the attempt, which costs two more transactions. */
  mayHaveCrashed(): boolean;
  /** Reports whether an inbox's handler may run, given the number of its event's unfinished attempts. */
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

export function mixedVersionsError(): ConfigError {
  return new ConfigError(
    "the consumer and its handler come from different versions of @warifu/client; install only one (see 'npm ls @warifu/client')",
  );
}

/** Returns a call's Supervisor, or one that does nothing if the call does not come from the consumer loop. */
export function supervisorOf(call: { readonly granted: () => void; readonly [supervisorKey]?: Supervisor }): Supervisor {
  const supervisor = call[supervisorKey];
  if (supervisor !== undefined && supervisor.version !== version) throw mixedVersionsError();
  return (
    supervisor ?? {
      version,
      rejected: false,
      counting: new Set(),
      admitGrant: (grant) => Promise.resolve(grant),
      mayHaveCrashed: () => false,
      admitCount: () => true,
      supervise: (signal, work) => work(signal, () => undefined),
    }
  );
}
