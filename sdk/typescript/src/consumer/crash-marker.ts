/** Shows whether an isolated run returned. The event's own lease cannot, because it also lapses after an error. */

import type { Client } from "../client.js";
import type { WarifuEvent } from "../api/event.js";
import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";

/** Bounds a late completion, a marker or a change to an attempt count. */
export const bookkeepingTimeoutMs = 5000;
/** Short, so that the marker has lapsed by the time its event has. */
const leaseMs = 1000;

export type MarkerClient = Partial<Pick<Client, "claim" | "release">>;

export interface Marker {
  /** The last isolated run left its marker behind. */
  readonly crashed: boolean;
  /** Never rejects. */
  release(): Promise<void>;
}

/**
 * Claims the marker for an isolated run. Without a grant, the run goes ahead unmarked. That includes a marker in doubt:
 * the loop cannot clear it, and the same policy stops the event after a crash.
 */
export async function mark(client: MarkerClient, event: WarifuEvent, signal: AbortSignal): Promise<Marker | undefined> {
  if (client.claim === undefined || client.release === undefined) return undefined;
  const id = `warifu/crash/${sha256Hex(utf8(event.id))}`; // as in the Go SDK
  const limit = { timeoutMs: bookkeepingTimeoutMs };
  const claim = await client.claim({ ...event, id }, { ...limit, leaseMs, waitMs: 2 * leaseMs, signal }).catch(() => undefined);
  const grant = claim && "grant" in claim ? claim.grant : undefined;
  if (grant === undefined) return undefined;
  return {
    crashed: !grant.unprotected && grant.takeover === "LEASE_LAPSED",
    // After a failure, the message is at worst moved one crash too early.
    release: async () => client.release?.(grant, limit).catch(() => undefined),
  };
}
