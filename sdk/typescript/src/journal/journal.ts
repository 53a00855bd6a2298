/** The storage interface for unprotected runs, and its in-memory implementation. */

import { WarifuError } from "../api/error.js";

/** Enough for about 10,000 runs. */
export const journalBytesDefault = 16 << 20;
export const journalBytesMin = 64 << 10;

/**
 * Stores one client's unprotected runs until they are reconciled with the server. Pass an open journal to the
 * client, which manages the entries and closes it. You can implement a journal on any store that maps numbers to
 * bytes. In IndexedDB, for example, `put` is a transaction with durability "strict" that resolves at its `complete`
 * event.
 *
 * An implementation must follow these rules:
 *
 * - When `put` resolves, the entry is durable. After any crash, `recover` returns it or a later entry with the same
 *   ID. If `put` rejects or a crash comes first, the entry is either complete or absent.
 * - Calls take effect in the order in which they were made, even if they are not awaited. After `put(1, a)` and
 *   `put(1, b)`, the journal has b, a or neither. Once the second call resolves, it has b.
 * - A crash may undo a `remove`. The run is then reconciled again, which is harmless.
 *
 * The client stays within `bytesMax`, counting each entry's `data` plus 40 bytes. To report a lack of space, reject
 * with a `WarifuError` whose reason is FULL. After any error, the claim fails closed and the next claim tries the
 * journal again.
 */
export interface Journal {
  /** The journal's location, for error messages. Empty if the entries are lost when the process exits. */
  readonly place: string;
  /** How many bytes the client may store, at least 64 KiB. */
  readonly bytesMax: number;
  /**
   * Returns the entries that an earlier client left, in ascending ID order. The client calls it once, before any
   * other method.
   */
  recover(): readonly JournalEntry[];
  /**
   * Stores an entry, replacing any with the same ID. New entries have increasing IDs. The client does not modify
   * `data` afterwards.
   */
  put(id: number, data: Uint8Array): Promise<void>;
  /** Deletes entries. Unknown IDs are ignored. */
  remove(ids: readonly number[]): Promise<void>;
  /** Waits for operations in flight and releases the storage. The client makes no calls after it. */
  close(): Promise<void>;
}

/** One journal entry. */
export interface JournalEntry {
  /** A positive safe integer. */
  readonly id: number;
  /** At most 1 MiB. It may contain unencrypted event IDs and results. */
  readonly data: Uint8Array;
}

/** Options for a journal. */
export interface JournalOptions {
  /** The size limit, at least 64 KiB. Default: 16 MiB. When the journal is full, claims fail closed. */
  readonly bytesMax?: number;
}

/**
 * Creates an in-memory journal, which is the client's default. Its entries are lost when the process exits, and their
 * events can then run again without a finding.
 */
export function memoryJournal(options: JournalOptions = {}): Journal {
  // There is nothing to store, because `RunLog` keeps every run in memory.
  const done = (): Promise<void> => Promise.resolve();
  return { place: "", bytesMax: journalBytes(options), recover: () => [], put: done, remove: done, close: done };
}

export function journalBytes({ bytesMax = journalBytesDefault }: JournalOptions): number {
  if (!Number.isSafeInteger(bytesMax) || bytesMax < journalBytesMin) {
    throw new TypeError(`warifu: journal: bytesMax must be an integer of at least ${journalBytesMin}`);
  }
  return bytesMax;
}

/**
 * The reason for a JOURNAL error.
 *
 * - FULL: the journal has reached its size limit, or the disk is full. Reconciling runs frees space.
 * - BROKEN: the journal is closed, or its disk has failed permanently.
 * - LOCKED: another client is using the journal. Give each client a separate one.
 * - DAMAGED: an acknowledged entry is corrupt. Move the journal aside for inspection and start with an empty one.
 * - NOT_RECONCILED: the client was closed with runs still in the journal.
 */
export type JournalReason = "FULL" | "BROKEN" | "LOCKED" | "DAMAGED" | "NOT_RECONCILED";

/** Creates a JOURNAL error, or an INVALID error if `reason` is empty. */
export function journalError(reason: JournalReason | "", detail: string, cause?: unknown): WarifuError {
  return new WarifuError({
    op: "journal",
    kind: reason === "" ? "INVALID" : "JOURNAL",
    reason,
    detail,
    notApplied: true,
    cause,
  });
}
