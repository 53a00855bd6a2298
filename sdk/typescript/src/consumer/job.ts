/** A job is the consumer loop's state for one delivery, until it is acknowledged or returned to the broker. */

import { copyHeaders, type Delivery, eventHeaders, type Message, type Origin } from "./broker.js";
import type { CarriedCompletion } from "./carried-completion.js";
import { type Called, callOr } from "./configured-function.js";
import type { Input } from "./delivery/input.js";
import { newState, type State } from "./delivery/state.js";
import { movesUnread, recordsRead } from "./delivery/unread.js";
import { headerOf } from "./event-id.js";
import type { FailureReport } from "./failure-report.js";
import type { Window, WindowState } from "./fetch-window.js";
import { type Attempt, IdentityLostError } from "./handler.js";
import { decodeDeadAttempt, dueField, type Identified } from "./identity.js";
import type { CallResult, Fields, Lineage, Loop } from "./loop-state.js";
import type { Trail } from "./outage.js";
import type { ReadTurn } from "./read-gate.js";
import { type Signals, sleepUnless } from "./wait.js";

export class Job {
  readonly message: Message;
  state: State;
  orderKey: string;
  /** The result of the `orderKey` option on arrival, if it was no key yet. */
  firstKeyCall: Called<string | undefined> | Promise<Called<string | undefined>> | undefined;
  /** Set if the delivery keeps other messages from being read. */
  reopenGate: (() => void) | undefined;
  /** Set if the first read is recorded. */
  readonly readTurn: ReadTurn | undefined;
  /** Set from the recorded start of that read until its end. */
  endRead: (() => Promise<void>) | undefined;
  readonly bytes: number;
  /** When to handle the message: on arrival or, for a parked message, at its retry time. */
  readonly dueAt: number;
  /** The signals that make the job give up. */
  readonly interrupts: Signals;
  readonly place: WindowState = { waiting: false, blocking: false, warnedAt: 0 };
  identity: Identified = { id: "" };
  /** Stands in for the event ID in the outage detector, if an observed message has none. */
  anonymous: string | undefined;
  /** True once a mismatch has made the job claim its event with fewer digests. See position-reuse.ts. */
  rechecked = false;
  lineage: Lineage | undefined;
  /** True while it holds the lock of its lineage. */
  publishing = false;
  trail: Trail = {};
  /** When the message became ready to run, by the detector's clock. It is 0 after the first attempt. */
  readyTick: number;
  /** The completion that has arrived with the message. */
  carried: CarriedCompletion | undefined;
  /** The event's completion from a run on this worker. */
  finished: CarriedCompletion | undefined;
  /** Set while the record lacks a failure. */
  unreported: FailureReport | undefined;
  /** Of the latest failure. */
  cause: unknown;
  /** That of the latest failed run. */
  handlerError: unknown;
  /** Why the latest copy did not fit. */
  oversize: string | undefined;
  /** When the running handler started, by `performance.now`. */
  handlerStart: number | undefined;
  /** True while the loop waits for a configured function. */
  reading = false;
  paused = false;
  /** True once it has joined a batch. */
  gathered = false;
  /** Orders the messages of a batch. */
  readonly arrival: number;
  /** Its batch has failed as a whole, or it has failed ahead of its turn, so it shares no further batch. */
  alone = false;
  /** The accepted outcome from a batch that has taken it along, until its own attempt collects it. */
  ahead: Attempt | undefined;

  constructor(
    readonly loop: Loop,
    readonly window: Window<Job>,
    readonly from: Origin,
    readonly delivery: Delivery,
  ) {
    const { message, orderKey = "", count = 0, limit = 0 } = delivery;
    const { settings } = loop;
    this.message = from === "source" ? message : { ...message, topic: headerOf(message, copyHeaders.topic) || loop.topic };
    this.orderKey = orderKey || this.header(eventHeaders.orderKey);
    this.arrival = loop.stats.received;
    this.bytes = message.body.length;
    const reason = from === "source" ? "" : this.header(copyHeaders.reason);
    const retryAt = from === "parking" ? Number(this.header(copyHeaders.retryAt)) || 0 : 0;
    const unselected = loop.replay?.selects(reason) === false;
    const tombstone = message.tombstone === true;
    const crashCopy = reason === "CRASHED";
    // A person may have moved a dead letter to the source.
    const deadHeader = from === "parking" ? "" : this.header(copyHeaders.identity);
    const headerless = from === "deadLetter" && deadHeader === "";
    const deadAttempt = deadHeader ? decodeDeadAttempt(deadHeader) : 0;
    const unreadCopy = from === "parking" && this.header(copyHeaders.unread) !== "";
    const otherAlone = loop.gate.hasAlone(count);
    const arrival = {
      origin: from, crashCopy, unreadCopy, otherAlone, tombstone, unselected, headerless, deadAttempt, count, limit, retryAt,
    };
    this.state = newState(arrival);
    this.reopenGate = loop.gate.arrive(arrival);
    this.readTurn = recordsRead(arrival) && (delivery.position ?? "") !== "" ? loop.gate.nextTurn() : undefined;
    if (loop.gate.closed) this.place.keyUnknown = settings.orderKey !== undefined && !movesUnread(arrival); // called later
    else this.#readKey();
    // The retry time may come from another machine's skewed clock, so cap a parked message's wait at `parkDelayMs`.
    this.dueAt = performance.now() + Math.max(0, Math.min(retryAt - Date.now(), settings.parkDelayMs));
    this.interrupts = [loop.stop.signal, delivery.revoked];
    this.readyTick = loop.detector.tick();
  }

  #readKey(): void {
    const key = this.callOr("orderKey", this.loop.settings.orderKey, this.orderKey);
    if (key instanceof Promise || "outage" in key) [this.firstKeyCall, this.place.keyUnknown] = [key, true];
    else this.orderKey = key.value ?? "";
  }

  get ran(): boolean {
    return this.state.ran;
  }

  header(name: string): string {
    return headerOf(this.message, name);
  }

  /** A parked copy would carry an uncertain event ID in a header, and later deliveries would trust it. */
  copyable(): boolean {
    return this.from !== "deadLetter" && this.identity.needsRecord !== true && !(this.identity.cause instanceof IdentityLostError);
  }

  revoked(): boolean {
    return this.delivery.revoked?.aborted === true;
  }

  /** Sleeps for `ms`, or until `early` aborts. Both `interrupt` and a revocation interrupt it. */
  async wait(ms: number, early?: AbortSignal, interrupt = this.loop.stop.signal): Promise<Input> {
    await sleepUnless(ms, [interrupt, this.delivery.revoked, early]);
    return { kind: interrupt.aborted || this.revoked() ? "interrupted" : "elapsed" };
  }

  resume(): void {
    if (this.paused) this.window.addPaused(-1);
    this.paused = false;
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
