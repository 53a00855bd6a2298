/**
 * Only the first message of an order key makes attempts, so a batch would have one message of each key. An inbox can do better,
 * because it rolls back the later events of a key together with a failed one. Its batch therefore takes along the messages
 * that wait behind its own, the followers. Each still ends its delivery in its turn, and finds its result ready.
 */

import { AttemptProgress } from "./attempt-progress.js";
import type { Task } from "./batch-rounds.js";
import { mayHaveProgress, mayRunAhead, noCrashes } from "./delivery/claim.js";
import { type Attempt, isUnavailable } from "./handler.js";
import type { Job } from "./job.js";
import { eventsOf } from "./position-reuse.js";
import { type Supervisor, supervisorKey, supervisorOf } from "./supervisor.js";

/** Counts the jobs that have been read, and wait behind `first` for their run. */
export function countFollowers(first: Job): number {
  return first.window.lane(first).filter(({ state, ahead }) => state.phase === "queued" && ahead === undefined).length;
}

/** Returns the tasks of up to `room` jobs that wait directly behind `first`. They get its gate, as they share its crashes. */
export function takeAlong(first: Job, room: number, crashesMax: number): Task[] {
  const [head, ...followers] = first.window.lane(first);
  const tasks: Task[] = [];
  if (head !== first) return tasks;
  for (const job of followers) {
    if (job.ahead !== undefined) continue;
    if (tasks.length >= room || job.alone || job.revoked() || !mayRunAhead(job.state)) break;
    tasks.push(taskOf(job, crashesMax));
  }
  return tasks;
}

function taskOf(job: Job, crashesMax: number): Task {
  const { loop, message, arrival } = job;
  const { event, qualified } = eventsOf(job);
  const counted = mayHaveProgress(job.state, loop.fresh());
  const gate = { ...noCrashes, crashesMax };
  const progress = new AttemptProgress(job, { kind: "claim", ...gate, isolation: "shared", failClosed: false, counted });
  const plain = { event, message, signal: loop.abort.signal, granted: () => undefined };
  const supervisor: Supervisor = { ...supervisorOf(plain), progress, qualified, lane: job.window.laneOf(job), ahead: true };
  // After any outcome but an accepted one, the job makes its own attempt.
  const keep = (attempt: Attempt): void => {
    if (!mayRunAhead(job.state)) return; // it has given up meanwhile
    if (attempt.outcome === "GRANTED" || attempt.outcome === "DUPLICATE") job.ahead = attempt;
    else if (supervisor.retryAlone === true || (attempt.outcome === "FAILED" && !isUnavailable(attempt.error))) job.alone = true;
  };
  const call = { ...plain, [supervisorKey]: supervisor };
  return { call, arrival, settle: (attempt) => void attempt.then(keep, () => undefined) };
}
