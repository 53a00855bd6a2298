/** Workers share what they know about a message through bookkeeping events, which have no effect. */

import type { Doer, Handler } from "../api/call.js";
import { WarifuError } from "../api/error.js";
import type { Completion, Digest, Stored, WarifuEvent } from "../api/event.js";
import { retryable } from "../do/handler-error.js";
import { utf8 } from "../encoding/text.js";
import { deadline } from "../runtime/clock.js";
import { crashPrefix } from "./bookkeeping-names.js";

export const bookkeepingTimeoutMs = 5000;

class RefusedError extends Error {
  override readonly name = "RefusedError";
}

/**
 * Returns the body of the bookkeeping event with this ID. If there is none, it stores `body`, if that is given. The digests
 * default to the message's.
 */
export type RecordStore =
  (id: string, body: Uint8Array | undefined, signal: AbortSignal, digests?: Digest[]) => Promise<Uint8Array | undefined>;

export interface Exchanged {
  readonly kind: "found" | "absent" | "refused" | "errored";
  readonly body?: Uint8Array;
  readonly error?: unknown;
}

export interface Target {
  /** Absent for a custom handler. */
  readonly store: RecordStore | undefined;
  readonly id: string;
  readonly stop?: AbortSignal;
}

export async function exchange({ store, id, stop }: Target, own?: Uint8Array, digests?: Digest[]): Promise<Exchanged> {
  const limit = deadline(bookkeepingTimeoutMs, stop);
  try {
    const body = await store?.(id, own, limit.signal, digests);
    return body === undefined ? { kind: "absent" } : { kind: "found", body };
  } catch (error) {
    const isRefused = error instanceof RefusedError || (error instanceof WarifuError && error.kind === "INVALID");
    return { kind: isRefused ? "refused" : "errored", error };
  } finally {
    limit.clear();
  }
}

/** The body of a crash record. The store's clock may differ from the workers', which measure the period. */
export const recordTime = (): Uint8Array => utf8(String(Date.now()));
export const timeOf = (body?: Uint8Array): number => Number(new TextDecoder().decode(body)) || Date.now();

/** Returns the body for a `RecordStore`. If a crash record has lost its body, the store's time replaces the worker's. */
export function bodyOf(id: string, { body, completedAt }: Stored): Uint8Array {
  return completedAt && id.startsWith(crashPrefix) && body.length === 0 ? utf8(String(completedAt.getTime())) : body;
}

export function recordsOf(client: Doer, event: WarifuEvent): RecordStore {
  return async (id, body, signal, digests) => {
    const stored = await doBookkeeping(client, { ...event, id, ...(digests && { digests }) }, body && { body }, signal);
    return stored && bodyOf(id, stored);
  };
}

/** Returns the completion that an earlier call has stored. If there is none, it stores `completion`, if that is given. */
export async function doBookkeeping(
  client: Doer,
  event: WarifuEvent,
  completion: Completion | undefined,
  signal: AbortSignal,
): Promise<Stored | undefined> {
  const state = { isAbsent: false };
  const complete: Handler = ({ unprotected }) => {
    if (unprotected) throw retryable("the store is unavailable"); // an operator would get a finding about it
    state.isAbsent = completion === undefined;
    if (state.isAbsent) throw retryable("the bookkeeping event has no completion");
    return completion;
  };
  try {
    const [, result] = await tryEventTimes(event, (tried) => client.do(tried, complete, { signal }));
    if (result.decision === "DUPLICATE") return result.stored;
    if (result.decision === "IN_PROGRESS") throw new Error("another worker has claimed the bookkeeping event");
    if (result.decision !== "GRANTED") throw new RefusedError(`the bookkeeping event is ${result.decision}`);
  } catch (error) {
    if (!state.isAbsent) throw error;
  }
  return undefined;
}

/**
 * Calls `claim` until the server accepts the time of a bookkeeping event, and returns that event with the result. The time is
 * normally that of its real event. But a real event that stays unfinished can outlast the retention. The worker's clock is
 * the last resort, for a consumer that requires a time.
 */
export async function tryEventTimes<R extends { readonly decision: string }>(
  event: WarifuEvent,
  claim: (dated: WarifuEvent) => Promise<R>,
): Promise<[WarifuEvent, R]> {
  const attempt = async (dated: WarifuEvent): Promise<[WarifuEvent, R]> => [dated, await claim(dated)];
  const first = await attempt(event);
  if (first[1].decision !== "TOO_OLD") return first;
  const undated = { ...event };
  delete undated.time;
  return attempt(undated).catch((error: unknown) => {
    if (!(error instanceof WarifuError) || (error.kind !== "INVALID" && error.reason !== "RESTORED")) throw error;
    return attempt({ ...event, time: new Date() });
  });
}
