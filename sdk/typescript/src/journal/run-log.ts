/**
 * Records unprotected runs in a `Journal`, from their start until they are reconciled.
 *
 * A run is journaled before it starts. Otherwise a crash would leave an effect without a record, and the event would be
 * granted again unnoticed. The entry's `evidence` field is MAY_HAVE_RUN at first, and RAN once the handler has
 * finished.
 *
 * Starting a run also reserves space for its completion, so a full journal rejects new runs but never loses the end of
 * a started one.
 */

import { WarifuError } from "../api/error.js";
import { eventKey } from "../encoding/map-key.js";
import { Evidence } from "../gen/warifu/v1/claim_pb.js";
import type { Completion, ReconcileItem } from "../gen/warifu/v1/claim_wire.js";
import { waitUnlessAborted } from "../runtime/call-scope.js";
import { decodeEntry, encodeEntry, runAt, trimCompletion, trimLevels, withinLimits } from "./entry.js";
import { type Journal, journalError } from "./journal.js";
import { withTimeout } from "./timeout.js";

/** The overhead of one entry. */
export const entryBytes = 40;
/** The bytes reserved for a run's completion. A larger result is kept only if the journal has free space. */
const completionReserve = 1 << 10;
/** New runs are rejected while this many deletions of old entries have yet to be written to the journal. */
const removalsMax = 1 << 16;

/** One journaled run. Only `RunLog` changes it. */
export interface Run {
  readonly id: number;
  /** The item to send for reconciliation. */
  readonly item: ReconcileItem;
  /** The size counted towards the journal's limit. */
  readonly bytes: number;
}

interface TrackedRun extends Run {
  item: ReconcileItem;
  bytes: number;
  /** "beginning" and "ending" mean that a journal write is in flight. A "waiting" run awaits reconciliation. */
  state: "beginning" | "open" | "ending" | "waiting" | "gone";
}

/** The journal's statistics. `open` counts the runs in progress, and `waiting` those that await reconciliation. */
export interface RunLogStats {
  readonly open: number;
  readonly waiting: number;
  /** Includes the space that open runs have reserved. */
  readonly bytes: number;
  readonly bytesMax: number;
  readonly refused: number;
  readonly broken: boolean;
  readonly oldest: Date | undefined;
}

export class RunLog {
  readonly #runs = new Map<number, TrackedRun>(); // in ID order, which is start order
  /** The runs that have a completion, by event. */
  readonly #finished = new Map<string, Set<Run>>();
  readonly #removals = new Set<number>();
  #lastId = 0;
  #bytes = 0;
  #refused = 0;
  #failed = false;
  #closed = false;

  /**
   * Recovers the runs that an earlier process left. Unfinished ones are reconciled as MAY_HAVE_RUN. Throws a
   * `WarifuError` with the reason DAMAGED if an entry is corrupt.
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
   * Journals the start of a run. The caller may process the event only if this resolves, and must then end the run. It
   * rejects if `signal` aborts. `item` must have the evidence MAY_HAVE_RUN, and must not be modified afterwards.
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
      void this.#flushRemovals().catch(ignored); // pending removals share the next write
      if (!(await waitUnlessAborted(this.#put(run.id, data), signal))) signal?.throwIfAborted();
      run.state = "open";
      return run;
    } catch (e) {
      this.#drop(run);
      void this.#flushRemovals().catch(ignored); // the entry may have been written anyway
      if (signal?.aborted !== true) this.#refused++;
      throw e;
    }
  }

  #reserve(run: TrackedRun): void {
    if (this.#closed) throw closedError();
    if (this.#bytes + run.bytes > this.journal.bytesMax) {
      throw journalError("FULL", `${this.#bytes} bytes of unprotected runs are not reconciled`);
    }
    if (this.#removals.size >= removalsMax) throw journalError("FULL", "too many removals are pending");
    this.#add(run);
  }

  /**
   * Journals that the effect finished. A body that does not fit is marked as omitted. After an error the run stays
   * open, and the caller may retry. Without a retry, a restart recovers the run as either MAY_HAVE_RUN or RAN.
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

  /** Trims a completion until it fits, and grows the run's reservation if necessary. */
  async #fitCompletion(tracked: TrackedRun, done: Completion): Promise<{ item: ReconcileItem; data: Uint8Array }> {
    for (let level = 0; ; level++) {
      const completion = await trimCompletion(done, level);
      if (completion === undefined) continue;
      const item = { ...tracked.item, evidence: Evidence.RAN, completion };
      const data = encodeEntry(item);
      const more = Math.max(0, entryBytes + data.length - tracked.bytes);
      // At the strictest trim level, a completion always fits in the reserved space.
      if (more > 0 && level < trimLevels - 1 && this.#bytes + more > this.journal.bytesMax) continue;
      this.#resize(tracked, tracked.bytes + more);
      // Decode a copy, because the caller may modify its completion before reconciliation.
      return { item: decodeEntry(data), data };
    }
  }

  /** Removes a run that had no effect. A failed removal is retried later. Until then, a crash leaves it MAY_HAVE_RUN. */
  async discard(run: Run): Promise<void> {
    this.#drop(this.#requireOpen(run));
    await withTimeout(this.#flushRemovals()).catch(ignored);
  }

  /** Ends a run whose effect is unknown. It needs no write, because the entry already says MAY_HAVE_RUN. */
  endUnknown(run: Run): void {
    const tracked = this.#requireOpen(run);
    this.#resize(tracked, tracked.bytes - completionReserve);
    tracked.state = "waiting";
  }

  #requireOpen(run: Run): TrackedRun {
    if (this.#closed) throw closedError();
    const tracked = this.#runs.get(run.id);
    if (tracked?.state !== "open") throw journalError("", "the run has already ended");
    return tracked;
  }

  /** Returns up to `limit` runs that await reconciliation and have IDs above `after`, in ID order. */
  pending(after: number, limit: number): readonly Run[] {
    if (this.#closed) throw closedError();
    const runs: Run[] = [];
    for (const tracked of this.#runs.values()) {
      if (runs.length >= limit) break;
      if (tracked.state === "waiting" && tracked.id > after) runs.push(tracked);
    }
    return runs;
  }

  /** Removes reconciled runs. If the write fails, a restart may bring them back. */
  async remove(runs: readonly Run[]): Promise<void> {
    if (this.#closed) throw closedError();
    for (const run of runs) {
      const tracked = this.#runs.get(run.id);
      if (tracked?.state === "waiting") this.#drop(tracked);
    }
    await withTimeout(this.#flushRemovals());
  }

  /** Returns the event's first unreconciled run that has a completion. */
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

  /** Closes the journal. Open runs cannot be ended afterwards. */
  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await withTimeout(this.#flushRemovals()).catch(ignored); // at worst, runs are reconciled again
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
  // The next flush retries a failed removal.
}
