/**
 * Runs a delivery once for each hook that sends it.
 *
 * The first hook claims the event ID that all hooks share, and adds a digest of its hook ID. Any other hook gets a
 * mismatch, and claims a separate event ID. Stored records, such as those of 0.2.0, use these IDs, so one ID for each
 * hook would run their deliveries again.
 */

import type { Doer } from "../api/call.js";
import type { WarifuEvent } from "../api/event.js";
import { retryable } from "../do/handler-error.js";
import { utf8 } from "../encoding/text.js";
import { eventId, requestDigest, schemeIdOnly } from "./fingerprint.js";
import type { ClaimSettings } from "./claim-settings.js";

const schemeHook = "http-hook-sha256/v1";
const lookupTimeoutMs = 1000;

/** Returns the backend for one request. It keeps `ids.eventId` equal to the ID that it claims. */
export function hookBackend(s: ClaimSettings, hook: string, ids: { eventId: string }): Doer {
  if (hook === "") return s.guarded;
  return {
    async do(event, handler, options) {
      const separate = { ...event, id: await eventId(event.id, "", "", hook) };
      if (s.backend.observing || !(await hasRecord(s, separate))) {
        // The hook's digest comes first, because the guard recognizes a retry by that one.
        const digest = await requestDigest(schemeHook, "", "", utf8(hook));
        const sameHook = { ...event, digests: [digest] };
        const shared = { ...event, digests: [digest, ...(event.digests ?? [])], alternatives: [sameHook, separate] };
        const result = await s.guarded.do(shared, handler, options);
        if (result.decision !== "MISMATCH") return result;
        const comparesContent = event.digests?.[0]?.scheme !== schemeIdOnly; // then that may differ instead of the hook
        if (comparesContent && (await matches(s, sameHook))) return result;
      }
      ids.eventId = separate.id;
      return s.guarded.do(separate, handler, options);
    },
  };
}

/** Whether the event's digests match its record. A grant is released unused. */
async function matches(s: ClaimSettings, event: WarifuEvent): Promise<boolean> {
  const claim = { granted: false };
  try {
    const result = await s.guarded.do(event, () => {
      claim.granted = true;
      throw retryable(new Error("warifu: the delivery's content has changed"));
    });
    return result.decision !== "MISMATCH";
  } catch (error) {
    if (claim.granted) return true;
    throw error;
  }
}

/** Finds a hook's separate record even if the shared one has expired or was forgotten. */
async function hasRecord(s: ClaimSettings, event: WarifuEvent): Promise<boolean> {
  try {
    const record = await s.backend.lookup?.(event.consumer, event.id, { signal: AbortSignal.timeout(lookupTimeoutMs) });
    return record !== undefined && record.state !== "ABSENT";
  } catch {
    return false; // the claim applies the consumer's failure policy
  }
}
