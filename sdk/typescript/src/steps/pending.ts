/**
 * A client's saves of steps that the server has not confirmed. They are resent in background rounds, before the event is
 * claimed or released, and on `close`. Without them, whoever gets the next grant would run the steps again.
 */

import type { ProtectedGrant } from "../api/event.js";
import { type StepReport, sizeOfSteps } from "../api/step-report.js";
import { eventKey } from "../encoding/map-key.js";
import { resendDelayMs } from "../failure-policy/pending-completions.js";
import type { LifecycleCalls } from "../retry/lifecycle-calls.js";
import { type Pause, ResendLoop, resendOnClose } from "../retry/resend-loop.js";
import type { CallRunner } from "../retry/retry.js";
import { type Scope, unbounded } from "../runtime/call-scope.js";
import { leaseClock } from "../runtime/clock.js";
import { type Failure, notAppliedError } from "../transport/errors.js";
import { stepsOf } from "./attach.js";
import { type SaverHost, StepSaver } from "./saver.js";
import { UnsavedSteps } from "./unsaved.js";

const ageMaxMs = 24 * 3_600_000;
const bytesMax = 64 << 20;
const entryBytes = 2048;
/** The most saves in one round. After a round that delivers nothing, the next sends only one. */
const batchMax = 256;

interface Entry {
  readonly saver: StepSaver;
  readonly expiresMs: number;
  readonly bytes: number;
}

interface State extends Pause {
  /** Set if the last round delivered nothing. */
  readonly failure?: Failure;
}

export class PendingSteps implements SaverHost {
  readonly unsaved = new UnsavedSteps();
  readonly sending = new Set<StepSaver>();
  /** The latest grant of each event. */
  readonly #entries = new Map<string, Entry>();
  #bytes = 0;
  /** `close` has given up, so the releases that follow it must not wait for the same saves again. */
  #gaveUp = false;
  readonly #loop: ResendLoop<State>;

  constructor(
    private readonly runner: CallRunner,
    private readonly calls: Pick<LifecycleCalls, "saveSteps">,
  ) {
    this.#loop = new ResendLoop<State>(runner, (scope, state) => this.#round(scope, state));
  }

  async save(scope: Scope, grant: ProtectedGrant, reports: readonly StepReport[]): Promise<Failure | undefined> {
    if (this.#closed) return notAppliedError("save", "CLOSED"); // a step can outlive its `do`
    const failure = await this.calls.saveSteps(scope, grant, reports);
    if (failure === undefined) this.unsaved.remove(grant, reports);
    return failure;
  }

  retain(saver: StepSaver): void {
    const key = keyOf(saver.grant);
    const old = this.#entries.get(key);
    if (old !== undefined && old.saver.grant.fence > saver.grant.fence) return;
    // Runs that reuse an attempt ID share a grant.
    if (old?.saver.grant.fence === saver.grant.fence) for (const report of old.saver.unconfirmed) saver.add(report);
    if (old !== undefined) this.#remove(old.saver);
    const bytes = entryBytes + sizeOfSteps(saver.unconfirmed);
    if (this.#closed || this.#bytes + bytes > bytesMax) {
      this.#drop(saver, "too many are pending, or the client is closed");
      return;
    }
    this.#entries.set(key, { saver, bytes, expiresMs: old?.saver === saver ? old.expiresMs : leaseClock() + ageMaxMs });
    this.#bytes += bytes;
    this.#loop.wake();
  }

  /**
   * Sends a grant's unconfirmed reports before its release or its failure. Returns a failure if they remain so, or were refused.
   * The grant of a run has them even after this queue has dropped them. That of a parked copy needs `carried`.
   */
  async flush(scope: Scope, grant: ProtectedGrant, carried: readonly StepReport[] = []): Promise<Failure | undefined> {
    const own = stepsOf(grant)?.reports;
    if (own !== undefined) return (await own.send(scope)) ?? own.refusal?.copy();
    if (carried.length === 0) return undefined;
    const queued = this.#entries.get(keyOf(grant))?.saver;
    const saver = queued?.grant.fence === grant.fence ? queued : new StepSaver(this, grant, unbounded);
    for (const report of carried) saver.add(report);
    const failure = await saver.send(scope);
    if (failure !== undefined) this.retain(saver); // they must still reach the server before the next claim
    return failure ?? saver.refusal?.copy();
  }

  has(consumer: string, eventId: string): boolean {
    return this.#entries.size > 0 && this.#entries.has(eventKey(consumer, eventId));
  }

  /** Sends an event's pending steps, if it has any. Returns a failure if they remain. */
  async deliver(scope: Scope, consumer: string, eventId: string): Promise<Failure | undefined> {
    const entry = this.#entries.get(eventKey(consumer, eventId));
    return entry && this.#deliver(scope, entry);
  }

  /** Resends for at most `closeTimeoutMs`, and logs what remains. Returns false if anything does. */
  async close(): Promise<boolean> {
    // A step can outlive its `do`, and then nothing else waits for its request.
    for (const saver of this.sending) if (saver.unconfirmed.length > 0) this.retain(saver);
    if (this.#entries.size === 0) return true;
    let state: State | undefined = {};
    await resendOnClose(this.runner.config.closeTimeoutMs, async (scope) => {
      state = await this.#round(scope, state);
      return state?.failure?.indeterminate === false ? undefined : state?.pauseMs;
    });
    this.#gaveUp = this.#entries.size > 0;
    for (const { saver } of this.#entries.values()) {
      this.#drop(saver, "the client is closed");
      saver.stopWaiting();
    }
    return !this.#gaveUp;
  }

  get #closed(): boolean {
    return this.#gaveUp || this.runner.closed.signal.aborted;
  }

  async #round(scope: Scope, state: State | undefined): Promise<State | undefined> {
    if (this.#entries.size === 0) return undefined;
    const batch: Entry[] = [];
    for (const entry of this.#entries.values()) if (batch.push(entry) === (state && !state.failure ? batchMax : 1)) break;
    for (const entry of batch) {
      // It moves to the back, so that a failing one does not block the others.
      this.#entries.delete(keyOf(entry.saver.grant));
      this.#entries.set(keyOf(entry.saver.grant), entry);
    }
    const failures = await Promise.all(batch.map((entry) => this.#deliver(scope, entry)));
    const [failure] = failures;
    return failure === undefined || failures.includes(undefined) ? { pauseMs: 0 } : { pauseMs: resendDelayMs(failure), failure };
  }

  async #deliver(scope: Scope, { saver, expiresMs }: Entry): Promise<Failure | undefined> {
    if (leaseClock() >= expiresMs) {
      this.#drop(saver, "it was pending too long");
      return undefined;
    }
    const failure = await saver.send(scope);
    if (saver.refusal && saver.refusal.state !== "COMPLETED") this.#drop(saver, saver.refusal.error());
    else if (saver.unconfirmed.length === 0) this.#remove(saver);
    return failure;
  }

  #remove(saver: StepSaver): void {
    const entry = this.#entries.get(keyOf(saver.grant));
    if (entry?.saver !== saver) return;
    this.#entries.delete(keyOf(saver.grant));
    this.#bytes -= entry.bytes;
  }

  #drop(saver: StepSaver, error: unknown): void {
    this.#remove(saver);
    this.runner.config.logger.warn("warifu: a step was not recorded; it may run twice", { consumer: saver.grant.consumer, error });
  }
}

function keyOf({ consumer, eventId }: ProtectedGrant): string {
  return eventKey(consumer, eventId);
}
