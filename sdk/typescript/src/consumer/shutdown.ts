/** Ends a consumer loop before its supervisor kills the process, and reports what that leaves undone. */

import { after } from "../runtime/clock.js";
import { claimsCommand } from "./claims-command.js";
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
/** Lets the claims end that the drain's end has cancelled. */
const cancelledCallMs = 100;

/**
 * How many seconds a stopping batch worker waits for Warifu after its last handler. It may have thousands of completions to
 * park, for which the last seconds are not enough.
 */
const batchCompletionsWaitSeconds = 5;

function endCompletions(loop: Loop): void {
  loop.abandon.abort();
  loop.completionDeadline.abort();
}

/** Returns the function that stops the checks. */
function endCompletionsOnceIdle(loop: Loop): () => void {
  let idleSeconds = 0;
  const check = (): void => {
    idleSeconds = loop.unfinished.size > 0 ? 0 : idleSeconds + 1;
    if (idleSeconds > batchCompletionsWaitSeconds) endCompletions(loop);
    else stop = after(1000, check);
  };
  let stop = after(1000, check);
  return () => stop();
}

/** Sets the deadlines, and returns the functions that stop their timers. */
export function beginShutdown(loop: Loop): (() => void)[] {
  const { drainTimeoutMs } = loop.settings;
  const drainMs = Math.max(drainTimeoutMs, drainTimeoutDefaultMs);
  return [
    after(drainTimeoutMs, () => loop.abort.abort()),
    after(drainTimeoutMs + cancelGraceMs, () => loop.abandon.abort()),
    // The last seconds are for cancelled handlers. Without any, parking the unconfirmed completions needs them more.
    after(drainMs + cancelledCallMs, () => {
      if (loop.unfinished.size === 0) endCompletions(loop);
    }),
    ...(loop.settings.batchSize > 1 ? [endCompletionsOnceIdle(loop)] : []),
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
export function unrecordedLine({ loop: { settings, policy }, identity }: Job): [text: string, fields: Fields] {
  const fix = claimsCommand(settings, "resolve --unfinished --reason 'finished at shutdown'", identity.id);
  return [`a completion was not recorded, so its event may ${policy?.hold === true ? "go in doubt" : "run again"}`, { fix }];
}

export function interruptedLine({ loop, identity }: Job): [text: string, fields: Fields] {
  return ["the shutdown interrupted a handler, whose effect may have happened", { fix: claimsCommand(loop.settings, "explain", identity.id) }];
}
