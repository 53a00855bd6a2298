/**
 * workerd stops background work when its request ends. These tests check how the SDK detects such lost work.
 * test/runtimes/workerd.integration.test.ts tests it on workerd itself.
 */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type * as Workerd from "../../src/runtime/workerd.js";

let workerd: typeof Workerd;
const forever = new Promise(() => undefined);

beforeEach(async () => {
  vi.useFakeTimers();
  vi.stubGlobal("WebSocketPair", {});
  vi.resetModules();
  workerd = await import("../../src/runtime/workerd.js");
});

afterEach(() => vi.useRealTimers());

/** Moves the clock without running timers, as a busy event loop does. */
const stall = (): unknown => vi.setSystemTime(Date.now() + 4000);

test("after a stall, the number of timers does not grow with the calls or the work in flight", () => {
  for (let i = 0; i < 60; i++) void workerd.keepAlive(forever);
  stall();
  const before = vi.getTimerCount();
  for (let i = 0; i < 60; i++) workerd.recoverLostWork();
  expect(vi.getTimerCount() - before).toBe(1);
});

test("a stall during the check does not make running work count as lost", async () => {
  const onLost = vi.fn();
  void workerd.keepAlive(forever, onLost);
  workerd.recoverLostWork();
  stall();
  await vi.advanceTimersByTimeAsync(2000);
  expect(onLost).not.toHaveBeenCalled();
});

test("lost work is recovered once, even if the request that first checked for it has ended too", async () => {
  const onLost = vi.fn();
  void workerd.keepAlive(forever, onLost);
  stall();
  workerd.recoverLostWork();
  const now = Date.now();
  // Clearing the timers simulates workerd ending the requests, which stops both the work and the check.
  vi.clearAllTimers();
  vi.setSystemTime(now); // clearing the timers resets the clock
  for (let i = 0; i < 2; i++) {
    await vi.advanceTimersByTimeAsync(200);
    workerd.recoverLostWork();
  }
  await vi.advanceTimersByTimeAsync(200);
  expect(onLost).toHaveBeenCalledOnce();
});
