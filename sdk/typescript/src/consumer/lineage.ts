/**
 * A lost response leaves two parked copies of a message. Each is parked again every `parkDelayMs`, so an unreliable broker
 * would multiply them exponentially. Every copy therefore names its lineage and its generation. A worker drops a copy if
 * the broker has confirmed a later generation to it. That never drops the latest generation, so one copy always remains.
 */

import { atLimit } from "./decide.js";
import type { Job } from "./job.js";
import type { LineageState } from "./loop-state.js";
import { Semaphore } from "./wait.js";

/** Reads the lineage from an identity header. sdk/vectors/README.md defines the field. */
export function decodeLineage(header: string): { root: string; generation: number } | undefined {
  const [, root, generation] = /&copy=([\da-f]{1,8})\.([1-9]\d{0,8})(?:&|$)/.exec(header) ?? [];
  return root === undefined ? undefined : { root, generation: Number(generation) };
}

/** Returns the message's lineage. It has no state if no other copy can share it. */
function lineageOf(job: Job): { root: string; generation: number; state?: LineageState } {
  const { root, generation = 0 } = decodeLineage(job.parkedHeader()) ?? {};
  if (root === undefined || job.identity.id === "") return { root: Math.floor(Math.random() * 2 ** 32).toString(16), generation: 0 };
  const [{ lineages }, key] = [job.loop, `${root} ${job.identity.id}`];
  const state = lineages.get(key) ?? { publishing: new Semaphore(1), confirmed: 0 };
  lineages.set(key, state);
  return { root, generation, state };
}

/** Reports whether a later copy of this parked message exists. */
export function isSuperseded(job: Job): boolean {
  if (job.from !== "parking") return false;
  const { generation, state } = lineageOf(job);
  return state !== undefined && state.confirmed > generation;
}

/** Calls `publish` with the next generation's text for the identity header, unless a later copy exists. */
export async function publishSuccessor<E>(job: Job, publish: (field: string) => Promise<boolean | E>): Promise<boolean | E> {
  const { root, generation, state } = lineageOf(job);
  const field = `&copy=${root}.${String(generation + 1)}`;
  if (state === undefined) return publish(field);
  // A job that is ending goes on without the lock, and so does a last delivery, which a crash would lose.
  const locking = !atLimit(job.delivery) && state.publishing.acquire(job.interrupts);
  if (locking instanceof Promise) job.window.yield(job);
  const isLocked = await locking;
  try {
    if (state.confirmed > generation) return true;
    const result = await publish(field);
    if (result === true) state.confirmed = generation + 1;
    return result;
  } finally {
    if (isLocked) state.publishing.release();
  }
}
