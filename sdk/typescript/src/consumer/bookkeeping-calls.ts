/** Reads and writes a delivery's crash records and retry markers. */

import type { Digest, Stored } from "../api/event.js";
import { utf8 } from "../encoding/text.js";
import { deadline } from "../runtime/clock.js";
import { bookkeepingTimeoutMs, isRefused } from "./bookkeeping.js";
import { crashRecordId, retryMarkerId } from "./bookkeeping-names.js";
import type { Effect } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import type { Job } from "./job.js";
import type { RecordStore } from "./supervisor.js";

interface Exchanged {
  readonly kind: "found" | "absent" | "refused" | "errored";
  readonly stored?: Stored;
  readonly error?: unknown;
}

interface Target {
  /** Absent for a custom handler. */
  readonly store: RecordStore | undefined;
  readonly id: string;
  readonly stop?: AbortSignal;
}

export async function exchange({ store, id, stop }: Target, body?: Uint8Array, digests?: Digest[]): Promise<Exchanged> {
  const limit = deadline(bookkeepingTimeoutMs, stop);
  try {
    const stored = await store?.(id, body, limit.signal, digests);
    return stored === undefined ? { kind: "absent" } : { kind: "found", stored };
  } catch (error) {
    return { kind: isRefused(error) ? "refused" : "errored", error };
  } finally {
    limit.clear();
  }
}

/** `event` has the ID of the message's own event. */
export async function exchangeCrashRecord(job: Job, effect: Effect, event: Target): Promise<Input & Exchanged> {
  const { record = "alone" } = effect;
  const id = crashRecordId(event.id, record, job.lineage?.shared && job.lineage.root, job.state.schedule.attempt);
  const result = await exchange({ ...event, id }, effect.kind === "write-record" ? utf8(String(Date.now())) : undefined);
  const { stored, error } = result;
  if (error !== undefined && record !== "tried") job.warn("a crash verdict was not shared", { error });
  // The store's clock may differ from the workers', which measure the period.
  return { ...result, at: Number(new TextDecoder().decode(stored?.body)) || (stored?.completedAt?.getTime() ?? 0) };
}

export async function recordProgress(job: Job, { number = 1, delayMs = 0 }: Effect): Promise<Input> {
  const marker = { store: job.record, id: retryMarkerId(job.identity.id, number), stop: job.loop.completionDeadline.signal };
  const { kind, stored, error } = await exchange(marker, utf8(`${Date.now()}.${Math.round(delayMs)}`));
  if (error !== undefined) job.warn("a retry marker was not recorded", { error });
  const [at = 0, elapsedMs = 0] = new TextDecoder().decode(stored?.body).split(".").map(Number);
  return { kind, at: at > 0 ? at : Date.now(), elapsedMs }; // a marker without a body counts as the job's own
}
