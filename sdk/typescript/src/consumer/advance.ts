/** Steps a job's delivery in the worker's current situation, and performs the step's signals. */

import { messageOf } from "../encoding/text.js";
import { ConfigError } from "./broker.js";
import { retryDelayMaxMs, settleTimeMs } from "./delivery/delays.js";
import type { Effect, Signal } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { step } from "./delivery/step.js";
import { isUnavailable } from "./handler.js";
import type { Job } from "./job.js";
import { isSuperseded } from "./lineage.js";
import { logSignal } from "./log.js";
import { eventName } from "./position-reuse.js";

export function advance(job: Job, input: Input): Effect {
  const { loop, place } = job;
  const now = Date.now();
  const stepped = step(loop.rules, job.state, input, {
    now,
    random: Math.random(),
    stopping: loop.stopped() && job.ahead === undefined, // a message that has run is acknowledged, even in a drain
    cancelled: loop.abort.signal.aborted,
    revoked: job.revoked(),
    behind: place.keyUnknown !== true && place.turn?.signal.aborted === false,
    finished: job.finished !== undefined && (!job.revoked() || loop.broker.copiesRevoked === true),
    unreported: job.unreported !== undefined,
    superseded: isSuperseded(job),
    paused: job.paused,
    outage: loop.detector.pause !== undefined || job.trail.inPause === true, // the pause may have ended just now
    stillFailing: now - (loop.detector.pause?.failedAt ?? 0) < retryDelayMaxMs,
    crowded: job.window.crowded(job),
    fresh: loop.fresh(),
    accepted: loop.accepted(),
  });
  job.state = stepped.state;
  for (const signal of stepped.signals ?? []) perform(job, signal);
  return stepped.next;
}

function perform(job: Job, signal: Signal): void {
  const { loop, window, identity, cause, state } = job;
  switch (signal) {
    case "pause-fetching": {
      job.paused = true;
      const until = isUnavailable(cause) ? "a configured function is available" : "claims succeed";
      if (window.addPaused(1) === 1) job.warn(`fetching paused until ${until}`, { error: messageOf(cause) });
      break;
    }
    case "resume-fetching":
      job.resume();
      break;
    case "allow-probe":
      window.allowProbe();
      break;
    case "yield":
      window.yield(job);
      break;
    case "delay-isolation":
      loop.settledAt = performance.now() + settleTimeMs;
      break;
    case "keep-schedule":
      if (identity.id !== "") loop.schedules.set(eventName(identity), state.schedule);
      break;
    case "stop-worker":
      loop.stop.abort(cause instanceof ConfigError ? cause : new ConfigError(messageOf(cause), { cause }));
      break;
    default:
      logSignal(job, signal);
  }
}
