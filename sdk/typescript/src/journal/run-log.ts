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
import { keyOf } from "../encoding/map-key.js";
import type { Journal } from "./journal.js";
import { journalError } from "./journal.js";
import { forms, kept, packed, runAt, unpacked, within } from "./entry.js";
import { or, timely } from "./timeout.js";

/** What an entry costs beside its data. */
const entryBytes = 40;
/**
 * Reserved for what ends a run: results of about this size are kept however full the
 * journal is, longer ones while there is room.
 */
const endRoom = 1 << 10;
/** How many entries may wait to be forgotten; runs are refused above it. */
const unforgottenMax = 1 << 16;

/** One run that is held. Only `Runs` changes it. */
export interface Run {
  readonly id: number;
  /** What is known of it, as it is reconciled. */
  readonly item: ReconcileItem;
  /** What it counts for. */
  readonly bytes: number;
}

interface Held extends Run {
  item: ReconcileItem;
  bytes: number;
  /** While it is "beginning" and "ending" the journal works; "waiting" is to be reconciled. */
  state: "beginning" | "open" | "ending" | "waiting" | "gone";
}

/** What is held. */
export interface RunsStats {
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

export class Runs {
  readonly #held = new Map<number, Held>(); // in order of their IDs, which is the order of `begin`
  /** The runs that have a completion, by event. */
  readonly #finished = new Map<string, Set<Run>>();
  readonly #unforgotten = new Set<number>();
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
    const left = [...journal.recover()].sort((a, b) => a.id - b.id);
    for (const { id, data } of left) {
      let item: ReconcileItem;
      try {
        item = unpacked(data);
      } catch (e) {
        const what = "an entry is corrupt; move the journal aside and start with an empty one";
        throw journalError("DAMAGED", what, e);
      }
      this.#take({ id, item, bytes: entryBytes + data.length, state: "waiting" });
    }
  }

