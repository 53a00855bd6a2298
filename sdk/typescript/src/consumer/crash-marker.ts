/**
 * A message that is suspected of repeatedly crashing the worker gets an isolated run: its handler runs while no other
 * handler does. A crash marker is an extra claim that is renewed during that run, so an expired marker indicates a crash.
 * The event's own lease cannot serve that purpose, because it also expires after a handler error.
 */

import { WarifuError } from "../api/error.js";
import type { Client } from "../client.js";
import type { Claim, Grant, WarifuEvent } from "../api/event.js";
import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";
import { tryEventTimes } from "./dummy-event.js";
import { resend } from "./resend.js";
import type { Supervisor } from "./supervisor.js";
import { startHeartbeat } from "./wait.js";

/** The time limit for claiming or releasing a marker, and for the consumer's other bookkeeping calls. */
export const bookkeepingTimeoutMs = 5000;
/** The marker's lease is short, so that it expires no later than the event's lease. */
const leaseMs = 1000;

export type MarkerClient = Partial<Pick<Client, "claim" | "extend" | "release">>;

export interface Marker {
  /** True if the previous isolated run never released its marker. */
  readonly crashed: boolean;
  /** Never rejects. */
  release(): Promise<void>;
}

/** An earlier run has lost the event's lease, but is still alive. */
export class MarkerHeldError extends Error {
  override readonly name = "MarkerHeldError";
}

/**
 * Claims the marker for an isolated run. Returns undefined if no claim can succeed, and the run then goes ahead without a
 * marker. It rejects if the claim fails for a reason that can pass, such as a full store. The handler must not run then,
 * or it could kill one worker after another unnoticed.
 */
export async function claimMarker(
  client: MarkerClient,
  marker: WarifuEvent,
  signal: AbortSignal,
  eventLapsed = false,
): Promise<Marker | undefined> {
  const claimEvent = client.claim?.bind(client);
  if (claimEvent === undefined || client.release === undefined) return undefined;
  const limit = { timeoutMs: bookkeepingTimeoutMs };
  const waiting = { ...limit, leaseMs, waitMs: 2 * leaseMs, signal };
  const tried = await tryEventTimes(marker, (dated) => claimEvent(dated, waiting)).catch(ignoreInvalid);
  if (tried === undefined) return undefined;
  let claim: Claim | undefined = tried[1];
  if (claim.decision === "IN_PROGRESS") throw new MarkerHeldError();
  // Under HOLD, an earlier server leaves the marker in doubt. Its event can still be granted, by recovery or because its record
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
    release: holdMarker(client, tried[0], grant),
  };
}

/** Renews the marker until the returned function releases it. */
function holdMarker(client: MarkerClient, marker: WarifuEvent, first: Grant): Marker["release"] {
  const holding = new AbortController();
  const options = { timeoutMs: bookkeepingTimeoutMs, leaseMs, signal: holding.signal };
  let grant = first;
  const renew = async (): Promise<void> => {
    try {
      if (!grant.unprotected) await client.extend?.(grant, options);
    } catch (error) {
      if (!(error instanceof WarifuError) || error.kind !== "STALE") return;
      // An outage or a clock step has ended the lease, which would look like a crash.
      const claim = await client.claim?.(marker, options);
      if (claim?.decision === "GRANTED") grant = claim.grant;
      else if (claim?.decision === "UNPROTECTED" && claim.grant) await releaseMarker(client, claim.grant);
    }
  };
  const stop = startHeartbeat(leaseMs / 3, () => renew().catch(() => undefined));
  return async () => {
    holding.abort();
    await stop();
    await releaseMarker(client, grant);
  };
}

/** Waits for the first try only. A lost release looks like a crash later. */
async function releaseMarker(client: MarkerClient, grant: Grant): Promise<void> {
  const send = async (): Promise<void> => client.release?.(grant, { timeoutMs: bookkeepingTimeoutMs });
  await send().catch(() => {
    if (!grant.unprotected) void resend(grant, send).catch(() => undefined);
  });
}

/**
 * Returns the event that marks an isolated run. A replay has its own: a worker that saw a replay's crash would take it for
 * the last try of a message that someone has published again.
 */
export function markerOf(event: WarifuEvent, { role }: Pick<Supervisor, "role">): WarifuEvent {
  return { ...event, id: markerId(event) + (role === "deadLetter" ? "/replay" : "") };
}

/** The same as in the Go SDK. */
export function markerId(event: Pick<WarifuEvent, "id">): string {
  return `warifu/crash/${sha256Hex(utf8(event.id))}`;
}

function ignoreInvalid(error: unknown): undefined {
  if (error instanceof WarifuError && error.kind === "INVALID") return undefined;
  throw error;
}
