/** How the events of a batch depend on each other: by their order keys, and as copies of the same event. */

import { BatchError, type Failed } from "../api/batch.js";
import { disposition } from "../api/disposition.js";
import type { Result, WarifuEvent } from "../api/event.js";

/** The most events in one run of a handler. */
const runEventsMax = 10_000;

/** An event's place in its batch. */
export interface Position {
  readonly index: number;
  /** The same for all copies of an event. Undefined if the event has no usable ID. */
  readonly identity: string | undefined;
  readonly orderKey: string | undefined;
}

/** JavaScript callers can pass any value as an event. */
export function positionOf(event: Partial<WarifuEvent> | null | undefined, index: number): Position {
  const { consumer, id, orderKey } = event ?? {};
  const usable = typeof consumer === "string" && typeof id === "string" && id !== "";
  return { index, identity: usable ? `${consumer}\0${id}` : undefined, orderKey: orderKeyOf(orderKey) };
}

export function orderKeyOf(key: string | null | undefined): string | undefined {
  return key === "" || key === null ? undefined : key;
}

/** Groups events into waves that run in turn. Each event comes after the earlier ones of its key, and its earlier copies. */
export function planWaves<P extends Position>(events: readonly P[]): P[][] {
  const waves: P[][] = [];
  const nextOfKey = new Map<string | undefined, number>();
  const nextOfIdentity = new Map<string | undefined, number>();
  for (const event of events) {
    const wave = Math.max(nextOfKey.get(event.orderKey) ?? 0, nextOfIdentity.get(event.identity) ?? 0);
    (waves[wave] ??= []).push(event);
    if (event.orderKey !== undefined) nextOfKey.set(event.orderKey, wave + 1);
    if (event.identity !== undefined) nextOfIdentity.set(event.identity, wave + 1);
  }
  return waves.flatMap(inRuns);
}

/** Cuts a list into parts that fit one run. */
export function inRuns<T>(list: readonly T[]): T[][] {
  const parts: T[][] = [];
  for (let at = 0; at < list.length; at += runEventsMax) parts.push(list.slice(at, at + runEventsMax));
  return parts;
}

/** Remembers the results that keep later events from running. */
export class Blockers {
  /** For each order key, the index of its first event that must be delivered again. */
  readonly #keys = new Map<string | undefined, number>();
  readonly #copies = new Map<string | undefined, { readonly index: number; readonly error: unknown }>();

  /** `ran` means that the event got its result from a handler's run. */
  note({ index, identity, orderKey }: Position, result: Result | Failed, ran: boolean): void {
    if (result.accepted) return;
    if (orderKey !== undefined && disposition(result).kind === "NACK") {
      this.#keys.set(orderKey, Math.min(index, this.#keys.get(orderKey) ?? index));
    }
    if (result.decision !== "FAILED" || identity === undefined || this.#copies.has(identity)) return;
    // The copy of a blocked event may have another key, and would then take effect out of order.
    if (ran || result.error instanceof BatchError) this.#copies.set(identity, { index, error: result.error });
  }

  /** Returns the result of an event that must not run. */
  resultFor({ index, identity, orderKey }: Position): Failed | undefined {
    const first = this.#copies.get(identity);
    if (first !== undefined && first.index < index) return { decision: "FAILED", accepted: false, error: first.error };
    if ((this.#keys.get(orderKey) ?? index) >= index) return undefined;
    return { decision: "FAILED", accepted: false, error: new BatchError("BLOCKED") };
  }
}
