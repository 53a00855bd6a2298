/** A job is the consumer loop's state for one delivery, until it is acknowledged or returned to the broker. */

import { messageOf } from "../encoding/text.js";
import { type ConfigError, copyHeaders, type Delivery, eventHeaders, type Message, type Origin } from "./broker.js";
import type { History } from "./circuit.js";
import { type Called, callOr } from "./configured-function.js";
import type { Suspicion } from "./crash-isolation.js";
import { headerOf } from "./event-id.js";
import { IdentityLostError, isUnavailable } from "./handler.js";
import { dueField, type Identified } from "./identity.js";
import type { CallResult, Fields, Loop } from "./loop-state.js";
import { emptySchedule } from "./retry-schedule.js";
import type { Supervisor } from "./supervisor.js";
import { type Signals, sleepUnless } from "./wait.js";
import type { WindowState, Window } from "./fetch-window.js";

/**
 * How long the loop keeps running after a configuration error, to park prefetched messages that are near the broker's
 * limit on deliveries per message. Returning them to the broker would use up another delivery.
 */
const stopGraceMs = 500;

/** A job's progress through the retry markers of its event. */
export interface Markers {
  record: Supervisor["record"];
  /** Those that the job has read or recorded. */
  count: number;
  /** When the job first failed. */
  readonly began: number;
  /** The part of the period that passed in earlier deliveries. */
  inheritedMs: number;
  /** The next marker is due when the job has added this much. */
  ownMs: number;
}

export class Job {
  readonly message: Message;
  orderKey: string;
  /** The result of the `orderKey` option on arrival, if it was no key yet. */
  firstKeyCall: Called<string | undefined> | Promise<Called<string | undefined>> | undefined;
  readonly bytes: number;
  /** When to handle the message: on arrival or, for a parked message, at its retry time. */
  readonly dueAt: number;
  /** The signals that make the job give up. */
  readonly interrupts: Signals;
  readonly place: WindowState = { waiting: false, blocking: false, warnedAt: 0 };
  readonly history: History;
  identity: Identified = { id: "" };
  /** Stands in for the event ID in the circuit breaker, if an observed message has none. */
  anonymous: string | undefined;
  suspicion: Suspicion = "unsuspected";
  /** True if an earlier attempt's lease may have expired, so its effect is unknown. Undefined until the first grant. */
  lapsed: boolean | undefined;
  /** Whether the handler has run for this delivery. */
  ran = false;
  /** The number of the latest grant under which the job ran the handler or held the marker, or 0. */
  survived = 0;
  /** When the running handler started, by `performance.now`. */
  handlerStart: number | undefined;
  /** True while the loop waits for a configured function. */
  reading = false;
  schedule = emptySchedule;
  /**
   * True if no grant came after the one in the schedule. An expired lease is then left from a handler's error, and an
   * expired marker from a lost release.
   */
  noCrashSince = false;
  /** True if a copy has no room for the schedule. */
  unparkable = false;
  /** True once the message, as a crash suspect, has waited in place for the retry period. */
  held = false;
  markers: Markers | undefined;
  /** True once the message has waited in place for a restore mark. */
  deferred = false;
  /** Set if the worker knows more about the event than the server. */
  unrecorded: "finished" | "interrupted" | undefined;
  paused = false;

  constructor(
    readonly loop: Loop,
    readonly window: Window<Job>,
    readonly from: Origin,
    readonly delivery: Delivery,
  ) {
    const { message, orderKey = "" } = delivery;
    const { settings } = loop;
    this.message = from === "source" ? message : { ...message, topic: headerOf(message, copyHeaders.topic) || loop.topic };
    this.orderKey = orderKey || this.header(eventHeaders.orderKey);
    const key = this.callOr("orderKey", settings.orderKey, this.orderKey);
    if (key instanceof Promise || "outage" in key) [this.firstKeyCall, this.place.keyUnknown] = [key, true];
    else this.orderKey = key.value ?? "";
    this.bytes = message.body.length;
    // The retry time may come from another machine's skewed clock, so cap a parked message's wait at `parkDelayMs`.
    const dueMs = from === "parking" ? Number(this.header(copyHeaders.retryAt)) - Date.now() || 0 : 0;
    this.dueAt = performance.now() + Math.max(0, Math.min(dueMs, settings.parkDelayMs));
    this.interrupts = [loop.stop.signal, delivery.revoked];
    this.history = { start: loop.circuit.now(), streak: 0, atFault: false };
  }

