import { expect, onTestFinished, test, vi } from "vitest";
import type { Queryable } from "../../src/pg.js";
import { createInbox } from "../../src/pg.js";

/** A database that always has so many records to sweep, and counts. */
class Full implements Queryable {
  records = 0;
  jumpMs = 0;
  swept = 0;
  fails = false;
  hangs = false;
  /** Answers who hangs. */
  answer = (): void => undefined;

  query(text: string, values?: unknown[]): Promise<{ rows: unknown[]; rowCount: number }> {
    const keys = values?.[1];
    if (Array.isArray(keys)) return Promise.resolve({ rows: [], rowCount: keys.length });
    if (text.includes("now_ms")) {
      return Promise.resolve({ rows: [{ now_ms: String(performance.timeOrigin + performance.now() + this.jumpMs).replace(/\..*/, "") }], rowCount: 1 });
    }
    this.swept++;
    if (this.hangs) {
      return new Promise((resolve) => {
        this.answer = () => { resolve({ rows: [], rowCount: 0 }); };
      });
    }
    if (this.fails) return Promise.reject(new Error("failed"));
    const n = Math.min(this.records, Number(values?.[1]));
    this.records -= n;
    return Promise.resolve({ rows: new Array<unknown>(n).fill({ key_hex: "00" }), rowCount: n });
  }
}

test("the default sweeper deletes a minute of 20,000 events per second in ten seconds", async () => {
  vi.useFakeTimers();
  onTestFinished(() => { vi.useRealTimers(); });
  const db = new Full();
  db.records = 60 * 20_000;
  const stop = new AbortController();
  const ended = createInbox({ redeliveryWindowMs: 3_600_000 }).runSweeper(db, { signal: stop.signal });
  await vi.advanceTimersByTimeAsync(10_000);
  stop.abort();
  await ended;
  expect(db.records).toBe(0);
});

test("bounded batches, pauses, failures that are logged, a clock that jumps, and an end", async () => {
  vi.useFakeTimers();
  onTestFinished(() => { vi.useRealTimers(); });
  const log: string[] = [];
  const logger = {
    warn: (message: string, { error }: Readonly<Record<string, unknown>>) => log.push(`${message}: ${String(error)}`),
  };
  const inbox = createInbox({ redeliveryWindowMs: 3_600_000, sweepBatch: 10, logger });
  const db = new Full();
  db.records = 35;
  const stop = new AbortController();
  const ended = inbox.runSweeper(db, { signal: stop.signal });
  const after = async (ms: number, swept: number, says: string): Promise<void> => {
    await vi.advanceTimersByTimeAsync(ms);
    expect([db.swept, log.splice(0).join()]).toEqual([swept, expect.stringContaining(says)]);
  };
  await vi.advanceTimersByTimeAsync(1000);
  expect([db.swept, log]).toEqual([4, []]);
  db.records = 995;
  await after(65_000, 104, "");
  db.records = 0;
  db.fails = true;
  await after(60_000, 105, "failed");
  db.fails = false;
  db.jumpMs = 2 * 3_600_000;
  await after(60_000, 105, "jumped ahead");
  await after(8 * 60_000, 105, "jumped ahead");
  await after(2 * 60_000, 106, "earlier one");
  db.jumpMs = 0; // back again
  await after(60_000, 107, "");
  db.hangs = true;
  await after(90_000, 108, "no response within 30000 ms");
  for (let i = 0; i < 5; i++) await after(90_000, 108, "no response"); // it has a connection, and takes no other
  db.hangs = false;
  db.answer();
  await after(60_000, 109, "");
  db.hangs = true;
  await vi.advanceTimersByTimeAsync(60_000);
  stop.abort(); // in the middle of a batch that hangs
  await ended;
  expect(log).toEqual([]);
});
