/** Helpers for the resilience tests: simulated time, broker redelivery and a ledger of handler runs. */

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

/** The real `setImmediate`, saved before the timers are faked. */
const realSetImmediate = globalThis.setImmediate;

/** Uses fake timers in every test of the file. */
export function simulateTime(): void {
  beforeEach(() => {
    vi.useFakeTimers();
  });
  afterEach(() => {
    vi.useRealTimers();
  });
}

/** Creates a memory server whose clock follows simulated time, `aheadMs` ahead of it. */
export function newServer(aheadMs = 0): MemoryServer {
  const server = createMemoryServer({ start: new Date(Date.now() + aheadMs) });
  server.clock.run();
  return server;
}

/**
 * Advances simulated time until `work` settles. Pending callbacks run before each timer.
 * A loop over vitest's `advanceTimersToNextTimerAsync` would do the same, but it waits a real millisecond per timer.
 */
export async function runSimulated<T>(work: () => Promise<T>): Promise<T> {
  const state = { over: false };
  const over = (): void => {
    state.over = true;
  };
  const done = work();
  done.then(over, over);
  for (;;) {
    await new Promise((resolve) => realSetImmediate(resolve));
    if (state.over) return done;
    vi.advanceTimersToNextTimer();
  }
}

/** Records the handler runs of each event. */
export class Ledger {
  private readonly runs = new Map<string, bigint[]>();

  /** Returns a handler that takes `ms` and then records its run. It stops early if its signal aborts. */
  handler(ms: number): Handler {
    return async (grant, signal) => {
      if (!(await sleep(ms, signal))) throw signal.reason;
      this.runs.set(grant.eventId, [...this.fences(grant.eventId), grant.unprotected ? 0n : grant.fence]);
      return { body: `of ${grant.eventId}` };
    };
  }

  /** Returns the fencing token of each finished run of the event. An unprotected run has 0. */
  fences(id: string): readonly bigint[] {
    return this.runs.get(id) ?? [];
  }
}

/** Bounds how often one message is delivered again. */
const deliveriesMax = 1000;

/** Redelivers the event every second until it is accepted, as a broker does. */
export async function deliverUntilAccepted(
  client: Doer, e: WarifuEvent, handler: Handler, options?: ClaimOptions,
): Promise<Result> {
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

/** Returns the WarifuError that `call` rejects with, and fails if there is none. */
export async function expectWarifuError(call: Promise<unknown>): Promise<WarifuError> {
  const error = await call.then(
    (value) => new Error(
      `expected an error, got ${JSON.stringify(value, (_, v: unknown) => (typeof v === "bigint" ? String(v) : v))}`,
    ),
    (e: unknown) => e,
  );
  expect(error).toBeInstanceOf(WarifuError);
  if (!(error instanceof WarifuError)) throw error;
  return error;
}