  header(name: string): string {
    return headerOf(this.message, name);
  }

  /** Whether the message was parked or dead-lettered because of crashes. */
  quarantined(): boolean {
    return this.from !== "source" && this.header(copyHeaders.reason) === "CRASHED";
  }

  /** Whether the message has had its wait, so that a further crash dead-letters it. */
  onLastTry(): boolean {
    return this.held || this.quarantined();
  }

  /**
   * Reports whether the message may be parked, which publishes a copy of it. A message whose event ID may be wrong must
   * not be parked, because the loop trusts the event ID in a parked copy.
   */
  mayCopy(): boolean {
    return this.from !== "deadLetter" && this.identity.needsRecord !== true && !(this.identity.cause instanceof IdentityLostError);
  }

  /** Reports whether the message may wait in the parking destination. */
  mayPark(): boolean {
    const ordered = this.orderKey !== "" || (this.loop.settings.concurrency === 1 && this.from !== "parking");
    return this.mayCopy() && !this.unparkable && !ordered;
  }

  revoked(): boolean {
    return this.delivery.revoked?.aborted === true;
  }

  active(): boolean {
    return !this.loop.stopped() && !this.revoked();
  }

  /** Sleeps for `ms` or until `early` aborts. Returns false if the job must give up. */
  async wait(ms: number, early?: AbortSignal): Promise<boolean> {
    await sleepUnless(ms, [...this.interrupts, early]);
    return this.active();
  }

  /** Stops fetching until `resume`. */
  pause(cause: unknown): void {
    this.paused = true;
    const until = isUnavailable(cause) ? "a configured function is available" : "claims succeed";
    if (this.window.addPaused(1) === 1) this.warn(`fetching paused until ${until}`, { error: messageOf(cause) });
  }

  resume(): void {
    if (this.paused) this.window.addPaused(-1);
    this.paused = false;
  }

  async stopLoop(cause: ConfigError): Promise<false> {
    await this.wait(stopGraceMs);
    this.loop.stop.abort(cause);
    return false;
  }

  call(operation: string, run: () => Promise<void> | void): Promise<CallResult> {
    return this.loop.call(operation, run, this);
  }

  /** Calls an optional function of the configuration, or returns `fallback` if it is unset. */
  callOr<T>(
    setting: string,
    option: ((message: Message) => T | Promise<T>) | undefined,
    fallback: T,
  ): Called<T> | Promise<Called<T>> {
    if (option === undefined) return { value: fallback };
    return callOr(setting, () => option(this.message), fallback, (text, fields) => this.warn(text, fields));
  }

  /** Returns the identity header of a parked copy, or "" unless a consumer has written it. */
  parkedHeader(): string {
    const [header = "", due] = this.header(copyHeaders.identity).split(dueField);
    return this.from === "parking" && due === this.header(copyHeaders.retryAt) ? header : "";
  }

  /** Logs a warning with fields that identify the message and its event. The field names match the Go SDK's. */
  warn(text: string, fields?: Fields): void {
    const { id } = this.identity;
    const { position = "" } = this.delivery;
    this.loop.warn(text, {
      topic: this.message.topic,
      ...(id !== "" && !this.loop.settings.hideEventIds && { event_id: id }),
      ...(position !== "" && { position }),
      ...fields,
    });
  }
}
