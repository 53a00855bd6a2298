/**
 * Tracks the fetched, unfinished messages ("jobs") of one subscription, and decides how many more to fetch.
 *
 * A slot is the room for one message. A lane is the queue of jobs that share an order key and so run one at a time.
 * While claims or handlers keep failing, fetching pauses, except for single messages ("probes") that test for recovery.
 */

import type { Pause } from "./outage-pause.js";
import { Wakeup } from "./wait.js";

/** The bounds on messages that wait without using a slot. */
const waitingMax = 4096;
const waitingBytesMax = 64 << 20;
/**
 * Once more than this many messages are waiting, a failed message is parked instead of joining them. Waiting messages
 * are unacknowledged, and JetStream stops delivering at MaxAckPending of those, so this value is below that setting's
 * default. A message still waits if it has an order key, or if its failure counts towards `maxAttempts`.
 */
const overflowAt = 256;

/** The state that a `Window` keeps for each job. Times come from `performance.now`. */
export interface WindowState {
  /** Aborted to wake the job when it becomes first in its lane. Absent if the job was first on arrival. */
  turn?: AbortController;
  /** When the job became first in its lane. */
  firstAt?: number;
  /** True if the job has freed its slot. */
  waiting: boolean;
  /** True if the jobs behind it in its lane have freed their slots. */
  blocking: boolean;
  /** True until the `orderKey` option has returned. */
  keyUnknown?: boolean;
  /** The job's age when it was last logged as stuck. */
  warnedAt: number;
}

interface Held {
  readonly place: WindowState;
  orderKey: string;
  readonly bytes: number;
  readonly dueAt: number;
  readonly ran: boolean;
}

/**
 * The jobs of one subscription. A job that waits for a retry frees its slot, as do the jobs behind it in its lane, so
 * that other lanes keep running.
 */
export class Window<J extends Held> {
  /** Notified when the capacity may have grown. */
  readonly changed = new Wakeup();
  readonly held = new Set<J>();
  /** The jobs that have waited in place for a retry, and the one that `blocker` last gave to the watchdog. */
  readonly failing = new Set<J>();
  blocking: J | undefined;
  /** True if the adapter limits the waiting messages. */
  unbounded = false;
  added = 0;
  waiting = 0;
  /** The number of jobs that are waiting to retry a failed claim. */
  paused = 0;
  /** The lanes by order key. Only the first job of a lane runs. */
  readonly #lanes = new Map<string, J[]>();
  /** The jobs without a lane, in order: one whose key is unknown, and all later ones. */
  readonly #unassigned = new Set<J>();
  #waitingBytes = 0;
  #heldBytes = 0;
  /** The callers that wait until all messages are fetched. See `awaitParked`. */
  #readers = 0;
  /** True if one probe may be fetched although `paused` is above zero. */
  #probing = false;
  /** The latest arrival time of a job that was first in its lane. Only such a job can serve as a probe. */
  #probedAt = -Infinity;

  constructor(
    private readonly slots: number,
    /** The concurrency is 1, which promises the order of the source. */
    private readonly sequential: boolean,
  ) {}

