import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { type Pause, ResendLoop, resendOnClose } from "../../src/retry/resend-loop.js";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

/**
 * A loop whose rounds take 10 ms and return `pauses` in turn. `rounds` holds their start times. After a round, the loop waits
 * for the fixed `pauseMs`, and then for `interruptibleMs`, which `interrupt` cuts short. It ends when no pause is left.
 */
function setup(...pauses: Pause[]) {
  const startMs = Date.now();
  const rounds: number[] = [];
  const states: (Pause | undefined)[] = [];
  const closing = new AbortController();
  const background = vi.fn<(work: Promise<unknown>, onLost: () => void) => void>();
  const loop = new ResendLoop<Pause>({ closing, background }, async (_, state) => {
    rounds.push(Date.now() - startMs);
    states.push(state);
    await new Promise((resolve) => setTimeout(resolve, 10));
    return pauses.shift();
  });
  return { loop, rounds, states, closing, background };
}

/** Returns a function that tells, for each timer of `ms`, whether it keeps the process alive. */
function watchTimers(ms: number): () => boolean[] {
  const { mock } = vi.spyOn(globalThis, "setTimeout");
  return () => mock.results.filter((_, i) => mock.calls[i]![1] === ms).map(({ value }) => (value as NodeJS.Timeout).hasRef());
}

test("each round gets the previous state, after both of its waits", async () => {
  const pauses = [{ pauseMs: 100 }, {}, { pauseMs: 100, interruptibleMs: 200 }];
  const { loop, rounds, states } = setup(...pauses);
  loop.wake();
  await vi.runAllTimersAsync();
  expect(rounds).toEqual([0, 110, 120, 430]);
  expect(states).toEqual([undefined, ...pauses]);
});

test("waking a running loop neither starts a second one nor ends its pause", async () => {
  const { loop, rounds, background } = setup({ interruptibleMs: 100 });
  loop.wake();
  await vi.advanceTimersByTimeAsync(50);
  loop.wake();
  await vi.runAllTimersAsync();
  expect(rounds).toEqual([0, 110]);
  expect(background).toHaveBeenCalledOnce();
});

test.each([
  { when: "during the last round", atMs: 5, next: 10 },
  { when: "after the loop has ended", atMs: 50, next: 50 },
])("a wake $when causes another round", async ({ atMs, next }) => {
  const { loop, rounds } = setup();
  loop.wake();
  await vi.advanceTimersByTimeAsync(atMs);
  loop.wake();
  await vi.runAllTimersAsync();
  expect(rounds).toEqual([0, next]);
});

test.each([
  { when: "during the round", pause: { interruptibleMs: 200 }, atMs: 5, next: 10 },
  { when: "during the round, before a fixed pause", pause: { pauseMs: 100, interruptibleMs: 200 }, atMs: 5, next: 310 },
  { when: "during the fixed pause", pause: { pauseMs: 100, interruptibleMs: 200 }, atMs: 50, next: 310 },
  { when: "after the fixed pause", pause: { pauseMs: 100, interruptibleMs: 200 }, atMs: 150, next: 150 },
])("after an interrupt $when, the next round starts at $next ms", async ({ pause, atMs, next }) => {
  const { loop, rounds } = setup(pause, { interruptibleMs: 1000 });
  loop.wake();
  await vi.advanceTimersByTimeAsync(atMs);
  loop.interrupt();
  await vi.runAllTimersAsync();
  expect(rounds).toEqual([0, next, next + 1010]);
});

test.each([5, 50, 150])("closing at %i ms ends the loop for good, and leaves no timer", async (atMs) => {
  const { loop, rounds, closing, background } = setup({ pauseMs: 100, interruptibleMs: 200 });
  loop.wake();
  await vi.advanceTimersByTimeAsync(atMs);
  closing.abort();
  await vi.advanceTimersByTimeAsync(5);
  expect(vi.getTimerCount()).toBe(0);
  await background.mock.calls[0]![0];
  loop.wake();
  expect(rounds).toEqual([0]);
});

test("a loop that workerd ended with its request starts again without its state", async () => {
  const { loop, states, background } = setup({ pauseMs: 100 });
  loop.wake();
  await vi.advanceTimersByTimeAsync(50);
  vi.clearAllTimers();
  const [, onLost] = background.mock.calls[0]!;
  onLost();
  await vi.runAllTimersAsync();
  expect(states).toEqual([undefined, undefined]);
});

test("background pauses do not keep the process alive", async () => {
  const keepsAlive = watchTimers(100);
  setup({ pauseMs: 100, interruptibleMs: 100 }).loop.wake();
  await vi.runAllTimersAsync();
  expect(keepsAlive()).toEqual([false, false]);
});

test("pauses on close keep the process alive, and the last round clears the timeout", async () => {
  const keepsAlive = watchTimers(100);
  const pauses = [100, 0];
  const round = vi.fn(() => Promise.resolve(pauses.shift()));
  const closed = resendOnClose(1000, round);
  await vi.advanceTimersByTimeAsync(100);
  await closed;
  expect(round).toHaveBeenCalledTimes(3);
  expect(keepsAlive()).toEqual([true]);
  expect(vi.getTimerCount()).toBe(0);
});

test.each([
  { timeoutMs: 0, rounds: 1 },
  { timeoutMs: 250, rounds: 3 },
])("a close timeout of $timeoutMs ms allows $rounds rounds", async ({ timeoutMs, rounds }) => {
  const round = vi.fn(() => Promise.resolve(100));
  const closed = resendOnClose(timeoutMs, round);
  await vi.advanceTimersByTimeAsync(timeoutMs);
  await closed;
  expect(round).toHaveBeenCalledTimes(rounds);
});
