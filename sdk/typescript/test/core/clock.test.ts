import { getEventListeners } from "node:events";

import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";

import { alarm, clockOf, deadline, leaseClock, sleep, unref } from "../../src/runtime/clock.js";
import fc from "../fast-check.js";
import { stopClocks } from "../time.js";

const hour = 3_600_000;
const day = 24 * hour;

beforeEach(() => {
  vi.useFakeTimers();
});
afterEach(() => {
  expect(vi.getTimerCount(), "timers left behind").toBe(0);
  vi.useRealTimers();
});

describe("the lease clock follows monotonic time, but also counts machine sleep", () => {
  // Each step is the advance of the monotonic clock and of the wall clock. The last column is the expected elapsed time.
  const rows: readonly (readonly [string, readonly (readonly [number, number])[], number])[] = [
    ["both agree", [[500, 500]], 500],
    ["the machine sleeps for an hour", [[0, hour]], hour],
    ["the machine sleeps, and then runs", [[0, hour], [500, 500]], hour + 500],
    ["a wall clock up to 1 s ahead is ignored", [[100, 1100]], 100],
    ["a wall clock more than 1 s ahead is followed", [[100, 1101]], 1101],
    ["short sleeps add up", [[0, 400], [0, 400], [0, 400]], 1200],
    ["the wall clock is set back", [[500, -hour]], 500],
    ["a sleep counts after the wall clock was set back", [[500, -hour], [0, 5000]], 5500],
    ["the wall clock runs slow", [[hour, hour - 5000], [hour, hour]], 2 * hour],
    ["the monotonic clock is replaced by an earlier one", [[5000, 5000], [-5000, hour], [100, 100]], 5100],
  ];
  it.each(rows)("%s", (_, steps, want) => {
    let monotonic = 10;
    let wall = 1_700_000_000_000;
    const clock = clockOf(
      () => monotonic,
      () => wall,
    );
    const start = clock();
    for (const [m, w] of steps) {
      monotonic += m;
      wall += w;
      clock();
    }
    expect(clock() - start).toBeCloseTo(want, 6);
  });

  it("it is never slower than the monotonic clock, and at most 1 s behind the wall clock", async () => {
    const step = fc.tuple(fc.nat(5000), fc.integer({ min: -10_000, max: 10_000 }));
    await fc.assert(
      fc.property(fc.array(step), (steps) => {
        let monotonic = 0;
        let wall = 0;
        const clock = clockOf(
          () => monotonic,
          () => wall,
        );
        let last = clock();
        const readings = [{ at: last, wall }];
        for (const [m, w] of steps) {
          monotonic += m;
          wall += w;
          const now = clock();
          expect(now).toBeGreaterThanOrEqual(last + m);
          for (const r of readings) expect(now - r.at).toBeGreaterThanOrEqual(wall - r.wall - 1000);
          last = now;
          readings.push({ at: now, wall });
        }
      }),
    );
  });

  it("it starts at the wall clock's time, so that processes can compare deadlines", async () => {
    vi.useRealTimers();
    vi.resetModules();
    const resumeClocks = stopClocks();
    const fresh = await import("../../src/runtime/clock.js");
    const differenceMs = fresh.leaseClock() - Date.now();
    resumeClocks();
    expect(differenceMs).toBeCloseTo(0);
    vi.useFakeTimers();
  });

  it("leaseClock follows a forward jump of the wall clock, and ignores a backward one", () => {
    const start = leaseClock();
    vi.advanceTimersByTime(250);
    expect(leaseClock() - start).toBeCloseTo(250, 6);
    vi.setSystemTime(Date.now() + hour);
    expect(leaseClock() - start).toBeCloseTo(hour + 250, 6);
    vi.setSystemTime(Date.now() - 2 * hour);
    expect(leaseClock() - start).toBeCloseTo(hour + 250, 6);
  });
});

/** Returns an object that holds the promise's value once it resolves. */
function watch<T>(p: Promise<T>): { value?: T } {
  const seen: { value?: T } = {};
  void p.then((value) => {
    seen.value = value;
  });
  return seen;
}