  /**
   * Resolves when the run is journaled: the caller may run then, and ends it. After any
   * error, and after `signal`, whose reason it rejects with, the caller must not run. The
   * item's evidence is MAY_HAVE_RUN, and nothing of it is another's.
   */
  async begin(item: ReconcileItem, signal?: AbortSignal): Promise<Run> {
    signal?.throwIfAborted();
    if (!within(item)) {
      throw journalError("", "a consumer, event ID, attempt ID or digest exceeds its limit");
    }
    const data = packed(item);
    const bytes = entryBytes + data.length + endRoom;
    const run: Held = { id: this.#lastId + 1, item, bytes, state: "beginning" };
    try {
      this.#reserve(run);
    } catch (e) {
      this.#refused++;
      throw e;
    }
    try {
      void this.#tell().catch(ignored); // what waits to be forgotten goes with what is written next
      await or(this.#put(run.id, data), signal);
      run.state = "open";
      return run;
    } catch (e) {
      this.#drop(run);
      void this.#tell().catch(ignored); // it may have come there all the same
      if (signal?.aborted !== true) this.#refused++;
      throw e;
    }
  }

  #reserve(run: Held): void {
    if (this.#closed) throw closed();
    if (this.#bytes + run.bytes > this.journal.bytesMax) {
      throw journalError("FULL", `${String(this.#bytes)} bytes of unprotected runs are not reconciled`);
    }
    if (this.#unforgotten.size >= unforgottenMax) throw journalError("FULL", "too many removals are pending");
    this.#take(run);
  }

  /**
   * Notes that the effect finished. A body that is too long for an entry, or for the room
   * that is left, is left out: the completion says so. After an error the run is under
   * way still and may be ended again; where it is not, it is found after a restart as one
   * that may have run, or did.
   */
  async ran(run: Run, completion: Completion): Promise<void> {
    const held = this.#leave(run);
    const reserved = held.bytes;
    held.state = "ending";
    try {
      const { item, data } = await this.#place(held, completion);
      const size = entryBytes + data.length;
      await timely(this.#put(held.id, data));
      this.#resize(held, size);
      held.item = item;
      this.#index(held);
      held.state = "waiting";
    } catch (e) {
      this.#resize(held, reserved);
      held.state = "open";
      throw e;
    }
  }

  /** Makes room for what ended the run, in the place of what `begin` reserved; what is not needed is free once it is written. */
  async #place(held: Held, done: Completion): Promise<{ item: ReconcileItem; data: Uint8Array }> {
    for (let form = 0; ; form++) {
      const completion = await kept(done, form);
      if (completion === undefined) continue;
      const item = { ...held.item, evidence: Evidence.RAN, completion };
      const data = packed(item);
      const more = Math.max(0, entryBytes + data.length - held.bytes);
      // The last form is smaller than what was reserved: that a run ended is never lost for its size.
      if (more > 0 && form < forms - 1 && this.#bytes + more > this.journal.bytesMax) continue;
      this.#resize(held, held.bytes + more);
      // What is sent later is what the journal has: the completion may be its caller's to change by then.
      return { item: unpacked(data), data };
    }
  }

  /**
   * Notes that nothing happened, so that there is nothing to reconcile. Where the journal
   * cannot have that now it has it later, and a crash before that makes it a run that may
   * have run.
   */
  async voided(run: Run): Promise<void> {
    this.#drop(this.#leave(run));
    await timely(this.#tell()).catch(ignored);
  }

  /** Notes that nobody knows whether the effect happened. That is what the journal has already. */
  unknown(run: Run): void {
    const held = this.#leave(run);
    this.#resize(held, held.bytes - endRoom);
    held.state = "waiting";
  }

  /** A run that is under way, which one caller ends. */
  #leave(run: Run): Held {
    if (this.#closed) throw closed();
    const held = this.#held.get(run.id);
    if (held?.state !== "open") throw journalError("", "the run has already ended");
    return held;
  }

  /**
   * The first `most` runs to be reconciled of those that began after the one of the ID
   * `after`, in the order in which they began. It gives the same ones until they are
   * settled.
   */
  pending(after: number, most: number): readonly Run[] {
    if (this.#closed) throw closed();
    const runs: Run[] = [];
    for (const held of this.#held.values()) {
      if (runs.length >= most) break;
      if (held.state === "waiting" && held.id > after) runs.push(held);
    }
    return runs;
  }

  /**
   * Forgets what was reconciled. After an error they are not pending any more, and may be
   * after a restart.
   */
  async settled(runs: readonly Run[]): Promise<void> {
    if (this.#closed) throw closed();
    for (const run of runs) {
      const held = this.#held.get(run.id);
      if (held?.state === "waiting") this.#drop(held);
    }
    await timely(this.#tell());
  }

  /** The first pending run of an event that has a completion. */
  finished(key: string): ReconcileItem | undefined {
    return this.#finished.get(key)?.values().next().value?.item;
  }

  stats(): RunsStats {
    let open = 0;
    let waiting = 0;
    let oldest = Infinity;
    for (const { state, item } of this.#held.values()) {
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
    await timely(this.#tell()).catch(ignored); // otherwise settled runs are sent again, which does no harm
    await this.journal.close();
  }

  #take(run: Held): void {
    this.#held.set(run.id, run);
    this.#lastId = run.id;
    this.#bytes += run.bytes;
    this.#index(run);
  }

  #index(run: Run): void {
    const key = keyOf(run.item.consumer, run.item.eventId);
    if (run.item.completion !== undefined) this.#finished.set(key, (this.#finished.get(key) ?? new Set<Run>()).add(run));
  }

  #resize(run: Held, bytes: number): void {
    this.#bytes += bytes - run.bytes;
    run.bytes = bytes;
  }

  #drop(run: Held): void {
    const key = keyOf(run.item.consumer, run.item.eventId);
    const finished = this.#finished.get(key);
    if (finished?.delete(run) === true && finished.size === 0) this.#finished.delete(key);
    this.#held.delete(run.id);
    this.#bytes -= run.bytes;
    this.#unforgotten.add(run.id);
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
  async #tell(): Promise<void> {
    const ids = [...this.#unforgotten];
    if (ids.length === 0) return;
    this.#unforgotten.clear();
    try {
      await this.journal.remove(ids);
    } catch (e) {
      for (const id of ids) this.#unforgotten.add(id);
      throw e;
    }
  }
}

function closed(): WarifuError {
  return journalError("BROKEN", "the journal is closed");
}

function ignored(): void {
  // It is written with what comes next.
}
