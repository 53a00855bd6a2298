import { afterEach, beforeEach, expect, it, vi } from "vitest";

import { Breaker } from "../../src/transport/breaker.js";
import { RetryBudget } from "../../src/retry/retry-budget.js";
import type { FailedCall } from "../../src/retry/retry-budget.js";
import { backoff, sleep } from "../../src/runtime/clock.js";

const second = 1000;
const [tries, delayMinMs, delayMaxMs, timeoutMs] = [3, 50, 2000, 5000];

/** Models a client's calls through the real retry budget and circuit breaker, one request each, to a server that can go down. */
class ClientModel {
  readonly budget = new RetryBudget(delayMaxMs, timeoutMs);
  readonly breaker = new Breaker();
  down = false;
  /** Counted while the server is down: claims requested, first sends, first sends of completions, and resends. */
  claims = 0;
  firstSends = 0;
  completions = 0;
  resends = 0;
  failed = 0;
  opened = 0;

  /** With `bypassBreaker`, claims are sent even if the breaker is open, so only the retry budget limits them. */
  constructor(
    private readonly hangs: boolean,
    private readonly bypassBreaker: boolean,
  ) {}

  async do(): Promise<void> {
    if (this.down) this.claims++;
    if (!(await this.call("claim"))) {
      this.failed++;
      return;
    }
    await sleep(second); // so that some completions fall into the outage
    if (!(await this.call("complete"))) this.failed++;
  }

  private async call(op: "claim" | "complete"): Promise<boolean> {
    for (let n = 1; ; n++) {
      const gated = op === "claim" && !this.bypassBreaker;
      if (gated && this.breaker.admit() > 0) return false;
      const trip = gated ? this.breaker.begin() : this.breaker.beginAlways();
      if (trip.refused) return false;
      const { down } = this;
      if (down && n > 1) this.resends++;
      else if (down) this.firstSends++;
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
  ([[8, false], [30, false], [8, true]] as const).map(([rate, bypassBreaker]) => ({ hangs, rate, bypassBreaker })),
);

const title = "a 30 s outage sends at most 1.2 requests per call: hangs $hangs, bypassBreaker $bypassBreaker, $rate per second";
it.each(rows)(title, async ({ hangs, bypassBreaker, rate }) => {
  const model = new ClientModel(hangs, bypassBreaker);
  const work = async (ms: number): Promise<void> => {
    for (let n = 0; n < (ms / second) * rate; n++) {
      await vi.advanceTimersByTimeAsync(second / rate);
      void model.do();
    }
  };
  await work(10 * second);
  expect(model.failed, "failures before the outage").toBe(0);
  model.down = true; // the last second's claims have yet to complete
  await work(30 * second);
  model.down = false;
  await work(2 * second);
  await vi.advanceTimersByTimeAsync(20 * second);
  const calls = model.claims + model.completions;
  const sent = model.firstSends + model.resends;
  expect(model.resends).toBeGreaterThan(0);
  expect(sent).toBeLessThanOrEqual(1.2 * calls);
  if (!bypassBreaker) expect(model.firstSends - model.completions, "claims that were sent").toBeLessThanOrEqual(calls / 3);
  model.failed = 0;
  await work(5 * second);
  await vi.advanceTimersByTimeAsync(second);
  expect(model.failed, "failures after recovery").toBe(0);
  if (!bypassBreaker) expect(model.opened).toBe(1);
});
