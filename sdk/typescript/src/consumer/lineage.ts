/**
 * A lost response leaves two parked copies of a message. Each is parked again every `parkDelayMs`, so an unreliable broker
 * would multiply them exponentially. Every copy therefore names its lineage and its generation. A worker drops a copy if
 * the broker has confirmed a later generation to it. That never drops the latest generation, so one copy always remains.
 */

import { atLimit } from "./delivery/state.js";
import type { Job } from "./job.js";
import type { Lineage } from "./loop-state.js";
import { Semaphore } from "./wait.js";

/** Reads a parked copy's lineage from its identity header. sdk/vectors/README.md defines the field. */
export function lineageOf(job: Job): Lineage | undefined {
  const [, root, generation] = /&copy=([\da-f]{1,8})\.([1-9]\d{0,8})(?:&|$)/.exec(job.parkedHeader()) ?? [];
  if (root === undefined || job.identity.id === "") return undefined;
  const { lineages } = job.loop;
  const key = `${root} ${job.identity.id}`;
  const shared = lineages.get(key) ?? { publishing: new Semaphore(1), confirmed: 0 };
  lineages.set(key, shared);
  return { root, generation: Number(generation), shared };
}

/** Returns the text to append to a copy's identity header. */
export function encodeSuccessor(job: Job): string {
  job.lineage ??= { root: Math.floor(Math.random() * 2 ** 32).toString(16), generation: 0 };
  return `&copy=${job.lineage.root}.${job.lineage.generation + 1}`;
}

/** Reports whether a later copy of this parked message exists. */
export function isSuperseded({ lineage }: Job): boolean {
  return lineage?.shared !== undefined && lineage.shared.confirmed > lineage.generation;
}

/**
 * Waits while a duplicate publishes. A job keeps the lock through its retries, because each unconfirmed try may leave one
 * more duplicate. One that is ending goes on without the lock, and so does a last delivery, which a crash would lose.
 */
export async function lockLineage(job: Job): Promise<void> {
  const shared = job.lineage?.shared;
  if (shared === undefined || job.publishing || atLimit(job.state.message)) return;
  const locking = shared.publishing.acquire(job.interrupts);
  if (locking instanceof Promise) job.window.yield(job);
  job.publishing = await locking;
}

export function unlockLineage(job: Job): void {
  if (job.publishing) job.lineage?.shared?.publishing.release();
  job.publishing = false;
}
