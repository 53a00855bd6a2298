/**
 * A lost response can duplicate a parked copy, and only the first duplicate to arrive sees the expired marker of a crash.
 * Each other one would kill a further worker. The worker therefore records its verdict as a dummy event, which the others
 * read.
 */

import type { Doer } from "../api/call.js";
import type { WarifuEvent } from "../api/event.js";
import { deadline } from "../runtime/clock.js";
import { bookkeepingTimeoutMs, markerId } from "./crash-marker.js";
import { doDummy } from "./dummy-event.js";
import type { Supervisor } from "./supervisor.js";

/** Reports whether an earlier isolated run has crashed, given what the marker has shown. */
export async function judgeIsolatedRun(
  client: Doer,
  event: WarifuEvent,
  supervisor: Supervisor,
  crashed: boolean,
): Promise<boolean> {
  if (supervisor.copy === "suspect") return (await shareVerdict(client, event, supervisor, "dead", crashed)) > 0 || crashed;
  if (crashed && supervisor.copy !== "deadLetter") await shareVerdict(client, event, supervisor, "parked", true);
  return crashed;
}

/** Reports whether a duplicate of this parked copy now waits as a suspect. */
export async function inheritsVerdict(client: Doer, event: WarifuEvent, supervisor: Supervisor): Promise<boolean> {
  const { verdictAgeMaxMs = 0 } = supervisor;
  return verdictAgeMaxMs > 0 && Date.now() - (await shareVerdict(client, event, supervisor, "parked", false)) < verdictAgeMaxMs;
}

/** Returns when an earlier call recorded the verdict, or 0. After an error, a duplicate may crash one more worker. */
async function shareVerdict(
  client: Doer,
  event: WarifuEvent,
  supervisor: Supervisor,
  name: "parked" | "dead",
  isReached: boolean,
): Promise<number> {
  const limit = deadline(bookkeepingTimeoutMs);
  try {
    const completion = isReached ? { body: String(Date.now()) } : undefined;
    const stored = await doDummy(client, { ...event, id: `${markerId(event)}/${name}` }, completion, limit.signal);
    // The store's clock may differ from the workers', which measure the period.
    return Number(new TextDecoder().decode(stored?.body)) || (stored?.completedAt?.getTime() ?? 0);
  } catch (error) {
    supervisor.warn?.("a crash verdict was not shared", { error });
    return 0;
  } finally {
    limit.clear();
  }
}
