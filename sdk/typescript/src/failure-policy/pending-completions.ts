/**
 * Completions that the server has not acknowledged. They are resent in background rounds, before a new claim for the
 * same event, and on `close`. The server accepts a late completion until it grants the event again. The client uses a
 * second instance to resend failed releases and saves, which it queues as empty completions.
 */

import type { WarifuError } from "../api/error.js";
import type { Claim, ProtectedGrant, WarifuEvent } from "../api/event.js";
import type { FailedRun } from "../api/progress.js";
import { sizeOfSteps } from "../api/step-report.js";
import { eventKey } from "../encoding/map-key.js";
import { type Pause, ResendLoop, resendOnClose } from "../retry/resend-loop.js";
import type { CallRunner } from "../retry/retry.js";
import { type Scope, abortFailure } from "../runtime/call-scope.js";
import { leaseClock } from "../runtime/clock.js";
import { stepsOf } from "../steps/attach.js";
import { type Try, Failure } from "../transport/errors.js";
import { type PreparedCompletion, encodeCompletion, estimateSize } from "../transport/request.js";

const ageMaxMs = 24 * 3_600_000;
/** The memory limit. Above half of it, completions are retained without their bodies. */
const bytesMax = 64 << 20;
const entryBytes = 512;
/**
 * The minimum delay between rounds, and the maximum jitter. It is short so that, when the server recovers, the
 * completion arrives before another client takes the event over and runs it again.
 */
const delayMs = 500;
const delayMaxMs = 8000;
/** The maximum number of completions in one round. During an outage, a round sends only one. */
const batchMax = 256;
/** The maximum number of releases in one round. It is lower because each release needs its own request. */
const releaseBatchMax = 16;
/**
 * The most rounds that a completion waits for its turn under OVERLOADED. If a database lock blocks it, the server delays
 * other attempts for only one minute after each send.
 */
const overloadRounds = 8;

interface Entry {
  readonly grant: ProtectedGrant;
  readonly prepared: PreparedCompletion;
  /** Makes a pending release a save. */
  readonly failed?: FailedRun | undefined;
  readonly expiresMs: number;
  /** The memory counted towards `bytesMax`. It is 0 while `client.do` itself is still sending the completion. */
  readonly bytes: number;
}

interface State extends Pause {
  readonly batchSize: number;
  /** Set if the last round delivered nothing. */
  readonly failure?: Failure;
}

type Send =
  (scope: Scope, grant: ProtectedGrant, prepared: PreparedCompletion, failed?: FailedRun) => Promise<Try<object | undefined>>;

/** Reports whether a resend is pointless. An authorization error is not conclusive, because an operator can correct it. */
export function isConclusive(failure: Failure): boolean {
  return failure.kind === "STALE" || failure.kind === "RESULT_CONFLICT" || failure.kind === "INVALID";
}

export function resendDelayMs(failure: Failure): number {
  const ms = failure.indeterminate ? Math.min(Math.max(failure.retryAfterMs, delayMs), delayMaxMs) : delayMaxMs;
  return ms + Math.random() * delayMs;
}

/** Holds at most one completion for each event, from its latest grant. */
export class PendingCompletions {
  readonly #entries = new Map<string, Entry>();
  #bytes = 0;

  readonly #loop: ResendLoop<State>;
  readonly #runner: CallRunner;
  readonly #send: Send;
  readonly #releasing: boolean;
  readonly #initial: State;

  constructor(runner: CallRunner, send: Send, releasing = false) {
    this.#releasing = releasing;
    this.#runner = runner;
    this.#send = send;
    this.#initial = { pauseMs: delayMs, batchSize: releasing ? 1 : batchMax };
    this.#loop = new ResendLoop(runner, (scope, state) => this.#round(scope, state));
  }

  find(event: WarifuEvent): Entry | undefined {
    return this.#entries.size === 0 ? undefined : this.#entries.get(eventKey(event.consumer, event.id));
  }

  /** Adds a completion that `do` is about to send. `do` must later call `remove` or `retain`. */
  track(grant: ProtectedGrant, prepared: PreparedCompletion): void {
    this.#put({ grant, prepared, expiresMs: Infinity, bytes: 0 });
  }

  /** Removes the entry for the grant's event and returns true, unless that entry belongs to a later grant. */
  remove(grant: ProtectedGrant, failed?: FailedRun): boolean {
    const key = eventKey(grant.consumer, grant.eventId);
    const old = this.#entries.get(key);
    if (old !== undefined && old.grant.fence > grant.fence) return false;
    // An abandoned handler has since proved to have had no effect, which outranks the report of its timeout.
    if (failed && old?.grant.fence === grant.fence && !old.failed) return false;
    this.#bytes -= old?.bytes ?? 0;
    this.#entries.delete(key);
    return true;
  }

