/** Ends a consumer loop before its supervisor kills the process, and reports what that leaves undone. */

import { after } from "../runtime/clock.js";
import type { Job } from "./job.js";
import type { Fields, Loop } from "./loop-state.js";
import { drainTimeoutDefaultMs } from "./options.js";

/** How long a cancelled handler has to return. After that, the loop abandons it: it stops waiting and frees the slot. */
export const cancelGraceMs = 3000;
/**
 * Supervisors kill a process 30 s after they tell it to stop. The last steps therefore end at these times after the
 * default drain timeout, or after a longer one.
 */
const completionsGraceMs = cancelGraceMs + 250;
const brokerGraceMs = cancelGraceMs + 1000;

/** Sets the deadlines, and returns the functions that stop their timers. */
export function beginShutdown(loop: Loop): (() => void)[] {
  const { drainTimeoutMs } = loop.settings;
  const drainMs = Math.max(drainTimeoutMs, drainTimeoutDefaultMs);
  return [
    after(drainTimeoutMs, () => loop.abort.abort()),
    after(drainTimeoutMs + cancelGraceMs, () => loop.abandon.abort()),
    after(drainMs + completionsGraceMs, () => loop.completionDeadline.abort()),
    after(drainMs + brokerGraceMs, () => loop.brokerDeadline.abort()),
  ];
}

export function warnSlowerThanDrain(job: Job): void {
  job.warn("a handler has run for longer than drainTimeoutMs, so a deploy would interrupt it", {
    drain_timeout_ms: job.loop.settings.drainTimeoutMs,
    fix: "raise drainTimeoutMs above the slowest handler, and the supervisor's stop timeout (terminationGracePeriodSeconds in Kubernetes) to 5 s more",
  });
}

/** Names an event whose effect the stopping worker leaves unrecorded. */
export function unfinishedLine(job: Job): [text: string, fields: Fields] {
  const { settings, policy } = job.loop;
  const id = settings.hideEventIds ? "EVENT_ID" : shellQuote(job.identity.id);
  // Only where needed, because it keeps the operator from adding a flag.
  const endOfFlags = /^'?-/.test(id) || settings.name.startsWith("-") ? "-- " : "";
  const explain = { fix: `warifu claims explain --consumer=${settings.name} ${endOfFlags}${id}` };
  const resolve = { fix: `warifu claims resolve --reason 'finished at shutdown' ${endOfFlags}${settings.name} ${id}` };
  if (job.state.completion === "interrupted") return ["the shutdown interrupted a handler, whose effect may have happened", explain];
  if (policy?.hold === true) return ["a completion was not recorded, so its event may go in doubt", resolve];
  return ["a completion was not recorded, so its event may run again", explain]; // only an event in doubt can be resolved
}

function shellQuote(text: string): string {
  return /^[\w./:@=+-]+$/.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`;
}
