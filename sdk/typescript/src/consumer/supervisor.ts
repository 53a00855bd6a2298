/** Gives the message handlers `withService` and `withInbox` access to the consumer loop's timeouts and crash detection. */

import { brand } from "../runtime/dual-package.js";
import type { Doer } from "../api/call.js";
import type { Client } from "../client.js";
import type { ProtectedGrant, WarifuEvent } from "../api/event.js";
import type { Gate, Progress, Save } from "../api/progress.js";
import { version } from "../version.js";
import type { RecordStore } from "./bookkeeping.js";
import { ConfigError } from "./broker.js";
import type { Attempt, BatchRunner, HandlerCall } from "./handler-call.js";

/** The abort reason of a handler's signal when the handler exceeds `handlerTimeoutMs`. */
export class HandlerTimeoutError extends Error {
  override readonly name = "HandlerTimeoutError";
}
brand(HandlerTimeoutError, "HandlerTimeoutError");

/**
 * Supervised work. It must call `started` just before each run of the user's handler, to start the timeout. It calls `ended`
 * after a run if it may then wait for another.
 */
export type Work<T> = (signal: AbortSignal, started: () => void, ended: () => void) => Promise<T>;

export type ServiceClient = Pick<Client, "do" | "policy" | "observing"> & Partial<Pick<Client, "unprotected" | "complete" | "extend" | "release">>;

/** Passes the crashes and failures of an event between its record and the loop. */
export interface ProgressKeeper {
  /** Undefined once the attempt has ended. */
  readonly gate: Gate | undefined;
  /** Whether an inbox must apply the gate and count the attempt, which costs two more transactions. */
  readonly counted: boolean;
  /** The events whose running attempts an inbox has counted. */
  readonly counting: Set<string>;
  /** Precedes a claim. It returns undefined if there is no report. After a rejection, a deferral of that claim proves nothing. */
  resendReport(save: Save): Promise<void> | undefined;
  /** Follows a claim that has not passed its gate. */
  noteDeferral(found: Progress): void;
  /** Follows a failed run under a gated grant. It never rejects. */
  noteFailure(save: Save, grant: ProtectedGrant, found: Progress, noEffect: boolean): Promise<void>;
}

/**
 * Links one `MessageHandler.handle` call to the loop. The two can come from different builds of one version of the package.
 */
export interface Supervisor {
  readonly version: string;
  /** Absent unless the consumer loop makes the call. */
  readonly progress?: ProgressKeeper;
  /** Aborts when a shutdown ends the loop's calls to Warifu. */
  readonly deadline?: AbortSignal;
  /** The event under its qualified ID, if its own ID depends on a position that the broker can reuse. */
  readonly qualified?: WarifuEvent | undefined;
  /** The calls of a lane must take effect in order. It is "" if the message has no order. */
  readonly lane?: string;
  /** True if the message runs ahead of its turn. Only an accepted outcome then counts. See run-ahead.ts. */
  readonly ahead?: boolean;
  /** A grant with a higher attempt number must leave the call's batch, and run alone. */
  readonly sharedAttemptsMax?: number;
  /** Set if the event's batch has failed without showing which event is bad. */
  retryAlone?: boolean;
  /** Set if the handler failed and may have had an effect. */
  outcomeUnknown?: boolean;
  /** Set if a MISMATCH can only mean a reused position. */
  reuseCertain?: boolean;
  /** Set by an inbox, which undoes a failed run. */
  rolledBack?: boolean;
  records?: RecordStore;
  /** Throws when it is set. The handlers of 0.2.0 do not check `version`, but they set this before they claim. */
  record?: unknown;
  /** Passes the call to the attempt's batch. It returns undefined if the attempt has none. */
  share?(runner: BatchRunner, call: HandlerCall): Promise<Attempt> | undefined;
  /** In observe mode, records an outcome that the message was parked with. With a result, the handler must not run. */
  handOver?(client: ServiceClient, event: WarifuEvent): Promise<"DUPLICATE" | "IN_PROGRESS" | undefined> | undefined;
  /**
   * Wraps the client of `withService`. The loop adds its gate, unless `hasFinished` says that the grant would only store a
   * completion. A serverless invocation fits leases to its deadline.
   */
  adapt?(client: ServiceClient, hasFinished: boolean): Doer;
  /**
   * Runs `work`, and aborts its signal at the handler timeout or the shutdown deadline. If `work` ignores the signal,
   * the returned promise rejects without waiting for it. It then passes the promise of `work` to the `late` callback.
   * With `late`, `signal` must belong to this one call, because `work`'s signal goes on following it.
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
  return supervisor ?? { version, supervise: (signal, work) => work(signal, () => undefined, () => undefined) };
}

/** Makes the attempt in its batch, or else as a batch of one. */
export async function attemptIn(runner: BatchRunner, call: HandlerCall): Promise<Attempt> {
  const attempt = supervisorOf(call).share?.(runner, call) ?? runner.run([call])[0];
  if (attempt === undefined) throw new Error("the batch has no outcome for the call");
  return attempt;
}

/** Ends an attempt that has had no effect and no failure of its own. The loop repeats it after a short wait. */
export const notRun: Attempt = { outcome: "IN_PROGRESS" };