  /** Hands a completion to the background loop. */
  async retain(grant: ProtectedGrant, full: PreparedCompletion, failed?: FailedRun): Promise<void> {
    const shrink = full.message.result.length > 0 && this.#bytes + full.bytes > bytesMax / 2;
    const sent = shrink ? await encodeCompletion(full.stored, true) : full;
    const prepared = { ...sent, stored: { ...sent.stored, body: sent.message.result } }; // keeps no unsent body alive
    const steps = failed?.steps ?? stepsOf(grant)?.reports?.unconfirmed; // the grant keeps them alive
    const bytes = entryBytes + estimateSize(grant.consumer, grant.eventId) + prepared.bytes + sizeOfSteps(steps);
    if (this.#bytes + bytes > bytesMax) {
      this.#drop(grant, "too many are pending");
      return;
    }
    this.#put({ grant, prepared, failed, expiresMs: leaseClock() + ageMaxMs, bytes });
    this.#loop.wake();
  }

  /**
   * Claims an event through the `decide` callback. If this client already ran the event and its completion is pending,
   * the completion is sent first, so that the event does not run again. `decide` then gets `known` = true, which
   * forbids it to fail open.
   */
  async claim(scope: Scope, event: WarifuEvent, decide: (known: boolean) => Promise<Try<Claim>>): Promise<Try<Claim>> {
    let entry = this.find(event);
    if (entry === undefined || (entry.bytes === 0 && leaseClock() < entry.grant.leaseUntilMs)) {
      const claim = await decide(false);
      entry = this.#takenOver(event, claim);
      if (entry === undefined) return claim;
      await this.retain(entry.grant, entry.prepared);
    }
    const failure = this.#runner.checkBreaker() ?? (await this.#deliver(scope, entry));
    if (failure?.kind === "UNAVAILABLE") failure.onUnavailable = "FAIL_CLOSED";
    return failure ?? decide(true);
  }

  /**
   * Detects that an event with a pending completion was granted again, as happens if its lease expires while a claim is
   * in flight. Returns the pending entry with the new grant, because the old grant can no longer complete the event.
   */
  #takenOver(event: WarifuEvent, claim: Try<Claim>): Entry | undefined {
    if (claim instanceof Failure || claim.decision !== "GRANTED" || claim.grant.recorded) return undefined;
    const { grant } = claim;
    const entry = this.find(event);
    return entry && (grant.takeover !== "NONE" || grant.fence === entry.grant.fence) ? { ...entry, grant } : undefined;
  }

  /** Resends for at most `closeTimeoutMs` and reports what remains. It gives up on errors that need an operator. */
  async close(): Promise<WarifuError | undefined> {
    let state: State | undefined = this.#initial;
    let cause: Failure | undefined;
    await resendOnClose(this.#runner.config.closeTimeoutMs, async (scope) => {
      state = await this.#round(scope, state);
      cause = state?.failure ?? abortFailure(scope, "complete", false); // time can also run out in a round that delivers
      return state?.failure?.indeterminate === false ? undefined : state?.pauseMs;
    });
    if (cause === undefined || this.#bytes === 0) return undefined;
    const failure = new Failure("complete", cause.kind);
    failure.reason = "NOT_RECORDED";
    failure.detail = `${this.#entries.size} completions are not recorded; their events may run again`;
    failure.cause = cause.error();
    this.#entries.clear();
    this.#bytes = 0;
    return failure.error();
  }

  async #round(scope: Scope, state: State | undefined): Promise<State | undefined> {
    if (this.#bytes === 0) return undefined;
    if (state === undefined) return this.#initial;
    const failures = await Promise.all(this.#next(state.batchSize).map((entry) => this.#deliver(scope, entry)));
    const [failure] = failures;
    let batchSize = this.#releasing ? releaseBatchMax : batchMax;
    if (failure === undefined || failures.includes(undefined)) return { pauseMs: 0, batchSize };
    if (failure.isOutage) batchSize = 1;
    if (failure.kind === "OVERLOADED") batchSize = this.#releasing ? 1 : Math.ceil(this.#entries.size / overloadRounds);
    return { pauseMs: resendDelayMs(failure), batchSize, failure };
  }

  /** Returns up to `n` retained entries and moves them to the back, so that a failing one does not block the others. */
  #next(n: number): Entry[] {
    const batch: Entry[] = [];
    for (const entry of this.#entries.values()) {
      if (entry.bytes > 0 && batch.push(entry) === n) break;
    }
    for (const entry of batch) this.#put(entry);
    return batch;
  }

  /** Sends one completion. Returns a failure if it is still pending. */
  async #deliver(scope: Scope, { grant, prepared, failed, expiresMs }: Entry): Promise<Failure | undefined> {
    if (leaseClock() >= expiresMs) {
      this.#drop(grant, "it was pending too long");
      return undefined;
    }
    const result = await this.#send(scope, grant, prepared, failed);
    if (!(result instanceof Failure)) this.remove(grant, failed);
    else if (isConclusive(result)) this.#drop(grant, result.error());
    else return result;
    return undefined;
  }

  #put(entry: Entry): void {
    if (!this.remove(entry.grant, entry.failed)) return;
    this.#entries.set(eventKey(entry.grant.consumer, entry.grant.eventId), entry);
    this.#bytes += entry.bytes;
  }

  #drop(grant: ProtectedGrant, error: unknown): void {
    this.remove(grant);
    const message = this.#releasing ? "warifu: cannot release a grant" : "warifu: a completion was not recorded; its event may run twice";
    this.#runner.config.logger.warn(message, { consumer: grant.consumer, error });
  }
}
