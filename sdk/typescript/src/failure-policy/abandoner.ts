/**
 * A claim that got no answer may have been granted. The client cannot release that grant, because it has no fencing
 * token. So it abandons the attempt: it reports that the attempt never started, and the server releases it by its ID.
 * The claim may arrive after that report, so the client repeats the report until the event is completed.
 */

import type { Grant, WarifuEvent } from "../api/event.js";
import { eventKey } from "../encoding/map-key.js";
import { Evidence, Settlement, State } from "../gen/warifu/v1/claim_pb.js";
import type { ReconcileItem } from "../gen/warifu/v1/claim_wire.js";
import { requestReconcile } from "../retry/reconcile-call.js";
import { type Pause, ResendLoop, resendOnClose } from "../retry/resend-loop.js";
import type { CallRunner } from "../retry/retry.js";
import type { Scope } from "../runtime/call-scope.js";
import { backoff, leaseClock } from "../runtime/clock.js";
import { Failure, fromItemError } from "../transport/errors.js";
import { resendDelayMs } from "./pending-completions.js";

const attemptsMax = 1 << 16;
/** A key joins the consumer and event ID. Longer keys are not tracked, because the server rejects their claims. */
const keyLengthMax = 1024;
const batchMax = 256;
const delayMinMs = 100;
/** Together with the loop's longest pause, this is less than the default lease, so a delayed claim does not go in doubt. */
const delayMaxMs = 20_000;
const tickMaxMs = 5000;
/** How long a claim is assumed to stay in flight, for example in a frozen server. */
const claimDelayMaxMs = 3_600_000;
/** Above this many attempts, `crowdedDelayMaxMs` replaces that time. This leaves room for new attempts, and limits requests. */
const crowdedSize = 4096;
const crowdedDelayMaxMs = 60_000;
const ageMaxMs = 24 * claimDelayMaxMs;
/** How long `flush` waits for a long poll that the server may be deciding. `close` has awaited the batched claims. */
const settleTimeMs = 500;
const notRecorded = "warifu: an abandoned attempt was not recorded; its event may go in doubt";

/** The client generated this attempt's ID and will run no handler under it, so releasing it is always safe. */
export interface Abandoned extends Readonly<ReconcileItem> {
  readonly key: string;
  readonly addedMs: number;
  /** When the server first answered, or 0. */
  answeredMs: number;
  dueMs: number;
  /** Until when `flush` resends it. */
  settleMs: number;
}

/** Reports whether a failure will pass. Any other counts as an answer, so its attempt holds up no other. */
export function isTemporary(failure: Failure | undefined): boolean {
  return failure?.indeterminate === true && failure.kind !== "REPLY";
}

export class Abandoner {
  readonly #events = new Map<string, readonly Abandoned[]>();
  readonly #all = new Set<Abandoned>();
  /** The IDs of recent grants for which a try of the claim got no answer. */
  readonly #unanswered = new Set<string>();
  readonly #runner: CallRunner;
  readonly #loop: ResendLoop<Pause>;
  /** The rounds since the last new attempt or temporary failure. Each doubles the pause. */
  #quietRounds = 0;

  constructor(runner: CallRunner) {
    this.#runner = runner;
    this.#loop = new ResendLoop(runner, (scope, last) => this.#round(scope, last));
  }

