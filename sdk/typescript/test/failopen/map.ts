import type { Journal, JournalEntry } from "../../src/journal/journal.js";

/** A journal whose shelf outlives it. */
export class MapJournal implements Journal {
  readonly place = "a shelf";
  /** What a call throws, and when it ends. */
  fault: () => Promise<void> = () => Promise.resolve();

  constructor(
    private readonly shelf: JournalEntry[],
    readonly bytesMax = 64 << 10,
  ) {}

  recover(): readonly JournalEntry[] {
    return [...this.shelf];
  }

  async put(id: number, data: Uint8Array): Promise<void> {
    await this.fault();
    const at = this.shelf.findIndex((e) => e.id === id);
    this.shelf.splice(at < 0 ? this.shelf.length : at, at < 0 ? 0 : 1, { id, data });
  }

  async remove(ids: readonly number[]): Promise<void> {
    await this.fault();
    for (const id of ids) {
      const at = this.shelf.findIndex((e) => e.id === id);
      if (at >= 0) this.shelf.splice(at, 1);
    }
  }

  close(): Promise<void> {
    return Promise.resolve();
  }
}
