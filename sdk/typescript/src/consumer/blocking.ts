/**
 * A failing message that keeps its place holds up its key for the whole retry period, and then other keys once the window is
 * full. The loop names the one that holds up most, and watches its record, so that an operator can end the wait.
 */

import { WarifuError } from "../api/error.js";
import { claimsCommand } from "./claims-command.js";
import type { Input } from "./delivery/input.js";
import type { Window } from "./fetch-window.js";
import type { Job } from "./job.js";
import { stranger } from "./qualified-record.js";

const resolveCheckIntervalMs = 4000;
/** The number of followers from which the loop warns, although it still fetches. */
const warnAtFollowers = 256;
const warnAfterMs = 5000;
const warnIntervalMs = 600_000;

/** Returns the watchdog's check of one window. It warns when another job blocks, and then at an interval. */
export function blockerWatch(window: Window<Job>): (now: number) => void {
  let warnAt = 0;
  return (now) => {
    const { job, followers } = window.blocker();
    if (job !== window.blocking) warnAt = now + warnAfterMs;
    window.blocking = job;
    if (job === undefined || now < warnAt || (followers < warnAtFollowers && !window.full())) return;
    warnAt = now + warnIntervalMs;
    const resolve = claimsCommand(job.loop.settings, "resolve --unfinished --outcome REJECTED --reason 'blocks later messages'", job.identity.id);
    const fix = job.loop.client?.extend ? resolve : "make skip select the message, and restart the worker";
    job.warn("message blocks later ones", { followers, fetching: window.capacity().free > 0, fix });
  };
}

/** A wait that also ends when the job blocks most and its event is completed. */
export async function waitWatched(job: Job, delayMs: number): Promise<Input> {
  job.window.failing.add(job);
  const end = performance.now() + delayMs;
  for (let leftMs = delayMs; ; leftMs = end - performance.now()) {
    const waited = await job.wait(Math.min(leftMs, resolveCheckIntervalMs));
    if (waited.kind === "interrupted" || leftMs <= resolveCheckIntervalMs) return waited;
    if (job.window.blocking === job && (await isCompleted(job))) return { kind: "resolved" };
  }
}

async function isCompleted({ identity, loop }: Job): Promise<boolean> {
  const options = { timeoutMs: resolveCheckIntervalMs, signal: loop.stop.signal };
  const grant = { ...stranger, consumer: loop.settings.name, eventId: identity.id };
  const refusal = await loop.client?.extend?.(grant, options).catch((error: unknown) => error);
  return refusal instanceof WarifuError && refusal.state === "COMPLETED";
}
