/**
 * A lost response can duplicate a parked copy, and only the first duplicate to arrive sees the expired marker of a crash.
 * Each other one would kill a further worker. The worker therefore records its verdict as a dummy event, which the others
 * read.
 */

import type { Doer } from "../api/call.js";
import type { Grant, WarifuEvent } from "../api/event.js";
import { deadline } from "../runtime/clock.js";
import { bookkeepingTimeoutMs, markerId } from "./crash-marker.js";
import { doDummy, isRefused } from "./dummy-event.js";
import type { Supervisor } from "./supervisor.js";

/** "held": the message waits in place. "tried": its last try, after the retry period, has begun. */
type Verdict = "alone" | "parked" | "held" | `tried${string}` | "dead";

/** Returns the grant to run the handler with, unless this or an earlier delivery is suspected and must run alone. */
export async function admit(
  client: Doer,
  event: WarifuEvent,
  supervisor: Supervisor,
  [offered, lease]: readonly [Grant, AbortSignal],
): Promise<Grant | undefined> {
  const grant = await supervisor.admitGrant(offered, lease);
  const { suspicion, role, mayHaveVerdict = false } = supervisor;
  if (grant === undefined) {
    // The release of the grant hides the expired lease from the next worker.
    const waitsForIsolation = suspicion === "crashedAgain" && !offered.unprotected && role !== "suspect" && role !== "held";
    if (waitsForIsolation) await shareVerdict(client, event, supervisor, "alone", true);
    return undefined;
  }
  if (suspicion !== "unsuspected" || !mayHaveVerdict) return grant;
  return (await shareVerdict(client, event, supervisor, "alone", false)) === 0 || supervisor.suspect?.() === true ? grant : undefined;
}

/**
 * Reports whether an earlier isolated run has crashed, given what the marker has shown. If this rejects, the handler must
 * not run: its crash would not count.
 */
export async function judgeIsolatedRun(
  client: Doer,
  event: WarifuEvent,
  supervisor: Supervisor,
  markerExpired: boolean,
): Promise<boolean> {
  const { role, periodMs = 0 } = supervisor;
  const share = async (name: Verdict, isReached: boolean): Promise<boolean> =>
    (await shareVerdict(client, event, supervisor, name, isReached)) > 0;
  if (role === "suspect" || role === "held") {
    // Before the last try, an expired marker is left from a duplicate or a lost release.
    const crashed = (periodMs === 0 || (await recordLastTry(client, event, supervisor))) && markerExpired;
    return (role === "suspect" && (await share("dead", crashed))) || crashed;
  }
  if (markerExpired && role === undefined) await share("parked", true);
  return markerExpired;
}

/** Reports whether a duplicate or an earlier delivery of this message waits as a suspect. */
export async function inheritsVerdict(client: Doer, event: WarifuEvent, supervisor: Supervisor): Promise<boolean> {
  const { mayHaveVerdict = false, periodMs = 0, role, suspicion } = supervisor;
  const mayWait = mayHaveVerdict && periodMs > 0 && role === undefined && suspicion !== "unsuspected";
  const parkedAt = mayWait ? await shareVerdict(client, event, supervisor, "parked", false) : 0;
  if (parkedAt === 0) return false;
  return Date.now() - parkedAt < periodMs || (await shareVerdict(client, event, supervisor, "held", false)) > 0;
}

/**
 * Reports whether a last try may have begun before this one. Each copy has its own: a worker that stops during an outage
 * leaves an expired marker, which must convict neither a duplicate nor the survivor.
 */
async function recordLastTry(client: Doer, event: WarifuEvent, { copyName = "" }: Supervisor): Promise<boolean> {
  try {
    return (await exchangeVerdict(client, event, `tried${copyName}`, true)) > 0;
  } catch (error) {
    if (isRefused(error)) return true;
    throw error;
  }
}

/** Like `exchangeVerdict`, where an error can at worst let a duplicate crash one more worker. */
function shareVerdict(client: Doer, event: WarifuEvent, log: Supervisor, name: Verdict, isReached: boolean): Promise<number> {
  return exchangeVerdict(client, event, name, isReached).catch((error: unknown) => {
    log.warn?.("a crash verdict was not shared", { error });
    return 0;
  });
}

/** Returns when an earlier call recorded the verdict, or 0. */
async function exchangeVerdict(client: Doer, event: WarifuEvent, name: Verdict, isReached: boolean): Promise<number> {
  const limit = deadline(bookkeepingTimeoutMs);
  try {
    const completion = isReached ? { body: String(Date.now()) } : undefined;
    const stored = await doDummy(client, { ...event, id: `${markerId(event)}/${name}` }, completion, limit.signal);
    // The store's clock may differ from the workers', which measure the period.
    return Number(new TextDecoder().decode(stored?.body)) || (stored?.completedAt?.getTime() ?? 0);
  } finally {
    limit.clear();
  }
}
