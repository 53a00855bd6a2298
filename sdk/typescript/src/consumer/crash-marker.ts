/**
 * A worker renews the crash marker, a bookkeeping event, during an isolated run, and then releases it. If the worker crashes
 * in between, the marker's lease expires, which tells the next worker.
 */

import type { Doer } from "../api/call.js";
import { WarifuError } from "../api/error.js";
import type { Client } from "../client.js";
import type { Grant, WarifuEvent } from "../api/event.js";
import { bookkeepingTimeoutMs, tryEventTimes } from "./bookkeeping.js";
import { resend } from "./resend.js";
import { startHeartbeat } from "./wait.js";

/** The marker's lease is short, so that it expires no later than the event's lease. */
const leaseMs = 1000;

export type MarkerClient = Partial<Pick<Client, "claim" | "extend" | "release">>;

export interface Marker {
  /** True if the previous isolated run never released its marker. */
  readonly crashed: boolean;
  /** Never rejects. */
  release(): Promise<void>;
}

/** A grant that crash detection decides about, and what it has done under that grant. */
export interface Admission {
  readonly client: Doer & MarkerClient;
  readonly event: WarifuEvent;
  readonly grant: Grant;
  readonly lease: AbortSignal;
  /** It must be released after the run. */
  marker?: Marker | undefined;
  /** Set if the run must wait, because a crash would go unnoticed. */
  postponed?: boolean;
  /** Why the crash marker or the record of a last try could not be stored. */
  error?: unknown;
}

/** An earlier run has lost the event's lease, but is still alive. */
export class MarkerHeldError extends Error {
  override readonly name = "MarkerHeldError";
}

/**
 * Claims the marker for an isolated run. Returns undefined if no claim can succeed, and the run then goes ahead without a
 * marker. It rejects if the claim fails for a reason that can pass, such as a full store.
 */
export async function claimMarker(client: MarkerClient, marker: WarifuEvent, signal: AbortSignal): Promise<Marker | undefined> {
  const claimEvent = client.claim?.bind(client);
  if (claimEvent === undefined || client.release === undefined) return undefined;
  const waiting = { timeoutMs: bookkeepingTimeoutMs, leaseMs, waitMs: 2 * leaseMs, signal };
  const tried = await tryEventTimes(marker, (dated) => claimEvent(dated, waiting)).catch(ignoreInvalid);
  if (tried === undefined) return undefined;
  const [dated, claim] = tried;
  if (claim.decision === "IN_PROGRESS") throw new MarkerHeldError();
  const grant = "grant" in claim ? claim.grant : undefined;
  if (grant === undefined) return undefined;
  return { crashed: !grant.unprotected && grant.takeover === "LEASE_LAPSED", release: holdMarker(client, dated, grant) };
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

function ignoreInvalid(error: unknown): undefined {
  if (error instanceof WarifuError && error.kind === "INVALID") return undefined;
  throw error;
}
