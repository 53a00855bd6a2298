/** What the scenarios are played with: simulated time, brokers, and a count of effects. */

import { afterEach, beforeEach, expect, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import type { ClaimOptions, Doer, Handler, Result, WarifuEvent } from "../../src/index.js";
import { WarifuError } from "../../src/index.js";
import type { MemoryServer } from "../../src/testing.js";
import { createMemoryServer } from "../../src/testing.js";

export const second = 1000;
export const minute = 60 * second;
export const hour = 60 * minute;

/** The consumer of most scenarios. */
export const consumer = "stock";
export const event = (id: string): WarifuEvent => ({ consumer, id });

/** What is real while time is simulated. */
const turn = globalThis.setImmediate;

/** Has the time of clients simulated in all tests of a file. */
export function simulateTime(): void {
  beforeEach(() => {
    vi.useFakeTimers();
  });
  afterEach(() => {
    vi.useRealTimers();
  });
}

/** A server whose clock goes with the simulated time, so much ahead of it. */
export function newServer(aheadMs = 0): MemoryServer {
  const server = createMemoryServer({ start: new Date(Date.now() + aheadMs) });
  server.clock.run();
  return server;
}

/**
 * Has simulated time pass until the work is over. All that can go on without time goes on
 * first. It is vitest's `advanceTimersToNextTimerAsync` again and again, which waits a real
 * millisecond for every timer.
 */
export async function play<T>(work: () => Promise<T>): Promise<T> {
  const state = { over: false };
  const over = (): void => {
    state.over = true;
  };
  const done = work();
  done.then(over, over);
  for (;;) {
    await new Promise((resolve) => turn(resolve));
    if (state.over) return done;
    vi.advanceTimersToNextTimer();
  }
}

/** Counts what happened to events. */
export class Ledger {
  private readonly runs = new Map<string, bigint[]>();

  /** Notes a run that takes so long. It listens to its signal. */
  handler(ms: number): Handler {
    return async (grant, signal) => {
      if (!(await sleep(ms, signal))) throw signal.reason;
      this.runs.set(grant.eventId, [...this.fences(grant.eventId), grant.unprotected ? 0n : grant.fence]);
      return { body: `of ${grant.eventId}` };
    };
  }

  /** Under which fences the event's handler came to its end, each time that it did. */
  fences(id: string): readonly bigint[] {
    return this.runs.get(id) ?? [];
  }
}

/** Bounds how often one message is delivered again. */
const deliveriesMax = 1000;

/** Does what a broker does: it delivers until the event is accepted. */
export async function deliver(client: Doer, e: WarifuEvent, handler: Handler, options?: ClaimOptions): Promise<Result> {
  for (let n = 0; n < deliveriesMax; n++) {
    try {
      const result = await client.do(e, handler, options);
      if (result.accepted) return result;
    } catch (error) {
      if (!(error instanceof WarifuError)) throw error;
    }
    await sleep(second);
  }
  throw new Error(`${e.id} was delivered ${deliveriesMax} times`);
}

/** What a call that must fail throws. */
export async function refusal(call: Promise<unknown>): Promise<WarifuError> {
  const error = await call.then(
    (value) => new Error(`it did not fail, but came to ${JSON.stringify(value, (_, v: unknown) => (typeof v === "bigint" ? String(v) : v))}`),
    (e: unknown) => e,
  );
  expect(error).toBeInstanceOf(WarifuError);
  if (!(error instanceof WarifuError)) throw error;
  return error;
}
