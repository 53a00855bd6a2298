/**
 * The bookkeeping of unprotected runs: those that a client makes while nobody can be
 * asked and the consumer's policy is to fail open. Each is begun in the journal, ended
 * there, and reconciled with the service when it answers again.
 *
 * A run is journaled before it runs. What is journaled only when it has ended is not
 * known of while it runs: a process that dies then leaves an effect and no word of it,
 * and the event is granted once more as if nothing had been. To begin also reserves what
 * ends the run: a journal that is full refuses runs before they begin, and never loses
 * the end of one that did.
 */

import { WarifuError } from "../api/error.js";
import { Evidence } from "../gen/warifu/v1/claim_pb.js";
import type { Completion, ReconcileItem } from "../gen/warifu/v1/claim_wire.js";
import { eventKey } from "../encoding/map-key.js";
import type { Journal } from "./journal.js";
import { journalError } from "./journal.js";
import { trimLevels, trimCompletion, encodeEntry, runAt, decodeEntry, withinLimits } from "./entry.js";
import { abortable, withTimeout } from "./timeout.js";

/** What an entry costs beside its data. */
const entryBytes = 40;
/**
 * Reserved for what ends a run: results of about this size are kept however full the
 * journal is, longer ones while there is room.
 */
const completionReserve = 1 << 10;
/** How many entries may wait to be forgotten; runs are refused above it. */
const removalsMax = 1 << 16;

/** One run that is held. Only `Runs` changes it. */
export interface Run {
  readonly id: number;
  /** What is known of it, as it is reconciled. */
  readonly item: ReconcileItem;
  /** What it counts for. */
  readonly bytes: number;
}

interface TrackedRun extends Run {
  item: ReconcileItem;
  bytes: number;
  /** While it is "beginning" and "ending" the journal works; "waiting" is to be reconciled. */
  state: "beginning" | "open" | "ending" | "waiting" | "gone";
}

/** What is held. */
export interface RunLogStats {
  /** Runs under way. */
  readonly open: number;
  /** Runs that ended and wait to be reconciled. */
  readonly waiting: number;
  /** What they hold, of `bytesMax`, with what open runs have reserved. */
  readonly bytes: number;
  readonly bytesMax: number;
  /** Runs that were not begun, because there was no room or the journal failed. */
  readonly refused: number;
  /** The journal is closed, or failed when it was last written. */
  readonly broken: boolean;
  /** When the first of those that wait began. */
  readonly oldest: Date | undefined;
}

export class RunLog {
  readonly #runs = new Map<number, TrackedRun>(); // in order of their IDs, which is the order of `begin`
  /** The runs that have a completion, by event. */
  readonly #finished = new Map<string, Set<Run>>();
  readonly #removals = new Set<number>();
  #lastId = 0;
  #bytes = 0;
  #refused = 0;
  #failed = false;
  #closed = false;

  /**
   * Takes in what an earlier process left: what was under way when it died may have run.
   * It throws a `WarifuError` of the reason DAMAGED for what cannot be read.
   */
  constructor(readonly journal: Journal) {
    const recovered = [...journal.recover()].sort((a, b) => a.id - b.id);
    for (const { id, data } of recovered) {
      let item: ReconcileItem;
      try {
        item = decodeEntry(data);
      } catch (e) {
        const detail = "an entry is corrupt; move the journal aside and start with an empty one";
        throw journalError("DAMAGED", detail, e);
      }
      this.#add({ id, item, bytes: entryBytes + data.length, state: "waiting" });
    }
  }

