/**
 * A lost response can duplicate a parked copy, and only the first duplicate to arrive sees the expired marker of a crash.
 * Each other one would kill a further worker. The worker therefore records its verdict as a dummy event, which the others
 * read.
 */

import type { Doer } from "../api/call.js";
import type { Grant, WarifuEvent } from "../api/event.js";
import { retryable } from "../do/handler-error.js";
import { bookkeepingTimeoutMs, markerId } from "./crash-marker.js";
import type { Supervisor } from "./supervisor.js";

/** Reports whether an earlier isolated run has crashed, given what the marker has shown. */
export async function judgeIsolatedRun(
  client: Doer,
  event: WarifuEvent,
  { copy }: Supervisor,
  crashed: boolean,
): Promise<boolean> {
  if (copy === "suspect") return (await shareVerdict(client, event, "dead", crashed)) > 0 || crashed;
  if (crashed && copy !== "deadLetter") await shareVerdict(client, event, "parked", true);
  return crashed;
}

/** Reports whether a duplicate of this parked copy now waits as a suspect. */
export async function inheritsVerdict(client: Doer, event: WarifuEvent, { verdictAgeMaxMs = 0 }: Supervisor): Promise<boolean> {
  return verdictAgeMaxMs > 0 && Date.now() - (await shareVerdict(client, event, "parked", false)) < verdictAgeMaxMs;
}

/** Returns when an earlier call recorded the verdict, or 0. After an error, a duplicate may crash one more worker. */
async function shareVerdict(client: Doer, event: WarifuEvent, name: "parked" | "dead", isReached: boolean): Promise<number> {
  const record = ({ unprotected }: Grant): void => {
    if (!isReached || unprotected) throw retryable("there is no verdict to record");
  };
  const verdict = { ...event, id: `${markerId(event)}/${name}` };
  const result = await client.do(verdict, record, { timeoutMs: bookkeepingTimeoutMs }).catch(() => undefined);
  return result?.decision === "DUPLICATE" ? (result.stored.completedAt?.getTime() ?? 0) : 0;
}
