import type { Journal, JournalEntry } from "../../src/journal/journal.js";

/** A journal that writes to the caller's array, so that a test can reopen it as after a restart. */
export class ArrayJournal implements Journal {
  readonly place = "a shelf";
  /** Awaited by each write, so that a test can fail or delay it. */
  fault: () => Promise<void> = () => Promise.resolve();

  constructor(
    private readonly entries: JournalEntry[],
    readonly bytesMax = 64 << 10,
  ) {}

  recover(): readonly JournalEntry[] {
    return [...this.entries];
  }

  async put(id: number, data: Uint8Array): Promise<void> {
    await this.fault();
    const at = this.entries.findIndex((e) => e.id === id);
    this.entries.splice(at < 0 ? this.entries.length : at, at < 0 ? 0 : 1, { id, data });
  }

  async remove(ids: readonly number[]): Promise<void> {
    await this.fault();
    for (const id of ids) {
      const at = this.entries.findIndex((e) => e.id === id);
      if (at >= 0) this.entries.splice(at, 1);
    }
  }

  close(): Promise<void> {
    return Promise.resolve();
  }
}
