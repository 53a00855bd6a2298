/**
 * Gathers attempts into batches. A batch is a set of attempts that share one handler slot. They gather before they claim, so
 * no lease is held while a batch fills. batch-rounds.ts has what follows.
 */

import { after } from "../runtime/clock.js";
import { BatchRounds } from "./batch-rounds.js";
import type { Delivery } from "./broker.js";
import type { Isolation } from "./delivery/effect.js";
import { type IsolationLock, isolateBriefly } from "./isolation-lock.js";
import type { Settings } from "./options.js";
import { type Semaphore, sleepUnless } from "./wait.js";

/** Even an overdue batch waits this long. The messages of a backlog are all overdue, and get their turns one by one. */
const fillMinMs = 2;

/**
 * A crash interrupts whole batches. Their events then run in batches that are smaller by this factor, one at a time, and alone
 * only after a second crash. A thousand calls in a row would stop the worker for minutes.
 */
const crashedBatchDivisor = 16;

/** How many events may run together with this isolation. */
export function batchSizeOf({ batchSize }: Settings, isolation: Isolation): number {
  if (isolation === "shared") return batchSize;
  return isolation === "briefly" ? Math.floor(batchSize / crashedBatchDivisor) : 1;
}

/** The part of the loop that batches use. */
interface Worker {
  readonly settings: Settings;
  readonly stop: AbortController;
  readonly handlers: Semaphore;
  readonly isolation: IsolationLock;
  readonly lastTry: IsolationLock;
}

interface Member {
  readonly dueAt: number;
  readonly delivery: Delivery;
  gathered: boolean;
}

class Gathering {
  readonly members = new Set<Member>();
  /** The messages that wait behind the members. They count towards the size, because they cannot join by themselves. */
  followers = 0;
  /** Aborts when the batch should wait only for its slot. */
  readonly ready = new AbortController();
  /** Aborts once `rounds` is set, or a stop has ruled the batch out. */
  readonly started = new AbortController();
  rounds: BatchRounds | undefined;
  #readyAt = Infinity;
  #stopTimer: (() => void) | undefined;

  /** Makes the batch ready at this time of `performance.now`, unless it is ready earlier. */
  readyBy(time: number): void {
    const now = performance.now();
    const at = Math.max(time, now + fillMinMs);
    if (at >= this.#readyAt || this.ready.signal.aborted) return;
    this.#readyAt = at;
    this.#stopTimer?.();
    this.#stopTimer = after(at - now, () => this.setReady());
  }

  setReady(): void {
    this.#stopTimer?.();
    this.ready.abort(null);
  }
}

/** Gathers the attempts of one isolation. */
export class Gatherer {
  #open: Gathering | undefined;

  constructor(
    private readonly worker: Worker,
    private readonly isolation: "shared" | "briefly",
  ) {}

  get #size(): number {
    return batchSizeOf(this.worker.settings, this.isolation);
  }

  /** Waits for the batch to start, which the member must then leave. Returns undefined if it must give up first. */
  async join(member: Member, followers: number): Promise<BatchRounds | undefined> {
    const { batchWaitMs } = this.worker.settings;
    const batch = (this.#open ??= this.#begin());
    batch.members.add(member);
    // A later attempt waits anew, or a duplicate that polls would cut every batch short.
    batch.readyBy((member.gathered ? performance.now() : member.dueAt) + batchWaitMs);
    member.gathered = true;
    this.#addFollowers(batch, followers);
    if (batch.members.size === this.#size) {
      this.#open = undefined;
      batch.setReady();
    }
    await sleepUnless(Infinity, [batch.started.signal, member.delivery.revoked]);
    batch.members.delete(member);
    return batch.rounds;
  }

  /** Counts a message that has begun to wait behind `first`. */
  addFollower(first: Member | undefined): void {
    if (first && this.#open?.members.has(first) === true) this.#addFollowers(this.#open, 1);
  }

  #addFollowers(batch: Gathering, count: number): void {
    batch.followers += count;
    if (batch.members.size + batch.followers >= this.#size) batch.readyBy(0);
  }

  #begin(): Gathering {
    const batch = new Gathering();
    void this.#serve(batch);
    return batch;
  }

  /**
   * The batch goes on filling until it has its slot. After a stop, it runs only if the slot and the locks are free at once. A
   * batch that started later would not have the whole drain, and its cancellation would leave all its outcomes unknown.
   */
  async #serve(batch: Gathering): Promise<void> {
    const { settings, stop, handlers, isolation, lastTry } = this.worker;
    await sleepUnless(Infinity, [batch.ready.signal, stop.signal]);
    batch.setReady();
    const hasSlot = await handlers.acquire(handlers.exhausted ? [stop.signal] : []);
    const leave = await lastTry.enter(stop.signal);
    const unlock = await (this.isolation === "shared" ? isolation.enter(stop.signal) : isolateBriefly(isolation, stop.signal));
    if (this.#open === batch) this.#open = undefined;
    const mayRun = hasSlot && !(stop.signal.aborted && (isolation.wanted || lastTry.wanted));
    if (mayRun) batch.rounds = new BatchRounds(batch.members.size, { ...settings, batchSize: this.#size });
    batch.started.abort(null);
    await batch.rounds?.run();
    unlock();
    leave();
    if (hasSlot) handlers.release();
  }
}
