/** Reports the outcome of a handler that ended after the loop had abandoned it. */

import type { Completion, Grant } from "../api/event.js";
import type { Client } from "../client.js";
import { findMark } from "../do/handler-error.js";
import { stepsOf } from "../steps/attach.js";
import { bookkeepingTimeoutMs } from "./bookkeeping.js";
import { resend } from "./resend.js";

/** Completes the event, or releases it if the handler had no effect. It rejects if an effect stays unrecorded. */
export async function reportLateOutcome(
  client: Partial<Pick<Client, "complete" | "release">>,
  grant: Grant,
  working: Promise<Completion>,
): Promise<void> {
  const limit = { timeoutMs: bookkeepingTimeoutMs };
  let completion: Completion;
  try {
    completion = await working;
  } catch (error) {
    const steps = stepsOf(grant);
    const noEffect = findMark(error) !== undefined && steps?.unknown !== true;
    const release = async (): Promise<void> => {
      // A release sends the unconfirmed steps first. After a shutdown's deadline, that is left to the client's own resends.
      const signal = steps?.reports?.unconfirmed.length ? steps.deadline : undefined;
      await client.release?.(grant, signal ? { ...limit, signal } : limit);
    };
    // If the release fails, the lease expires as after any other error.
    if (noEffect) await resend(grant, release).catch(() => undefined);
    return;
  }
  const { complete } = client;
  if (complete === undefined) throw new Error("the client has no complete method");
  await resend(grant, () => complete.call(client, grant, completion, limit));
}
