/** Workers share what they know about a message through dummy events, which have no effect. */

import type { Doer, Handler } from "../api/call.js";
import type { Completion, Stored, WarifuEvent } from "../api/event.js";
import { retryable } from "../do/handler-error.js";

/** Returns the completion that an earlier call has stored. If there is none, it stores `completion`, if that is given. */
export async function doDummy(
  client: Doer,
  event: WarifuEvent,
  completion: Completion | undefined,
  signal: AbortSignal,
): Promise<Stored | undefined> {
  const state = { isAbsent: false };
  const complete: Handler = ({ unprotected }) => {
    if (unprotected) throw retryable("the store is unavailable"); // an operator would get a finding about it
    state.isAbsent = completion === undefined;
    if (state.isAbsent) throw retryable("the dummy event has no completion");
    return completion;
  };
  try {
    let [dummy, result] = [event, await client.do(event, complete, { signal })];
    if (result.decision === "TOO_OLD") {
      dummy = redated(event);
      result = await client.do(dummy, complete, { signal });
    }
    if (result.decision === "IN_DOUBT") {
      // Under HOLD, a worker died during an earlier call.
      result = await client.do(dummy, complete, { signal, recovery: { delayMs: 0, lookup: () => ({ found: false }) } });
    }
    if (result.decision === "DUPLICATE") return result.stored;
    if (result.decision !== "GRANTED") throw new Error(`the dummy event is ${result.decision}`);
  } catch (error) {
    if (!state.isAbsent) throw error;
  }
  return undefined;
}

/**
 * Gives a dummy event the current time. It normally has that of its real event, which the server has accepted. But a real
 * event that stays unfinished can outlast the retention.
 */
export function redated(event: WarifuEvent): WarifuEvent {
  return { ...event, time: new Date() };
}
