/** Asks the server whether a message has run under its qualified ID. position-reuse.ts explains those IDs. */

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
  { consumer, id }: WarifuEvent,
  call: { readonly signal: AbortSignal; readonly granted: () => void },
): Promise<boolean> {
  const [supervisor, { signal }] = [supervisorOf(call), call];
  const policy = await client.policy(consumer, { signal }).catch((error: unknown) => {
    if (error instanceof WarifuError) return { onUnavailable: error.onUnavailable, acceptNoCommonScheme: false };
    throw error;
  });
  // Under this policy, a second claim with fewer digests would match any record.
  supervisor.reuseCertain = policy.acceptNoCommonScheme;
  try {
    await client.extend?.({ ...stranger, consumer, eventId: id }, { signal });
  } catch (error) {
    const stale = error instanceof WarifuError && error.kind === "STALE";
    if (!stale && policy.onUnavailable !== "FAIL_OPEN") throw error;
    if (stale && error.state !== "ABSENT") return (supervisor.reuseCertain = true);
  }
  return false;
}
