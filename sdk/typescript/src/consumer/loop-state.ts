/** The state that all of a consumer's subscriptions share while it runs or replays dead letters. */

import type { ProtectedGrant } from "../api/event.js";
import { sleep } from "../runtime/clock.js";
import { messageOf } from "../encoding/text.js";
import { BoundedMap } from "./bounded-map.js";
import { type BrokerSettings, ConfigError, type Origin, TooLargeError } from "./broker.js";
import { Completions } from "./carried-completion.js";
import type { Checked } from "./check-settings.js";
import { delay, pauseDelays } from "./delivery/delays.js";
import type { Schedule } from "./delivery/schedule.js";
import type { Policy } from "./delivery/state.js";
import type { Window } from "./fetch-window.js";
import { Gatherer } from "./gather.js";
import { IsolationLock } from "./isolation-lock.js";
import { IdGuard } from "./missing-id-guard.js";
import { type ConsumerStats, type Settings, windowSize } from "./options.js";
import { Detector } from "./outage-pause.js";
import { ReadGate } from "./read-gate.js";
import type { Replay } from "./replay.js";
import type { ServiceClient } from "./supervisor.js";
import { Semaphore, within } from "./wait.js";

/** The time limit for one broker operation, such as acknowledging a message or closing a subscription. */
const brokerTimeoutMs = 15_000;
/** The limit after the shutdown's deadline. The operation still starts, or an open connection would keep the process alive. */
const lateBrokerTimeoutMs = 200;
const schedulesMax = 4096;
const lineagesMax = 16_384;
/** A worker counts as recently started until it has run this many windows of events, or received this many messages. */
const freshRuns = 4;
const freshDeliveries = 10_000;

export type Fields = Readonly<Record<string, unknown>>;
/** The error of a broker operation, or undefined after a success. */
export type CallResult = { readonly error: unknown } | undefined;

/** What a worker knows about the parked copies that descend from one delivery. See lineage.ts. */
interface SharedLineage {
  /** A lock, because duplicates are due at the same moment. */
  readonly publishing: Semaphore;
  /** The latest generation that the broker has confirmed. */
  confirmed: number;
}

export interface Lineage {
  readonly root: string;
  /** It is 0 unless the message is a parked copy with a valid field. Only such a copy has `shared`. */
  readonly generation: number;
  readonly shared?: SharedLineage;
}

/** What a consumer keeps from one term as the active worker to the next. */
export interface Lasting {
  /** The lease of its latest term, from the term's end until Warifu has answered the release. */
  unreleased?: ProtectedGrant | undefined;
  /** True if its latest term has ended because it could not work. */
  resigned?: boolean;
}

/** The part of a subscription's window that does not depend on its jobs. */
type WindowView = Pick<Window<never>, "paused" | "added" | "addReaders">;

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
  readonly gate = new ReadGate();
  /** When the broker will have stored the last move of a crashing message, by `performance.now`. */
  settledAt = 0;
  /**
   * The events for which a running attempt has raised the inbox's count of unfinished attempts. A concurrent
   * duplicate must check this set first, or it would mistake the raised count for a crash.
   */
  readonly counting = new Set<string>();
  readonly handlers: Semaphore;
  readonly gatherer: Gatherer;
  /** For the events that have had one crash. */
  readonly crashedGatherer: Gatherer;
  readonly guard: IdGuard;
  readonly detector: Detector;
  rules: Policy;
  /** The topic of all source messages if they share one, otherwise "". */
  topic = "";
  /** The consumer's policy, as it was at the start. */
  policy: Checked["policy"];
  handlerRuns = 0;
  /** Since when, by `performance.now`, hung handlers have stopped the loop. */
  stalledSince: number | undefined;
  /**
   * The schedules that no record has, of messages that the broker took back, by event ID. RabbitMQ does that after half an
   * hour, so the period of a message that waits in place would otherwise never end.
   */
  readonly schedules = new BoundedMap<Schedule>(schedulesMax);
  readonly lineages = new BoundedMap<SharedLineage>(lineagesMax);
  /** The completions of held messages, for their duplicates. Parked copies have brought the first kind. */
  readonly carried = new Completions();
  readonly finished = new Completions();
  /** When the parking subscription has had time to deliver such copies, by `performance.now`. */
  parkedReadAt = 0;
  /** When a job has last waited for them. */
  parkedRead = -Infinity;
  /** What the loop knows about its subscriptions. */
  readonly windows: Partial<Record<Origin, WindowView>> = {};
  /** True from the failure of the source's session until the next one has connected. */
  disconnected = false;
  /** True if the loop could not start at once. */
  afterOutage = false;
  standby = true;
  /** True once the loop has logged that a batch handler gets no batches. */
  warnedUnbatched = false;
  /** Set by the first order key that the configuration has made no choice for. */
  orderRefusal: Promise<ConfigError> | undefined;
  /** That of a service handler, once it has been called. */
  client: ServiceClient | undefined;
  /** The attempts that do more than wait for Warifu to confirm a completion. */
  readonly unfinished = new Set<object>();
  broker: BrokerSettings = { warnings: [] };

  constructor(
    readonly settings: Settings,
    readonly stats: ConsumerStats,
    readonly replay?: Replay,
    readonly lasting: Lasting = {},
  ) {
    this.handlers = new Semaphore(settings.concurrency);
    this.gatherer = new Gatherer(this, "shared");
    this.crashedGatherer = new Gatherer(this, "briefly");
    this.guard = new IdGuard(settings.maxMissingIds);
    this.detector = new Detector(settings);
    const { retryPeriodMs, retryDelayMs, parkDelayMs, maxAttempts, concurrency } = settings;
    const detectOutages = this.detector.policy.detect;
    this.rules = { retryPeriodMs, retryDelayMs, parkDelayMs, maxAttempts, sequential: concurrency === 1, detectOutages };
  }

  /** Applies what the check at the start has found. */
  begin(checked: Checked): void {
    const { topic = "", policy } = checked;
    this.broker = checked;
    this.topic = topic;
    this.policy = policy;
    // A duplicate's record is certain to last only for the redelivery window, and a waiting message does not check it.
    this.rules = { ...this.rules, retryPeriodMs: Math.min(this.rules.retryPeriodMs, policy?.windowMs ?? Infinity) };
  }

  stopped(): boolean {
    return this.stop.signal.aborted;
  }

  fresh(): boolean {
    return this.handlerRuns < freshRuns * windowSize(this.settings) && this.stats.received < freshDeliveries;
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

  optionThrew(cause: unknown): void {
    this.stop.abort(new ConfigError(`a consumer option threw: ${messageOf(cause)}`, { cause }));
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