  /**
   * Resolves when the run is journaled: the caller may run then, and ends it. After any
   * error, and after `signal`, whose reason it rejects with, the caller must not run. The
   * item's evidence is MAY_HAVE_RUN, and nothing of it is another's.
   */
  async begin(item: ReconcileItem, signal?: AbortSignal): Promise<Run> {
    signal?.throwIfAborted();
    if (!withinLimits(item)) {
      throw journalError("", "a consumer, event ID, attempt ID or digest exceeds its limit");
    }
    const data = encodeEntry(item);
    const bytes = entryBytes + data.length + completionReserve;
    const run: TrackedRun = { id: this.#lastId + 1, item, bytes, state: "beginning" };
    try {
      this.#reserve(run);
    } catch (e) {
      this.#refused++;
      throw e;
    }
    try {
      void this.#flushRemovals().catch(ignored); // what waits to be forgotten goes with what is written next
      await abortable(this.#put(run.id, data), signal);
      run.state = "open";
      return run;
    } catch (e) {
      this.#drop(run);
      void this.#flushRemovals().catch(ignored); // it may have come there all the same
      if (signal?.aborted !== true) this.#refused++;
      throw e;
    }
  }

  #reserve(run: TrackedRun): void {
    if (this.#closed) throw closedError();
    if (this.#bytes + run.bytes > this.journal.bytesMax) {
      throw journalError("FULL", `${String(this.#bytes)} bytes of unprotected runs are not reconciled`);
    }
    if (this.#removals.size >= removalsMax) throw journalError("FULL", "too many removals are pending");
    this.#add(run);
  }

  /**
   * Notes that the effect finished. A body that is too long for an entry, or for the room
   * that is left, is left out: the completion says so. After an error the run is under
   * way still and may be ended again; where it is not, it is found after a restart as one
   * that may have run, or did.
   */
  async complete(run: Run, completion: Completion): Promise<void> {
    const tracked = this.#requireOpen(run);
    const reserved = tracked.bytes;
    tracked.state = "ending";
    try {
      const { item, data } = await this.#fitCompletion(tracked, completion);
      const size = entryBytes + data.length;
      await withTimeout(this.#put(tracked.id, data));
      this.#resize(tracked, size);
      tracked.item = item;
      this.#index(tracked);
      tracked.state = "waiting";
    } catch (e) {
      this.#resize(tracked, reserved);
      tracked.state = "open";
      throw e;
    }
  }

  /** Makes room for what ended the run, in the place of what `begin` reserved; what is not needed is free once it is written. */
  async #fitCompletion(tracked: TrackedRun, done: Completion): Promise<{ item: ReconcileItem; data: Uint8Array }> {
    for (let level = 0; ; level++) {
      const completion = await trimCompletion(done, level);
      if (completion === undefined) continue;
      const item = { ...tracked.item, evidence: Evidence.RAN, completion };
      const data = encodeEntry(item);
      const more = Math.max(0, entryBytes + data.length - tracked.bytes);
      // The last form is smaller than what was reserved: that a run ended is never lost for its size.
      if (more > 0 && level < trimLevels - 1 && this.#bytes + more > this.journal.bytesMax) continue;
      this.#resize(tracked, tracked.bytes + more);
      // What is sent later is what the journal has: the completion may be its caller's to change by then.
      return { item: decodeEntry(data), data };
    }
  }

  /**
   * Notes that nothing happened, so that there is nothing to reconcile. Where the journal
   * cannot have that now it has it later, and a crash before that makes it a run that may
   * have run.
   */
  async discard(run: Run): Promise<void> {
    this.#drop(this.#requireOpen(run));
    await withTimeout(this.#flushRemovals()).catch(ignored);
  }

  /** Notes that nobody knows whether the effect happened. That is what the journal has already. */
  endUnknown(run: Run): void {
    const tracked = this.#requireOpen(run);
    this.#resize(tracked, tracked.bytes - completionReserve);
    tracked.state = "waiting";
  }

  /** A run that is under way, which one caller ends. */
  #requireOpen(run: Run): TrackedRun {
    if (this.#closed) throw closedError();
    const tracked = this.#runs.get(run.id);
    if (tracked?.state !== "open") throw journalError("", "the run has already ended");
    return tracked;
  }

  /**
   * The first `most` runs to be reconciled of those that began after the one of the ID
   * `after`, in the order in which they began. It gives the same ones until they are
   * settled.
   */
  pending(after: number, limit: number): readonly Run[] {
    if (this.#closed) throw closedError();
    const runs: Run[] = [];
    for (const tracked of this.#runs.values()) {
      if (runs.length >= limit) break;
      if (tracked.state === "waiting" && tracked.id > after) runs.push(tracked);
    }
    return runs;
  }

  /**
   * Forgets what was reconciled. After an error they are not pending any more, and may be
   * after a restart.
   */
  async remove(runs: readonly Run[]): Promise<void> {
    if (this.#closed) throw closedError();
    for (const run of runs) {
      const tracked = this.#runs.get(run.id);
      if (tracked?.state === "waiting") this.#drop(tracked);
    }
    await withTimeout(this.#flushRemovals());
  }

  /** The first pending run of an event that has a completion. */
  finished(key: string): ReconcileItem | undefined {
    return this.#finished.get(key)?.values().next().value?.item;
  }

  stats(): RunLogStats {
    let open = 0;
    let waiting = 0;
    let oldest = Infinity;
    for (const { state, item } of this.#runs.values()) {
      if (state === "open" || state === "ending") open++;
      if (state !== "waiting") continue;
      waiting++;
      oldest = Math.min(oldest, runAt(item));
    }
    return {
      open,
      waiting,
      bytes: this.#bytes,
      bytesMax: this.journal.bytesMax,
      refused: this.#refused,
      broken: this.#closed || this.#failed,
      oldest: waiting === 0 ? undefined : new Date(oldest),
    };
  }

  /** Gives the journal back. Runs that are open cannot be ended any more. */
  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await withTimeout(this.#flushRemovals()).catch(ignored); // otherwise settled runs are sent again, which does no harm
    await this.journal.close();
  }

  #add(run: TrackedRun): void {
    this.#runs.set(run.id, run);
    this.#lastId = run.id;
    this.#bytes += run.bytes;
    this.#index(run);
  }

  #index(run: Run): void {
    const key = eventKey(run.item.consumer, run.item.eventId);
    if (run.item.completion !== undefined) this.#finished.set(key, (this.#finished.get(key) ?? new Set<Run>()).add(run));
  }

  #resize(run: TrackedRun, bytes: number): void {
    this.#bytes += bytes - run.bytes;
    run.bytes = bytes;
  }

  #drop(run: TrackedRun): void {
    const key = eventKey(run.item.consumer, run.item.eventId);
    const finished = this.#finished.get(key);
    if (finished?.delete(run) === true && finished.size === 0) this.#finished.delete(key);
    this.#runs.delete(run.id);
    this.#bytes -= run.bytes;
    this.#removals.add(run.id);
    run.state = "gone";
  }

  async #put(id: number, data: Uint8Array): Promise<void> {
    try {
      await this.journal.put(id, data);
      this.#failed = false;
    } catch (e) {
      this.#failed = !(e instanceof WarifuError && e.reason === "FULL");
      throw e;
    }
  }

  /** Has the journal forget what it was not told yet. */
  async #flushRemovals(): Promise<void> {
    const ids = [...this.#removals];
    if (ids.length === 0) return;
    this.#removals.clear();
    try {
      await this.journal.remove(ids);
    } catch (e) {
      for (const id of ids) this.#removals.add(id);
      throw e;
    }
  }
}

function closedError(): WarifuError {
  return journalError("BROKEN", "the journal is closed");
}

function ignored(): void {
  // It is written with what comes next.
}
