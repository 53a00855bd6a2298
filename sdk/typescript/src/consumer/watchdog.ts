/** Logs slow messages and keeps them from stalling the consumer. Also logs pauses and samples the consumer's health. */

import { durationText } from "../encoding/text.js";
import { blockerWatch } from "./blocking.js";
import type { Pause } from "./outage-pause.js";
import type { Job } from "./job.js";
import type { Loop } from "./loop-state.js";
import { warnSlowerThanDrain } from "./shutdown.js";
import type { Window } from "./fetch-window.js";

const watchIntervalMs = 1000;
/**
 * A consumer holds a limited number of fetched messages (its window). Once a message has taken this long, the messages
 * queued behind it with the same order key stop counting toward that limit, so that others can be fetched.
 */
const blockAfterMs = 5000;
/** The interval between warnings about one message doubles between these bounds. */
const warnAfterMinMs = 30_000;
const warnAfterMaxMs = 600_000;

/** Starts the watchdog, and returns the function that stops it. */
export function startWatchdog(loop: Loop, windows: readonly Window<Job>[]): () => void {
  let previous: Pause | undefined;
  let logged: Pause | undefined;
  let [runs, drainWarnedAt] = [0, -Infinity];
  const blockerWatches = windows.map(blockerWatch);
  const timer = setInterval(() => {
    const { pause } = loop.detector;
    if (logged !== undefined && logged !== pause) {
      loop.warn("handler pause ended");
      logged = undefined;
    }
    // A few messages that always fail can cause many brief pauses, so log only a pause that spans two timer ticks.
    if (pause !== logged && pause === previous) {
      loop.warn("paused until the handler succeeds", { error: pause?.cause });
      logged = pause;
    }
    previous = pause;
    const now = performance.now();
    const jobs = windows.flatMap(({ held }) => [...held]);
    const slow = jobs.find(({ handlerStart = now }) => now - handlerStart > loop.settings.drainTimeoutMs);
    if (slow && now - drainWarnedAt >= warnAfterMaxMs) {
      warnSlowerThanDrain(slow);
      drainWarnedAt = now;
    }
    for (const window of windows) inspect(window, now);
    for (const watch of blockerWatches) watch(now);
    // The loop is stalled while it has no room for a message, no handler returns, and the user's code is the reason.
    const inUserCode = jobs.some((job) => job.handlerStart !== undefined || job.reading);
    const awaitsKey = jobs.some((job) => job.reading && job.place.keyUnknown === true && !job.paused); // no later message can run
    // Small batches can hold every handler slot long before the window is full.
    const noRoom = windows[0]?.full() === true || (loop.settings.batchSize > 1 && loop.handlers.exhausted);
    const stalled = runs === loop.handlerRuns && (awaitsKey || (inUserCode && noRoom));
    loop.stalledSince = stalled ? (loop.stalledSince ?? now) : undefined;
    runs = loop.handlerRuns;
  }, watchIntervalMs);
  return () => clearInterval(timer);
}

function inspect(window: Window<Job>, now: number): void {
  let overdue: Job | undefined;
  let oldest = 0;
  for (const job of window.held) {
    const { firstAt = job.place.keyUnknown === true ? job.dueAt : now, warnedAt } = job.place;
    const age = now - Math.max(firstAt, job.dueAt);
    if (age < blockAfterMs) continue;
    window.block(job);
    const due = age - warnedAt >= Math.min(Math.max(warnedAt, warnAfterMinMs), warnAfterMaxMs);
    // A running handler comes first, because thousands of older messages can be waiting for a retry.
    const [runs, overdueRuns] = [job.handlerStart !== undefined, overdue?.handlerStart !== undefined];
    if (due && (runs === overdueRuns ? age > oldest : runs)) [overdue, oldest] = [job, age];
  }
  if (overdue === undefined) return;
  overdue.place.warnedAt = oldest;
  const age = durationText(Math.round(oldest / 1000) * 1000);
  overdue.warn("message is still unfinished", { age, handler_running: overdue.handlerStart !== undefined, fetching: window.capacity().free > 0 });
}
