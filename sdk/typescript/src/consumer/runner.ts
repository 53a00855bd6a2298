/** Performs the effects of one delivery. The folder `delivery` makes the decisions. */

import { advance } from "./advance.js";
import { claim } from "./attempt.js";
import { saveFailure } from "./attempt-progress.js";
import { waitWatched } from "./blocking.js";
import type { Effect } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { publish } from "./forward.js";
import type { Job } from "./job.js";
import { unlockLineage } from "./lineage.js";
import { guardGraceMs } from "./missing-id-guard.js";
import { earlierSchedule, read } from "./read.js";
import { beginRecordedRead } from "./read-record.js";
import { sleepUnless, startHeartbeat } from "./wait.js";

/** Takes a delivery to its end, while it sends the broker keep-alives. It never rejects. */
export async function settle(job: Job, awaitFetchEnd: () => Promise<void>): Promise<void> {
  const { delivery, loop } = job;
  const { keepAlive } = delivery;
  const stopHeartbeat = keepAlive && startHeartbeat(keepAlive.timeoutMs / 3, () => job.call("keep alive", keepAlive.extend));
  if (job.readTurn) await beginRecordedRead(job, job.readTurn);
  let effect = advance(job, { kind: "arrived" });
  while (job.state.phase !== "done") {
    let input: Input;
    try {
      input = await perform(job, effect);
    } catch (error) {
      loop.optionThrew(error); // only the user's code, such as `around` or a custom handler, can throw here
      input = effect.kind === "read" ? { kind: "misconfigured", copyable: job.copyable() } : { kind: "interrupted" };
    }
    effect = advance(job, input);
  }
  unlockLineage(job);
  loop.carried.delete(job);
  loop.finished.delete(job);
  const settled = effect.kind === "acknowledge";
  if (!settled && loop.stopped()) await awaitFetchEnd();
  await stopHeartbeat?.();
  if (!job.revoked()) {
    await (settled ? job.call("acknowledge", () => delivery.ack()) : job.call("release", () => delivery.release?.()));
  }
  job.reopenGate?.();
}

function perform(job: Job, effect: Effect): Promise<Input> {
  if (effect.kind === "claim") return claim(job, effect);
  if (effect.kind === "save") return saveFailure(job, effect.giveUp);
  const { kind, delayMs = 0 } = effect;
  switch (kind) {
    case "read":
      return job.endRead || job.loop.gate.closed ? readWhenOpen(job) : read(job);
    case "await-turn":
      return awaitTurn(job, delayMs);
    case "check-ids":
      return checkIds(job);
    case "wait":
      return effect.watched === true ? waitWatched(job, delayMs) : job.wait(delayMs);
    case "wait-in-drain":
      return job.wait(delayMs, undefined, job.loop.abort.signal);
    case "await-probe":
      return awaitProbe(job);
    case "park":
    case "dead-letter":
    case "put-back":
      return publish(job, kind);
    default:
      throw new Error(`the effect ${kind} ends the delivery`);
  }
}

async function readWhenOpen(job: Job): Promise<Input> {
  const { endRead } = job;
  job.endRead = undefined;
  if (endRead === undefined) await job.loop.gate.open(job.state.message, job.loop.abort.signal);
  try {
    return await read(job);
  } finally {
    await endRead?.();
  }
}

async function awaitTurn(job: Job, limitMs: number): Promise<Input> {
  const { place: { turn }, loop } = job;
  if (limitMs > 0) {
    if (turn !== undefined) await job.wait(limitMs, turn.signal, loop.abort.signal);
    return { kind: "elapsed" };
  }
  if (turn !== undefined) {
    if (!turn.signal.aborted) loop.gatherer.addFollower(job.window.lane(job)[0]);
    await sleepUnless(Infinity, [turn.signal, job.delivery.revoked, loop.abandon.signal]);
    job.readyTick = loop.detector.tick();
  }
  return { kind: "elapsed", delayMs: job.dueAt - performance.now(), schedule: earlierSchedule(job) };
}

async function checkIds(job: Job): Promise<Input> {
  const { guard } = job.loop;
  const waited = await job.wait(guardGraceMs, guard.seen.signal);
  const error = guard.check(job.cause);
  if (waited.kind === "interrupted" || error === undefined) return waited;
  job.cause = error;
  return { kind: "misconfigured" };
}

/** Waits for the message's turn to probe, or for the pause to end. */
async function awaitProbe(job: Job): Promise<Input> {
  const { detector: { pause, turn }, stats } = job.loop;
  if (pause === undefined) return { kind: "elapsed" };
  const { intervalMs, resumed } = pause;
  stats.paused++;
  const hasTurn = await turn.acquire([...job.interrupts, resumed.signal]);
  const waited = await job.wait(intervalMs, resumed.signal);
  if (hasTurn) turn.release();
  stats.paused--;
  return waited;
}
