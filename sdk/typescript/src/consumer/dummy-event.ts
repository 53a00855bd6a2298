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
    let result = await client.do(event, complete, { signal });
    if (result.decision === "IN_DOUBT") {
      // Under HOLD, a worker died during an earlier call.
      result = await client.do(event, complete, { signal, recovery: { delayMs: 0, lookup: () => ({ found: false }) } });
    }
    if (result.decision === "DUPLICATE") return result.stored;
    if (result.decision !== "GRANTED") throw new Error(`the dummy event is ${result.decision}`);
  } catch (error) {
    if (!state.isAbsent) throw error;
  }
  return undefined;
}
