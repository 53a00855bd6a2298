/** Repeats a completion or a release in the background, until the server has it. */

import { WarifuError } from "../api/error.js";
import type { Grant } from "../api/event.js";
import { leaseClock, sleep } from "../runtime/clock.js";

/** As long as the client resends a completion of its own. */
const resendMaxMs = 24 * 3_600_000;
const resendDelayMs = 1000;
const finalKinds: readonly string[] = ["STALE", "RESULT_CONFLICT", "INVALID", "CLOSED"];

export async function resend(grant: Grant, send: () => Promise<void>): Promise<void> {
  for (const untilMs = leaseClock() + resendMaxMs; ; ) {
    try {
      await send();
      return;
    } catch (error) {
      const mayPass = !grant.unprotected && error instanceof WarifuError && !finalKinds.includes(error.kind);
      if (!mayPass || leaseClock() > untilMs) throw error;
    }
    await sleep(resendDelayMs * (1 + Math.random()), undefined, true);
  }
}