describe("sleep", () => {
  it.each([["zero", 0], ["a negative time", -5], ["a second", 1000], ["the longest timer", 2 ** 31 - 1],
    ["a millisecond more", 2 ** 31], ["400 days", 400 * day]] as const)("resolves on time for %s", async (_, ms) => {
    const slept = watch(sleep(ms));
    await vi.advanceTimersByTimeAsync(Math.max(ms - 1, 0));
    expect(slept.value).toBe(ms <= 0 ? true : undefined);
    await vi.advanceTimersByTimeAsync(1);
    expect(slept.value).toBe(true);
  });

  it.each([0, 5, 2 ** 31 + 5])("resolves to false when its signal aborts after %d ms", async (at) => {
    const controller = new AbortController();
    const [added, removed] = [
      vi.spyOn(controller.signal, "addEventListener"), vi.spyOn(controller.signal, "removeEventListener"),
    ];
    if (at === 0) controller.abort();
    const slept = watch(sleep(400 * day, controller.signal));
    await vi.advanceTimersByTimeAsync(at);
    controller.abort();
    await vi.advanceTimersByTimeAsync(0);
    expect(slept.value).toBe(false);
    const short = watch(sleep(1, new AbortController().signal));
    await vi.advanceTimersByTimeAsync(1);
    expect(short.value).toBe(true);
    expect(added.mock.calls.length).toBe(at === 0 ? 0 : 1);
    expect(removed).not.toHaveBeenCalled(); // the listener was added with once
  });

  it("leaves no listener", async () => {
    const controller = new AbortController();
    const [added, removed] = [
      vi.spyOn(controller.signal, "addEventListener"), vi.spyOn(controller.signal, "removeEventListener"),
    ];
    const slept = sleep(5, controller.signal);
    await vi.advanceTimersByTimeAsync(5);
    expect(await slept).toBe(true);
    expect(removed.mock.calls.map((c) => c[1])).toEqual(added.mock.calls.map((c) => c[1]));
    controller.abort();
  });

  it("keeps the process alive unless it is a background sleep", () => {
    const set = vi.spyOn(globalThis, "setTimeout");
    const controller = new AbortController();
    void sleep(5, controller.signal);
    void sleep(5, controller.signal, true);
    const keepsAlive = set.mock.results.map((r): unknown => (r.type === "return" ? r.value.hasRef() : undefined));
    expect(keepsAlive).toEqual([true, false]);
    controller.abort();
    unref(7); // a browser's timer is a number
  });
});

describe("alarm", () => {
  it.each([1, 999.5, 30_000, 24 * hour])("fires after %d ms, and not before", (ms) => {
    const until = leaseClock() + ms;
    const fired: number[] = [];
    alarm(until, () => fired.push(leaseClock()));
    vi.advanceTimersByTime(Math.ceil(ms) - 1);
    expect(fired).toEqual([]);
    vi.advanceTimersByTime(10);
    expect(fired).toHaveLength(1);
    expect(fired[0]).toBeGreaterThanOrEqual(until);
    expect(fired[0]).toBeLessThan(until + 1);
  });

  it("fires asynchronously for a time in the past", () => {
    let fired = 0;
    alarm(leaseClock() - 5, () => fired++);
    expect(fired).toBe(0);
    vi.advanceTimersByTime(0);
    expect(fired).toBe(1);
  });

  it("fires soon after the machine slept through its time", () => {
    let fired = 0;
    alarm(leaseClock() + hour, () => fired++);
    vi.advanceTimersByTime(5000);
    vi.setSystemTime(Date.now() + 2 * hour);
    vi.advanceTimersByTime(10_000);
    expect(fired).toBe(1);
  });

  it("can be canceled", () => {
    let fired = 0;
    const stop = alarm(leaseClock() + hour, () => fired++);
    vi.advanceTimersByTime(hour / 2);
    stop();
    expect(vi.getTimerCount()).toBe(0);
    vi.advanceTimersByTime(hour);
    expect(fired).toBe(0);
  });
});

describe("deadline", () => {
  it("aborts its signal on time, with a TimeoutError", async () => {
    const outer = new AbortController();
    const timeout = deadline(30 * day, outer.signal);
    await vi.advanceTimersByTimeAsync(30 * day - 1);
    expect(timeout.signal.aborted).toBe(false);
    await vi.advanceTimersByTimeAsync(1);
    expect(timeout.signal.aborted).toBe(true);
    expect(timeout.signal.reason).toMatchObject({ name: "TimeoutError" });
    expect(getEventListeners(outer.signal, "abort")).toEqual([]);
    timeout.clear();
  });

  it.each([true, false])("aborts with its parent signal (already aborted: %s)", (before) => {
    const outer = new AbortController();
    if (before) outer.abort("why");
    const timeout = deadline(1000, outer.signal);
    outer.abort("why");
    expect([timeout.signal.aborted, timeout.signal.reason, vi.getTimerCount()]).toEqual([true, "why", 0]);
  });

  it("does not abort after clear, and removes its listener", async () => {
    const outer = new AbortController();
    const timeout = deadline(1000, outer.signal);
    timeout.clear();
    expect(getEventListeners(outer.signal, "abort")).toEqual([]);
    outer.abort();
    await vi.advanceTimersByTimeAsync(2000);
    expect(timeout.signal.aborted).toBe(false);
  });
});
