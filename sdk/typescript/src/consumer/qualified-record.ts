/** Asks the server whether an event has a record, as under its qualified ID. position-reuse.ts explains those IDs. */

import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import type { Client } from "../client.js";
import { supervisorOf } from "./supervisor.js";

/**
 * This attempt owns no event, so an extension in its name only returns the event's state. Unlike a lookup, that needs no
 * other scope than a claim.
 */
export const stranger = {
  unprotected: false,
  attemptId: "00000000-0000-4000-8000-000000000001",
  fence: 1n,
  attempt: 1,
  takeover: "NONE",
  leaseUntilMs: 0,
  recorded: false,
} as const;

/** A claim cannot show this once the record of the earlier message at that position has expired. */
export async function isQualified(
  client: Pick<Client, "policy"> & Partial<Pick<Client, "extend">>,
  event: WarifuEvent,
  call: { readonly signal: AbortSignal; readonly granted: () => void },
): Promise<boolean> {
  const [supervisor, { signal }] = [supervisorOf(call), call];
  const policy = await client.policy(event.consumer, { signal }).catch((error: unknown) => {
    if (error instanceof WarifuError) return { onUnavailable: error.onUnavailable, acceptNoCommonScheme: false };
    throw error;
  });
  // Under this policy, a second claim with fewer digests would match any record.
  supervisor.reuseCertain = policy.acceptNoCommonScheme;
  const found = await hasRecord(client, event, signal).catch((error: unknown) => {
    if (policy.onUnavailable !== "FAIL_OPEN") throw error;
  });
  if (found === true) supervisor.reuseCertain = true;
  return found === true;
}

/** Writes nothing. Returns undefined if the client cannot ask. */
export async function hasRecord(
  client: Partial<Pick<Client, "extend">>,
  { consumer, id }: WarifuEvent,
  signal: AbortSignal,
): Promise<boolean | undefined> {
  try {
    await client.extend?.({ ...stranger, consumer, eventId: id }, { signal });
    return undefined;
  } catch (error) {
    if (!(error instanceof WarifuError) || error.kind !== "STALE") throw error;
    return error.state !== "ABSENT";
  }
}
