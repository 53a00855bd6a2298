/**
 * A message that is suspected of repeatedly crashing the worker gets an isolated run: its handler runs while no other
 * handler does. A crash marker is an extra claim that is held during that run, so an expired marker indicates a crash.
 * The event's own lease cannot serve that purpose, because it also expires after a handler error.
 */

import { WarifuError } from "../api/error.js";
import type { Client } from "../client.js";
import type { Claim, WarifuEvent } from "../api/event.js";
import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";
import { tryEventTimes } from "./dummy-event.js";

/** The time limit for claiming or releasing a marker, and for the consumer's other bookkeeping calls. */
export const bookkeepingTimeoutMs = 5000;
/** The marker's lease is short, so that it expires no later than the event's lease. */
const leaseMs = 1000;

export type MarkerClient = Partial<Pick<Client, "claim" | "release">>;

export interface Marker {
  /** True if the previous isolated run never released its marker. */
  readonly crashed: boolean;
  /** Never rejects. */
  release(): Promise<void>;
}

/**
 * Claims the marker for an isolated run. Returns undefined if no claim can succeed, and the run then goes ahead without a
 * marker. It rejects if the claim fails for a reason that can pass, such as a full store. The handler must not run then,
 * or it could kill one worker after another unnoticed.
 */
export async function claimMarker(
  client: MarkerClient,
  event: WarifuEvent,
  signal: AbortSignal,
  eventLapsed = false,
): Promise<Marker | undefined> {
  const claimEvent = client.claim?.bind(client);
  if (claimEvent === undefined || client.release === undefined) return undefined;
  const limit = { timeoutMs: bookkeepingTimeoutMs };
  const waiting = { ...limit, leaseMs, waitMs: 2 * leaseMs, signal };
  const marker = { ...event, id: markerId(event) };
  const tried = await tryEventTimes(marker, (dated) => claimEvent(dated, waiting)).catch(ignoreInvalid);
  if (tried === undefined) return undefined;
  let claim: Claim | undefined = tried[1];
  // Under HOLD, a crash leaves the marker in doubt. Its event can still be granted, by recovery or because its record
  // predates that policy. If the event's own lease has not expired, an operator has dealt with that crash.
  const inDoubt = claim.decision === "IN_DOUBT";
  if (inDoubt) {
    const recovery = { delayMs: 0, lookup: () => ({ found: false }) };
    claim = await claimEvent(tried[0], { ...limit, leaseMs, recovery, signal }).catch(ignoreInvalid);
  }
  const grant = claim && "grant" in claim ? claim.grant : undefined;
  if (grant === undefined) return inDoubt ? { crashed: eventLapsed, release: () => Promise.resolve() } : undefined;
  return {
    crashed: !grant.unprotected && grant.takeover === "LEASE_LAPSED" && (eventLapsed || !inDoubt),
    // A failed release looks like a crash later. At worst, the message is parked or dead-lettered one crash too early.
    release: async () => client.release?.(grant, limit).catch(() => undefined),
  };
}

/** The same as in the Go SDK. */
export function markerId(event: Pick<WarifuEvent, "id">): string {
  return `warifu/crash/${sha256Hex(utf8(event.id))}`;
}

function ignoreInvalid(error: unknown): undefined {
  if (error instanceof WarifuError && error.kind === "INVALID") return undefined;
  throw error;
}
