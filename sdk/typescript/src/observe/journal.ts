/**
 * Keeps reports in the client's journal, as finished unprotected runs. If this client never delivers one, the next
 * client reconciles it.
 */

import { timestampOf } from "../encoding/time.js";
import { Evidence } from "../gen/warifu/v1/claim_pb.js";
import { encodeEntry, withinLimits } from "../journal/entry.js";
import { type Journal, journalError } from "../journal/journal.js";
import { entryBytes } from "../journal/run-log.js";
import type { Report } from "./report.js";

export class ReportJournal {
  /** For the base client, which reconciles what an earlier one left. It starts no runs, so it needs no new IDs. */
  readonly shared: Journal;
  readonly #sizes = new Map<number, number>();
  readonly #entries = new Map<Report, Promise<number>>();
  #lastId = 0;
  #bytes = 0;

  constructor(private readonly journal: Journal) {
    const recovered = journal.recover();
    for (const { id, data } of recovered) this.#count(id, data);
    const { place, bytesMax } = journal;
    const [put, close] = [journal.put.bind(journal), journal.close.bind(journal)];
    this.shared = { place, bytesMax, put, close, recover: () => recovered, remove: (ids) => this.#remove(ids) };
  }

  has(report: Report): boolean {
    return this.#entries.has(report);
  }

  async add(report: Report): Promise<void> {
    const writing = this.#entries.get(report) ?? this.#write(report);
    this.#entries.set(report, writing);
    try {
      await writing;
    } catch (error) {
      this.#entries.delete(report);
      throw error;
    }
  }

  /** After an error the report may be sent again, which is harmless. */
  remove(report: Report): void {
    void this.#entries.get(report)?.then((id) => this.#remove([id])).catch(() => undefined);
    this.#entries.delete(report);
  }

  /** Resolves when every write has ended. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.#entries.values());
  }

  async #write({ event, attempt, completion, ranAtMs }: Report): Promise<number> {
    const run = { consumer: event.consumer, eventId: event.id, attemptId: attempt.attemptId, digests: event.digests ?? [] };
    const item = { ...run, evidence: Evidence.RAN, ranAt: timestampOf(ranAtMs), completion: completion.message };
    if (!withinLimits(item)) throw journalError("", "a consumer, event ID, attempt ID or digest exceeds its limit");
    const [id, data] = [this.#lastId + 1, encodeEntry(item)];
    if (this.#bytes + entryBytes + data.length > this.journal.bytesMax) throw journalError("FULL", "the journal is full");
    this.#count(id, data);
    try {
      await this.journal.put(id, data);
    } catch (error) {
      await this.#remove([id]).catch(() => undefined); // the entry may have been written anyway
      throw error;
    }
    return id;
  }

  #count(id: number, data: Uint8Array): void {
    this.#sizes.set(id, entryBytes + data.length);
    this.#bytes += entryBytes + data.length;
    this.#lastId = Math.max(this.#lastId, id);
  }

  #remove(ids: readonly number[]): Promise<void> {
    for (const id of ids) {
      this.#bytes -= this.#sizes.get(id) ?? 0;
      this.#sizes.delete(id);
    }
    return this.journal.remove(ids);
  }
}
