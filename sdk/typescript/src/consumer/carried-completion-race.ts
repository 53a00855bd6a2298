/**
 * A duplicate in the source can take over the expired lease before any worker has read the parked copy, and Warifu then refuses
 * the copy's completion. Kafka makes such duplicates itself, because it rereads from the first unfinished record. A new worker
 * therefore waits before such a run. Whoever has the copy shares its completion in a bookkeeping event meanwhile.
 */

import type { Doer } from "../api/call.js";
import type { WarifuEvent } from "../api/event.js";
import { utf8 } from "../encoding/text.js";
import { exchange, recordsOf, type Target } from "./bookkeeping.js";
import { sharedCompletionId } from "./bookkeeping-names.js";
import type { BrokerSettings } from "./broker.js";
import { type CarriedCompletion, decodeCompletion, encodeCompletion } from "./carried-completion.js";
import type { Admission } from "./crash-marker.js";
import type { Loop } from "./loop-state.js";
import { sleepUnless } from "./wait.js";

/** Keeps a shared completion from answering for a later record of the same ID. */
const sharedAgeMaxMs = 60_000;
/** The parking destination counts as read once no copy has arrived for the first time, or after the second. */
const [parkedQuietMs, parkedReadMaxMs] = [500, 10_000];

/** The time that a new worker allows for the first parked copies to arrive. Kafka must first rebalance their group. */
export const parkedHeadStartMs = ({ order }: BrokerSettings): number => (order === "per-key" ? 8000 : 1000);

/** Whether a copy from before the worker's start may be unread. Copies that are not due can hide it for up to `parkDelayMs`. */
export function mayHaveUnreadCopies({ windows: { parking }, parkedReadAt, parkedRead, settings }: Loop): boolean {
  const lateMs = performance.now() - parkedReadAt;
  return parking !== undefined && (lateMs < 0 || (lateMs < settings.parkDelayMs && !parkedRead && parking.hidesMessages()));
}

/** Fetches all parked copies, whether they are due or not. */
export async function awaitParked(loop: Loop, stop: AbortSignal): Promise<void> {
  const { parking } = loop.windows;
  const end = performance.now() + parkedReadMaxMs;
  parking?.addReaders(1);
  for (let seen = -1; parking && seen !== parking.added && performance.now() < end; ) {
    seen = parking.added;
    await sleepUnless(Math.max(loop.parkedReadAt - performance.now(), parkedQuietMs), [stop]);
  }
  parking?.addReaders(-1);
  loop.parkedRead = true;
}

function targetOf(client: Doer, event: WarifuEvent): Target {
  return { store: recordsOf(client, event), id: sharedCompletionId(event.id) };
}

/** After an error, the event at worst runs again. */
export async function shareCompletion(client: Doer, event: WarifuEvent, carried: CarriedCompletion): Promise<void> {
  await exchange(targetOf(client, event), utf8(`at=${Date.now()}${encodeCompletion(carried, true)}`));
}

/** Precedes a run under a grant that has taken over an expired lease. Resolves to the completion that was shared, if any. */
export async function awaitCarried(loop: Loop, { client, event, lease }: Admission): Promise<CarriedCompletion | undefined> {
  loop.handlers.release(); // the copies need slots too
  await awaitParked(loop, lease);
  await loop.handlers.acquire([]);
  const text = new TextDecoder().decode((await exchange({ ...targetOf(client, event), stop: lease })).body);
  return Date.now() - Number(new URLSearchParams(text).get("at")) < sharedAgeMaxMs ? decodeCompletion(text) : undefined;
}
