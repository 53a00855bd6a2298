/** The state that all of a consumer's subscriptions share while it runs or replays dead letters. */

import { sleep } from "../runtime/clock.js";
import { messageOf } from "../encoding/text.js";
import { BoundedMap } from "./bounded-map.js";
import { ConfigError, TooLargeError } from "./broker.js";
import type { Checked } from "./check-settings.js";
import { Circuit } from "./circuit.js";
import { delay, pauseDelays } from "./decide.js";
import { IsolationLock } from "./isolation-lock.js";
import { IdGuard } from "./missing-id-guard.js";
import type { ConsumerStats, Settings } from "./options.js";
import type { Replay } from "./replay.js";
import type { RetryPolicy, Schedule } from "./retry-schedule.js";
import { Suspects } from "./crash-suspects.js";
import { Semaphore, within } from "./wait.js";

/** The time limit for one broker operation, such as acknowledging a message or closing a subscription. */
const brokerTimeoutMs = 15_000;
/** The limit after the shutdown's deadline. The operation still starts, or an open connection would keep the process alive. */
const lateBrokerTimeoutMs = 200;
const interruptedMax = 4096;
const lineagesMax = 16_384;

export type Fields = Readonly<Record<string, unknown>>;
/** The error of a broker operation, or undefined after a success. */
export type CallResult = { readonly error: unknown } | undefined;

/** What a worker knows about the parked copies that descend from one delivery. See lineage.ts. */
export interface LineageState {
  /** A lock, because duplicates are due at the same moment. */
  readonly publishing: Semaphore;
  /** The latest generation that the broker has confirmed. */
  confirmed: number;
}

export class Loop {
  /** Ends fetching and waiting. */
  readonly stop = new AbortController();
  /** Ends running handlers. */
  readonly abort = new AbortController();
  /** Ends the wait for handlers that ignore `abort`. */
  readonly abandon = new AbortController();
  /** Ends the wait for completions. */
  readonly completionDeadline = new AbortController();
  /** Ends the wait for the broker. */
  readonly brokerDeadline = new AbortController();
  readonly isolation = new IsolationLock();
  /** Only a last try holds this lock alone. It also excludes the handlers that have outlasted their own isolation. */
  readonly lastTry = new IsolationLock();
  readonly suspects = new Suspects();
  /**
   * The IDs of the events for which a running attempt has raised the inbox's count of unfinished attempts. A concurrent
   * duplicate must check this set first, or it would mistake the raised count for a crash.
   */
  readonly counting = new Set<string>();
  readonly handlers: Semaphore;
  readonly guard: IdGuard;
  readonly circuit: Circuit;
  /** The topic of all source messages if they share one, otherwise "". */
  topic = "";
  /** The consumer's policy, as it was at the start. */
  policy: Checked["policy"];
  handlerRuns = 0;
  /** Since when, by `performance.now`, hung handlers have stopped the loop. */
  stalledSince: number | undefined;
  /**
   * The schedules of messages that the broker took back, by event ID. RabbitMQ does that after half an hour, so the
   * period of a message that waits in place would otherwise never end.
   */
  readonly interrupted = new BoundedMap<Schedule>(interruptedMax);
  readonly lineages = new BoundedMap<LineageState>(lineagesMax);

  constructor(
    readonly settings: Settings,
    readonly stats: ConsumerStats,
    readonly replay?: Replay,
  ) {
    this.handlers = new Semaphore(settings.concurrency);
    this.guard = new IdGuard(settings.maxMissingIds);
    this.circuit = new Circuit(settings);
  }

  /** A duplicate's record is certain to last only for the redelivery window, and a waiting message does not check it. */
  retryPolicy(): RetryPolicy {
    const { retryPeriodMs, retryDelayMs, maxAttempts } = this.settings;
    return { periodMs: Math.min(retryPeriodMs, this.policy?.windowMs ?? Infinity), delayMs: retryDelayMs, maxAttempts };
  }

  stopped(): boolean {
    return this.stop.signal.aborted;
  }

  /** The number of deliveries that were either processed or recognized as duplicates. */
  accepted(): number {
    return this.stats.applied + this.stats.duplicates;
  }

  /** Logs a warning. It never throws, because an exception in a timer callback would crash the process. */
  warn(message: string, fields?: Fields): void {
    try {
      this.settings.logger.warn(`warifu: ${message}`, { consumer: this.settings.name, ...fields });
    } catch (error) {
      this.optionThrew(error);
    }
  }

  optionThrew(cause: unknown): false {
    this.stop.abort(new ConfigError(`a consumer option threw: ${messageOf(cause)}`, { cause }));
    return false;
  }

  /** Backs off after an operation's `n`th failure. Returns false if the loop must stop instead. */
  async awaitRetry(operation: string, error: unknown, n: number): Promise<boolean> {
    if (error instanceof ConfigError) this.stop.abort(error);
    if (this.stopped()) return false;
    this.warn("retrying", { operation, error: messageOf(error) });
    return sleep(delay(pauseDelays, n, Math.random()), this.stop.signal);
  }

  /** Runs one broker operation. An error is returned rather than thrown, since at worst it causes a redelivery. */
  async call(operation: string, run: () => Promise<void> | void, log: Pick<Loop, "warn"> = this): Promise<CallResult> {
    try {
      const { signal } = this.brokerDeadline;
      await (signal.aborted ? within(lateBrokerTimeoutMs, run) : within(brokerTimeoutMs, run, signal));
      return undefined;
    } catch (error) {
      if (!(error instanceof TooLargeError)) {
        this.stats.brokerErrors++;
        log.warn("broker operation failed", { operation, error: messageOf(error) });
      }
      return { error };
    }
  }
}