  /** Gives up an attempt. No handler may run under its ID afterwards. `inFlight` marks a failed long poll. */
  abandon(event: WarifuEvent, attemptId: string, inFlight = false): void {
    const { consumer, id: eventId } = event;
    const key = eventKey(consumer, eventId);
    if (key.length > keyLengthMax) return;
    const addedMs = leaseClock();
    const attempt: Abandoned = {
      consumer, eventId, attemptId, digests: [], evidence: Evidence.NOT_STARTED,
      key, addedMs, answeredMs: 0, dueMs: 0, settleMs: inFlight ? addedMs + settleTimeMs : 0,
    };
    this.#events.set(key, [...this.find(event), attempt]);
    if (this.#all.add(attempt).size > attemptsMax) this.#drop(attempt);
    this.#quietRounds = 0;
    this.#loop.interrupt();
    this.#loop.wake();
  }

  /** Notes that a try of a grant's claim may yet be granted. */
  watch(attemptId: string): void {
    const [oldest = ""] = this.#unanswered.add(attemptId);
    if (this.#unanswered.size > crowdedSize) this.#unanswered.delete(oldest);
  }

  /** The server recognizes only an event's latest attempt, so it could grant a delayed try of a released one. */
  released({ consumer, eventId, attemptId }: Grant): void {
    if (this.#unanswered.delete(attemptId)) this.abandon({ consumer, id: eventId }, attemptId);
  }

  /** Returns an event's attempts, oldest first. */
  find(event: WarifuEvent): readonly Abandoned[] {
    return (this.#all.size > 0 ? this.#events.get(eventKey(event.consumer, event.id)) : undefined) ?? [];
  }

  #remove(attempt: Abandoned): void {
    this.#all.delete(attempt);
    const rest = this.#events.get(attempt.key)?.filter((other) => other !== attempt) ?? [];
    if (rest.length > 0) this.#events.set(attempt.key, rest);
    else this.#events.delete(attempt.key);
  }

  #drop(attempt: Abandoned): void {
    this.#remove(attempt);
    if (attempt.answeredMs === 0) this.#runner.config.logger.warn(notRecorded, { consumer: attempt.consumer });
  }

  /** Sends the attempts that are due. They share the loop's timer, so that they share requests. */
  async #round({ signal }: Scope, last: Pause | undefined): Promise<Pause | undefined> {
    if (this.#all.size === 0) return undefined;
    const interruptibleMs = backoff(delayMinMs, tickMaxMs, this.#quietRounds++);
    const now = leaseClock();
    const limitMs = this.#all.size > crowdedSize ? crowdedDelayMaxMs : claimDelayMaxMs;
    for (const a of this.#all) if (now > (a.answeredMs > 0 ? a.answeredMs + limitMs : a.addedMs + ageMaxMs)) this.#drop(a);
    const probe = last?.pauseMs !== undefined; // only a temporary failure causes that pause
    const failure = await this.send([...this.#all].filter((a) => a.dueMs <= now), signal, probe);
    if (!failure || !isTemporary(failure)) return { interruptibleMs };
    this.#quietRounds = 0;
    return { pauseMs: resendDelayMs(failure) };
  }

  /** Sends every attempt for the last time, and logs those that remain. */
  async flush(timeoutMs: number): Promise<void> {
    let left = [...this.#all];
    await resendOnClose(timeoutMs, async ({ signal }) => {
      const sentMs = leaseClock();
      const failure = await this.send(left, signal);
      left = [...this.#all].filter((a) => a.answeredMs === 0 || sentMs < a.settleMs);
      if (left.length === 0) return undefined;
      return failure ? resendDelayMs(failure) : delayMinMs;
    });
    for (const attempt of this.#all) this.#drop(attempt);
  }

  /**
   * Sends attempts in batches, until one fails temporarily. Returns the last failure. With `probe`, the first batch is
   * one attempt, which keeps the load low during an outage. It bypasses the circuit breaker, because an answer to a
   * report does not show that the store accepts writes.
   */
  async send(attempts: readonly Abandoned[], signal: AbortSignal | undefined, probe = false): Promise<Failure | undefined> {
    let failure: Failure | undefined;
    let end = probe ? 1 : batchMax;
    for (let start = 0; start < attempts.length && !isTemporary(failure); start = end, end += batchMax) {
      const items = attempts.slice(start, end);
      const results = await requestReconcile(this.#runner, items, signal);
      items.forEach((attempt, i) => {
        const result = results instanceof Failure ? undefined : results[i]?.result;
        if (result?.case === "reconcile" && result.value.eventId === attempt.eventId) {
          if (result.value.settlement === Settlement.RELEASED) attempt.settleMs = 0;
          if (result.value.state === State.COMPLETED) this.#remove(attempt);
        } else {
          failure = results instanceof Failure ? results : fromItemError("reconcile", result ?? {});
          // Move it to the back, so that the next probe tries another attempt.
          if (this.#all.delete(attempt)) this.#all.add(attempt);
          if (isTemporary(failure)) return;
        }
        const now = leaseClock();
        attempt.answeredMs ||= now;
        attempt.dueMs = now + Math.min(3 * (now - attempt.answeredMs), delayMaxMs);
      });
    }
    return failure;
  }
}
