/** The message handler for bulk calls to another service. Each message has its own call of `do`, as in `client.doBatch`. */

import { BatchError, type GrantedItem, type ItemReporter } from "../api/batch.js";
import type { ClaimOptions } from "../api/call.js";
import { Barrier } from "../batch-call/barrier.js";
import { isNotRun, type SeatHandler } from "../batch-call/seats.js";
import { retryable } from "../do/handler-error.js";
import { inRenewalGroup } from "../do/renewal-group.js";
import { ConfigError, type Message } from "./broker.js";
import { type Effect, type MessageHandler, type MessageRecovery, serviceOf, type withService } from "./handler.js";
import type { BatchRunner } from "./handler-call.js";
import { attemptIn, notRun, supervisorOf } from "./supervisor.js";

/** An item of `withServiceBatch`. Its `index` is its position among the items. */
export interface GrantedMessageItem extends GrantedItem {
  readonly message: Message;
}

interface Seated {
  readonly fields: Omit<GrantedMessageItem, keyof ItemReporter | "index">;
  readonly ended: () => void;
}

/**
 * Like `withService`, for a bulk call to another service. The loop gathers up to `batchSize` messages, and the handler gets
 * those whose events are granted. It follows the rules of `client.doBatch`. An item can also fail with `permanent` or
 * `unavailable`.
 *
 * A batch has at most one message of each order key, because a bulk call can fail one message and apply the next.
 *
 * @throws ConfigError if `options` sets an attempt ID or a wait, which a batch cannot have.
 */
export function withServiceBatch(
  client: Parameters<typeof withService>[0],
  handler: (items: readonly GrantedMessageItem[], signal: AbortSignal) => void | Promise<void>,
  options: Pick<ClaimOptions, "leaseMs"> & { readonly recovery?: MessageRecovery | undefined } = {},
): MessageHandler {
  if ("attemptId" in options || "waitMs" in options) throw new ConfigError("withServiceBatch takes neither attemptId nor waitMs");
  const { attempt, ...shared } = serviceOf(client);
  const handle: (...args: Parameters<typeof handler>) => unknown = handler; // a returned Error counts as thrown
  const runOnce: SeatHandler<Seated> = async (seats, signal) => {
    try {
      return await handle(seats.map(({ fields, complete, fail }, index) => ({ ...fields, index, complete, fail })), signal);
    } finally {
      for (const { ended } of seats) ended();
    }
  };
  const runner: BatchRunner = {
    run: (calls) => {
      const barrier = new Barrier<Seated>();
      const together = { ...options, ...inRenewalGroup(undefined) };
      const attempts = calls.map((call) => barrier.join(async (take) => {
        const seat = { withdrawn: false };
        const effect: Effect = ({ event, message }, grant, signal, started, ended) => {
          // After an operator's retry, the delivery does not know that its event may have failed a whole call.
          seat.withdrawn = "attempt" in grant && grant.attempt > (supervisorOf(call).sharedAttemptsMax ?? Infinity);
          if (seat.withdrawn) throw retryable(new BatchError("NOT_RUN"));
          const fields = { event, message, grant: { ...grant }, signal }; // the copy has no steps
          return take({ value: { fields, ended }, signal, started }).catch((error: unknown) => {
            seat.withdrawn = isNotRun(error);
            throw error;
          });
        };
        const result = await attempt(call, effect, together);
        if (!seat.withdrawn || result.outcome !== "FAILED") return result;
        supervisorOf(call).retryAlone = true;
        return notRun;
      }));
      void barrier.run(runOnce); // the attempts end without a handler that they abandon
      return attempts;
    },
  };
  return { ...shared, batching: "service", handle: (call) => attemptIn(runner, call) };
}