  /** Returns how many messages to fetch now. During a pause, it may instead return the time until the next probe. */
  capacity(pause?: Pause): { free: number; afterMs?: number } {
    const free = this.#free();
    if (free <= 0) return { free: 0 };
    if (this.#readers > 0) return { free }; // the paused jobs may only be waiting out their backoff
    if (this.paused > 0) return { free: this.#probing ? 1 : 0 };
    if (pause === undefined) return { free };
    const afterMs = this.#probedAt + pause.intervalMs - performance.now();
    return afterMs > 0 ? { free: 0, afterMs } : { free: 1 };
  }

  /** Whether the window has no room although no outage holds its jobs up. */
  full(): boolean {
    return this.#free() <= 0 && this.paused === 0;
  }

  add(job: J): void {
    this.held.add(job);
    this.added++;
    this.#heldBytes += job.bytes;
    this.#probing = false;
    if (job.place.keyUnknown === true || this.#unassigned.size > 0) this.#unassigned.add(job);
    else if (this.#join(job)) return;
    job.place.turn = new AbortController();
  }

  /** Supplies the key that was unknown when the job arrived. */
  setKey(job: J, key: string): void {
    this.changed.notify();
    job.orderKey = key;
    job.place.keyUnknown = false;
    this.#assign();
  }

  remove(job: J): void {
    this.changed.notify();
    this.held.delete(job);
    this.failing.delete(job);
    this.#heldBytes -= job.bytes;
    if (job.place.waiting) {
      this.waiting--;
      this.#waitingBytes -= job.bytes;
    }
    if (!job.ran) this.#probedAt = -Infinity; // a job whose handler did not run does not count as a probe
    if (this.#unassigned.delete(job)) {
      this.#assign();
      return;
    }
    const lane = this.#lanes.get(this.laneOf(job)) ?? [];
    const index = lane.indexOf(job);
    lane.splice(index, 1);
    const [next] = lane;
    if (next === undefined) {
      this.#lanes.delete(this.laneOf(job));
    } else if (index === 0) {
      next.place.firstAt = performance.now();
      next.place.turn?.abort(null); // without `null`, abort creates an error, which costs a stack trace
    }
  }

  /** Frees the slots of the job and the rest of its lane. */
  yield(job: J): void {
    this.#vacate(job);
    this.block(job);
  }

  /** Whether so many messages wait, with this job, that it should be parked if possible. */
  crowded(job: J): boolean {
    if (job.place.waiting || this.sequential) return this.waiting > overflowAt || this.#waitingBytes >= waitingBytesMax;
    return this.waiting + 1 > overflowAt || this.#waitingBytes + job.bytes >= waitingBytesMax;
  }

  /** Frees the slots of the jobs behind this one. */
  block(first: J): void {
    this.changed.notify();
    if (first.place.blocking) return;
    first.place.blocking = true;
    for (const job of this.lane(first)) {
      if (job !== first) this.#vacate(job);
    }
  }

  addPaused(delta: number): number {
    this.changed.notify();
    return (this.paused += delta);
  }

  addReaders(delta: number): void {
    this.changed.notify();
    this.#readers += delta;
  }

  allowProbe(): void {
    this.changed.notify();
    this.#probing = true;
  }

  /** Returns the failing job with the most followers. One without followers counts only if the window is full. */
  blocker(): { job?: J; followers: number } {
    let most: { job?: J; followers: number } = { followers: this.#free() <= 0 ? -1 : 0 };
    for (const job of this.failing) {
      const followers = (this.#lanes.get(this.laneOf(job))?.length ?? 1) - 1;
      if (followers > most.followers) most = { job, followers };
    }
    return most;
  }

  /** In a sequential window, all jobs share a lane, because an adapter can deliver more than the window has asked for. */
  laneOf(job: J): string {
    return this.sequential ? "*" : job.orderKey;
  }

  /** Returns the jobs of the job's lane, in order. It is empty for a job without an order. */
  lane(job: J): readonly J[] {
    return this.#lanes.get(this.laneOf(job)) ?? [];
  }

  #free(): number {
    if (this.#readers > 0 && this.held.size < waitingMax && this.#heldBytes < waitingBytesMax) return this.slots;
    return Math.min(this.waiting, this.unbounded ? Infinity : waitingMax) + this.slots - this.held.size;
  }

  /** Adds a job to its lane, and returns whether it is the first there. */
  #join(job: J): boolean {
    const lane = this.#lanes.get(this.laneOf(job)) ?? [];
    const [first] = lane;
    lane.push(job);
    if (first === undefined) {
      if (this.laneOf(job) !== "") this.#lanes.set(this.laneOf(job), lane);
      job.place.firstAt = job.dueAt;
      this.#probedAt = performance.now();
    } else if (first.place.blocking || first.place.waiting) {
      this.#vacate(job); // otherwise jobs that cannot run yet could fill every slot
    }
    return first === undefined;
  }

  /** Gives lanes to the jobs that no unknown key precedes. */
  #assign(): void {
    for (const job of this.#unassigned) {
      if (job.place.keyUnknown === true) return;
      this.#unassigned.delete(job);
      if (this.#join(job)) job.place.turn?.abort(null);
    }
  }

  #vacate(job: J): void {
    // In a sequential window, no message may overtake another.
    if (job.place.waiting || this.sequential || (this.#waitingBytes >= waitingBytesMax && !this.unbounded)) return;
    job.place.waiting = true;
    this.waiting++;
    this.#waitingBytes += job.bytes;
  }
}
