/**
 * Lets test files share a process. Starting one and loading the dependencies costs more than most files' tests. After
 * each file, this removes what could affect the next one: timers, spies, replaced globals and the state of our modules.
 */

import process from "node:process";
import { afterAll, vi } from "vitest";

/** Fake timers replace the clocks, and Hono's Node adapter replaces Request and Response. */
const replaceable = [
  "setTimeout", "clearTimeout", "setInterval", "clearInterval", "setImmediate", "clearImmediate", "Date", "performance",
  "Request", "Response",
];
const originals = replaceable.map((name) => [name, Object.getOwnPropertyDescriptor(globalThis, name)!] as const);

// A client that a test leaves open would otherwise wake up in a later file, and add to that file's fake timers.
const timers: NodeJS.Timeout[] = [];
const recordTimer = {
  apply(start: (...args: never[]) => unknown, _: unknown, args: never[]) {
    const timer = start(...args) as NodeJS.Timeout;
    timers.push(timer);
    return timer;
  },
};
globalThis.setTimeout = new Proxy<typeof setTimeout>(setTimeout, recordTimer);
globalThis.setInterval = new Proxy<typeof setInterval>(setInterval, recordTimer);

// Each file's copy of startDev adds an exit listener.
process.setMaxListeners(0);

afterAll(() => {
  vi.restoreAllMocks();
  vi.unstubAllGlobals();
  vi.useRealTimers();
  // Restoring a spy on a fake timer puts the fake one back, and the next file would hang.
  for (const [name, descriptor] of originals) Object.defineProperty(globalThis, name, descriptor);
  for (const timer of timers) clearTimeout(timer);
  vi.resetModules();
});
