/**
 * Bounds the memory of one receiver's request bodies. A body cannot be authenticated until it is complete, so it is
 * charged only for bytes that have arrived, and a slow one is evicted.
 */

import { sleep } from "../runtime/clock.js";
import { concat } from "./bytes.js";
import type { BodyRead } from "./request-body.js";

/** The unit of reading. A smaller body is not counted, so it never waits. */
const blockBytes = 64 << 10;
// The budget holds `budgetBodies` bodies of the largest size, and at least `budgetBytesMin`.
const budgetBodies = 5;
const budgetBytesMin = 64 << 20;
/** Verifying and fingerprinting copy a body. No further body starts them while this many bytes are at that stage. */
const inspectBytesMax = 4 << 20;
/** A block at this interval moves 25 MiB within GitHub's 10 s timeout. */
const blockPaceMs = 25;
/** An upload that falls this far behind that pace must give its memory to a waiting one. */
const slowUploadMs = 4000;
const waitMaxMs = 30_000;
const pollMs = 20;
const yieldPollsMax = 50;

export class BodyBudget {
  free: number;
  inspecting = 0;
  nextEvictionMs = 0;
  /** Unfinished bodies that hold memory, oldest first. */
  readonly uploads = new Set<BudgetedBody>();

  constructor(readonly bodyBytesMax: number) {
    this.free = Math.max(budgetBytesMin, budgetBodies * bodyBytesMax);
  }
}

/** One request's part of a budget. Call `release` once the request has ended. */
export class BudgetedBody {
  #blocks: Uint8Array[] = [];
  #held = 0;
  /** Bytes that may still arrive. */
  #remaining = 0;
  #inspecting = 0;
  #yields = 0;
  #evicted = false;
  readonly #startedMs = performance.now();
  /** Time spent waiting for memory, which is not the sender's fault. */
  #waitedMs = 0;
  #earnedMs = 0;

  constructor(
    private readonly budget: BodyBudget,
    /** The Content-Length, or -1. */
    private readonly declared: number,
    private readonly client: AbortSignal,
  ) {}

  /** Copies the chunks into blocks, because a tiny chunk occupies far more memory than its length. */
  async read(chunks: AsyncIterable<Uint8Array>): Promise<BodyRead> {
    const size = this.declared < 0 ? this.budget.bodyBytesMax : this.declared;
    let block = new Uint8Array(blockBytes);
    let filled = 0;
    try {
      for await (let chunk of chunks) {
        if (this.#held + filled + chunk.length > this.budget.bodyBytesMax) return { read: "TOO_LARGE" };
        while (chunk.length > 0) {
          const part = chunk.subarray(0, blockBytes - filled);
          block.set(part, filled);
          filled += part.length;
          chunk = chunk.subarray(part.length);
          if (filled < blockBytes) break;
          if (!(await this.#until(() => this.#add(block, size)))) return { read: "NO_MEMORY" };
          block = new Uint8Array(blockBytes);
          filled = 0;
        }
      }
    } catch {
      return { read: "BROKEN" };
    }
    if (this.#evicted) return { read: "NO_MEMORY" };
    this.budget.uploads.delete(this);
    return { read: "BODY", body: concat([...this.#blocks.splice(0), block.subarray(0, filled)]) };
  }

  /** Runs `work`, which copies a body of `size` bytes. Returns undefined if its turn does not come. */
  async inspect<T>(size: number, work: () => Promise<T>): Promise<T | undefined> {
    if (size < blockBytes) return work();
    const admitted = await this.#until(() => {
      if (this.budget.inspecting >= inspectBytesMax) return false;
      this.budget.inspecting += this.#inspecting = size;
      return true;
    });
    return admitted ? work().finally(() => this.#endInspection()) : undefined;
  }

  #endInspection(): void {
    this.budget.inspecting -= this.#inspecting;
    this.#inspecting = 0;
  }

  release(): void {
    this.#endInspection();
    this.budget.uploads.delete(this);
    this.budget.free += this.#held;
    this.#blocks = [];
    this.#held = 0;
  }

  /** Polls, because the mere passing of time can make an upload evictable. */
  async #until(attempt: () => boolean): Promise<boolean> {
    while (!this.#evicted && this.#waitedMs < waitMaxMs) {
      if (attempt()) return true;
      const startMs = performance.now();
      if (!(await sleep(pollMs, this.client))) break;
      this.#waitedMs += performance.now() - startMs;
    }
    return false;
  }

  /** Keeps a block only if the rest would fit too. Some upload can then always finish, so partial bodies cannot deadlock. */
  #add(block: Uint8Array, size: number): boolean {
    while (this.budget.free < Math.max(block.length, size - this.#held)) {
      if (!this.#evictAnother()) return false;
    }
    if (this.#held === 0 && this.#yield(size)) return false;
    this.budget.uploads.add(this);
    this.budget.free -= block.length;
    this.#held += block.length;
    this.#remaining = Math.max(0, size - this.#held);
    this.#earnedMs += Math.min(blockPaceMs, this.#lagMs(performance.now())); // a fast start does not excuse a later stall
    this.#blocks.push(block);
    return true;
  }

  /**
   * Lets earlier uploads finish first, so that a burst does not fill the budget with partial bodies. It does so only
   * briefly, because they may never send what they have announced.
   */
  #yield(size: number): boolean {
    for (const other of this.budget.uploads) size += other.#remaining;
    return size > this.budget.free && ++this.#yields <= yieldPollsMax;
  }

  #lagMs(nowMs: number): number {
    return nowMs - this.#startedMs - this.#waitedMs - this.#earnedMs;
  }

  /** Frees the oldest slow upload, which fails when its next block arrives. */
  #evictAnother(): boolean {
    const nowMs = performance.now();
    if (nowMs < this.budget.nextEvictionMs) return false;
    for (const other of this.budget.uploads) {
      if (other === this || other.#lagMs(nowMs) < slowUploadMs) continue;
      other.#evicted = true;
      other.release();
      return true;
    }
    this.budget.nextEvictionMs = nowMs + pollMs; // spares the other waiting requests this search
    return false;
  }
}
