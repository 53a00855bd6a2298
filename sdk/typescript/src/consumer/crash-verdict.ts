/**
 * A lost response can duplicate a parked copy, and only the first duplicate to arrive sees the expired marker of a crash.
 * Each other one would kill a further worker. The worker therefore records its verdict as a dummy event, which the others
 * read.
 */

import type { Doer } from "../api/call.js";
import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import { deadline } from "../runtime/clock.js";
import { bookkeepingTimeoutMs, markerId } from "./crash-marker.js";
import { doDummy } from "./dummy-event.js";
import type { Supervisor } from "./supervisor.js";

/** "held": the message waits in place. "tried": its last try, after the retry period, has begun. */
type Verdict = "parked" | "held" | "tried" | "dead";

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
    const crashed = (periodMs === 0 || (await recordLastTry(client, event))) && markerExpired;
    return (role === "suspect" && (await share("dead", crashed))) || crashed;
  }
  if (markerExpired && role === undefined) {
    await share("parked", true);
    // This duplicate may have taken the evidence from the parked copy.
    if (periodMs > 0 && (await share("tried", false))) await share("dead", true);
  }
  return markerExpired;
}

/** Reports whether a duplicate or an earlier delivery of this message waits as a suspect. */
export async function inheritsVerdict(client: Doer, event: WarifuEvent, supervisor: Supervisor): Promise<boolean> {
  const { mayHaveVerdict = false, periodMs = 0 } = supervisor;
  const parkedAt = mayHaveVerdict ? await shareVerdict(client, event, supervisor, "parked", false) : 0;
  if (parkedAt === 0) return false;
  return Date.now() - parkedAt < periodMs || (await shareVerdict(client, event, supervisor, "held", false)) > 0;
}

/** Reports whether a last try may have begun before this one. */
async function recordLastTry(client: Doer, event: WarifuEvent): Promise<boolean> {
  try {
    return (await exchangeVerdict(client, event, "tried", true)) > 0;
  } catch (error) {
    if (error instanceof WarifuError && error.kind === "INVALID") return true;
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
