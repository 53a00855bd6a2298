/** Tests the loop that deletes expired inbox records. By default, it starts a round of batches every minute. */

import { expect, onTestFinished, test, vi } from "vitest";
import type { Queryable } from "../../src/pg.js";
import { createInbox } from "../../src/pg.js";

/** A fake database with `records` expired records. It counts sweep batches, and can fail, hang or shift its clock. */
class FakeDatabase implements Queryable {
  records = 0;
  jumpMs = 0;
  batches = 0;
  fails = false;
  hangs = false;
  /** Completes the query that hangs. */
  unblock = (): void => undefined;

  query(text: string, values?: unknown[]): Promise<{ rows: unknown[]; rowCount: number }> {
    // A batch reads the clock, selects up to a limit of expired keys, and deletes an array of keys.
    const keys = values?.[1];
    if (Array.isArray(keys)) return Promise.resolve({ rows: [], rowCount: keys.length });
    if (text.includes("now_ms")) {
      return Promise.resolve({ rows: [{ now_ms: String(performance.timeOrigin + performance.now() + this.jumpMs).replace(/\..*/, "") }], rowCount: 1 });
    }
    this.batches++;
    if (this.hangs) {
      return new Promise((resolve) => {
        this.unblock = () => { resolve({ rows: [], rowCount: 0 }); };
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
  const db = new FakeDatabase();
  db.records = 60 * 20_000;
  const stop = new AbortController();
  const sweeping = createInbox({ redeliveryWindowMs: 3_600_000 }).runSweeper(db, { signal: stop.signal });
  await vi.advanceTimersByTimeAsync(10_000);
  stop.abort();
  await sweeping;
  expect(db.records).toBe(0);
});

test("the sweeper limits its batches, logs failures, waits out a clock jump and stops on abort", async () => {
  vi.useFakeTimers();
  onTestFinished(() => { vi.useRealTimers(); });
  const log: string[] = [];
  const logger = {
    warn: (message: string, { error }: Readonly<Record<string, unknown>>) => log.push(`${message}: ${String(error)}`),
  };
  const inbox = createInbox({ redeliveryWindowMs: 3_600_000, sweepBatch: 10, logger });
  const db = new FakeDatabase();
  db.records = 35;
  const stop = new AbortController();
  const sweeping = inbox.runSweeper(db, { signal: stop.signal });
  // Advances time, and then checks the total number of batches and the new log lines.
  const advanceAndExpect = async (ms: number, batches: number, logText: string): Promise<void> => {
    await vi.advanceTimersByTimeAsync(ms);
    expect([db.batches, log.splice(0).join()]).toEqual([batches, expect.stringContaining(logText)]);
  };
  // In batches of 10, 35 records take 4 batches, and 995 take 100 more. A round that fails or finds nothing takes one.
  await vi.advanceTimersByTimeAsync(1000);
  expect([db.batches, log]).toEqual([4, []]);
  db.records = 995;
  await advanceAndExpect(65_000, 104, "");
  db.records = 0;
  db.fails = true;
  await advanceAndExpect(60_000, 105, "failed");
  db.fails = false;
  // A jump of more than an hour pauses sweeping for ten minutes. The sweeper then uses the earlier of the two clocks.
  db.jumpMs = 2 * 3_600_000;
  await advanceAndExpect(60_000, 105, "jumped ahead");
  await advanceAndExpect(8 * 60_000, 105, "jumped ahead");
  await advanceAndExpect(2 * 60_000, 106, "earlier one");
  db.jumpMs = 0; // the clock jumps back
  await advanceAndExpect(60_000, 107, "");
  db.hangs = true;
  await advanceAndExpect(90_000, 108, "no response within 30000 ms");
  for (let i = 0; i < 5; i++) await advanceAndExpect(90_000, 108, "no response"); // a hung query blocks new ones
  db.hangs = false;
  db.unblock();
  await advanceAndExpect(60_000, 109, "");
  db.hangs = true;
  await vi.advanceTimersByTimeAsync(60_000);
  stop.abort(); // while a batch hangs
  await sweeping;
  expect(log).toEqual([]);
});
