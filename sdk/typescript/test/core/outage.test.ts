import { afterEach, beforeEach, expect, it, vi } from "vitest";

import { Breaker } from "../../src/transport/breaker.js";
import { RetryBudget } from "../../src/retry/retry-budget.js";
import type { FailedCall } from "../../src/retry/retry-budget.js";
import { backoff, sleep } from "../../src/runtime/clock.js";

const second = 1000;
const [tries, delayMinMs, delayMaxMs, timeoutMs] = [3, 50, 2000, 5000];

/** Calls as a client makes them, one request for each, to a server that may be away. */
class Outage {
  readonly budget = new RetryBudget(delayMaxMs, timeoutMs);
  readonly breaker = new Breaker();
  down = false;
  /** Claims that were asked for, first sends, those of completions among them, and resends, while it is away. */
  asked = 0;
  first = 0;
  completions = 0;
  more = 0;
  failed = 0;
  opened = 0;

  /** `asks`: claims are sent whatever the breaker says, so that the budget shows alone. */
  constructor(
    private readonly hangs: boolean,
    private readonly asks: boolean,
  ) {}

  async do(): Promise<void> {
    if (this.down) this.asked++;
    if (!(await this.call("claim"))) {
      this.failed++;
      return;
    }
    await sleep(second); // so that some complete into the outage
    if (!(await this.call("complete"))) this.failed++;
  }

  private async call(op: "claim" | "complete"): Promise<boolean> {
    for (let n = 1; ; n++) {
      const gated = op === "claim" && !this.asks;
      if (gated && this.breaker.admit() > 0) return false;
      const trip = gated ? this.breaker.begin() : this.breaker.beginAlways();
      if (trip.refused) return false;
      const { down } = this;
      if (down && n > 1) this.more++;
      else if (down) this.first++;
      if (down && n === 1 && op === "complete") this.completions++;
      if (!down) {
        trip.responded();
        this.budget.record(1, []);
        return true;
      }
      if (this.hangs) await sleep(trip.limitMs > 0 ? trip.limitMs : timeoutMs);
      const wasOpen = this.breaker.open;
      trip.failed();
      if (!wasOpen && this.breaker.open) this.opened++;
      const code = this.hangs ? "deadline_exceeded" : "unavailable";
      const f: FailedCall = { op, code, reason: "", notApplied: !this.hangs, retryAfterMs: 0, retryable: n < tries, jitter: 0 };
      this.budget.record(0, [f]);
      if (!f.retryable) return false;
      await sleep(f.jitter * backoff(delayMinMs, delayMaxMs, n - 1));
    }
  }
}

beforeEach(() => {
  vi.useFakeTimers();
});
afterEach(() => {
  vi.useRealTimers();
});

const rows = [true, false].flatMap((hangs) =>
  ([[8, false], [30, false], [8, true]] as const).map(([rate, asks]) => ({ hangs, rate, asks })),
);

const title = "in 30 s without answers items are sent at most 1.2 times: hangs $hangs, asks $asks, $rate per second";
it.each(rows)(title, async ({ hangs, asks, rate }) => {
  const o = new Outage(hangs, asks);
  const work = async (ms: number): Promise<void> => {
    for (let n = 0; n < (ms / second) * rate; n++) {
      await vi.advanceTimersByTimeAsync(second / rate);
      void o.do();
    }
  };
  await work(10 * second);
  expect(o.failed, "failed before").toBe(0);
  o.down = true; // completions of the last second among others
  await work(30 * second);
  o.down = false;
  await work(2 * second);
  await vi.advanceTimersByTimeAsync(20 * second);
  const asked = o.asked + o.completions;
  const sent = o.first + o.more;
  expect(o.more).toBeGreaterThan(0);
  expect(sent).toBeLessThanOrEqual(1.2 * asked);
  if (!asks) expect(o.first - o.completions, "claims that were sent").toBeLessThanOrEqual(asked / 3);
  o.failed = 0;
  await work(5 * second);
  await vi.advanceTimersByTimeAsync(second);
  expect(o.failed, "failed after").toBe(0);
  if (!asks) expect(o.opened).toBe(1);
});
