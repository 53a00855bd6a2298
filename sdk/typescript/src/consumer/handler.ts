/** Deduplicates messages with the service or with the transactional inbox. */

import { brand } from "../dual-package.js";
import type { ClaimOptions, Handler } from "../call.js";
import type { Client } from "../client.js";
import { WarifuError } from "../error.js";
import type { Grant, Result, WarifuEvent } from "../event.js";
import type { ClientOf, ConnectionPool } from "../pg/client.js";
import type { Inbox } from "../pg/inbox.js";
import { messageOf } from "../text.js";
import { RejectError, retryable, type RetryableError, verdictOf } from "../verdict.js";
import type { Message } from "./broker.js";

/** Deduplicates and processes events. `withService` and `withInbox` create one. */
export interface MessageHandler {
  /**
   * Returns how long events are retained, in total and after a resolution, or undefined if that is unknown. The loop
   * does not connect to the broker while this throws.
   */
  retention(consumer: string, signal: AbortSignal): Promise<{ retentionMs: number; windowMs: number } | undefined>;
  /** Makes one attempt. */
  handle(call: HandlerCall): Promise<Attempt>;
}

/** The arguments of one attempt. */
export interface HandlerCall {
  readonly event: WarifuEvent;
  readonly message: Message;
  /** Aborts when the drain times out. */
  readonly signal: AbortSignal;
  /** Lets the loop resume fetching before a long handler has returned. */
  readonly granted: () => void;
  /**
   * Marks a parked copy whose ID may differ from the original's. A parked event has a record,
   * so a first grant shows that it does, and the effect must not run.
   */
  readonly needsRecord?: boolean;
}

/** The outcome of one attempt. FAILED is the user's error; UNDECIDED is any other. */
export type Attempt =
  | { readonly outcome: Result["decision"] }
  | { readonly outcome: "FAILED" | "UNDECIDED"; readonly error: unknown };

export class IdentityLostError extends Error {
  override readonly name = "IdentityLostError";
  override readonly message =
    "the parked copy does not have its original event ID, so the handler did not run; publish the message again only if its effect did not happen";
}

class PermanentError extends Error {
  override readonly name = "PermanentError";
}
brand(PermanentError, "PermanentError");

/**
 * Marks a handler error that no retry can fix, such as an unparsable body. The handler must
 * have had no effect. The loop dead-letters the message at once.
 */
export function permanent(cause: unknown): RetryableError {
  return retryable(new PermanentError(messageOf(cause), { cause }));
}

export function isPermanent(error: unknown): boolean {
  return error instanceof Error && error.cause instanceof PermanentError;
}

/**
 * Deduplicates with `client.do`; `handler` follows its rules. Throw `retryable(error)` if the
 * handler had no effect. Otherwise the next attempt waits for the lease to expire, or under
 * HOLD for an operator.
 */
export function withService(
  client: Pick<Client, "do" | "policy">,
  handler: (message: Message, grant: Grant, signal: AbortSignal) => ReturnType<Handler>,
  options: Pick<ClaimOptions, "leaseMs"> = {},
): MessageHandler {
  return {
    retention: (consumer, signal) =>
      client.policy(consumer, { signal }).catch((error: unknown) => {
        if (error instanceof WarifuError && error.onUnavailable === "FAIL_OPEN") return undefined;
        throw error;
      }),
    handle: async ({ event, message, signal, granted, needsRecord = false }) => {
      const state: { failed?: boolean; leaseLost?: WarifuError } = {};
      const run: Handler = async (grant, lease) => {
        granted();
        try {
          // Not retryable: after a release, a redelivery would pass as the second attempt.
          if (needsRecord && !grant.unprotected && grant.attempt === 1) throw new IdentityLostError();
          return await handler(message, grant, lease);
        } catch (error) {
          state.failed = !(verdictOf(error) instanceof RejectError);
          if (lease.reason instanceof WarifuError && lease.reason.kind === "LEASE_LOST") state.leaseLost = lease.reason;
          throw error;
        }
      };
      try {
        return { outcome: (await client.do(event, run, { ...options, signal })).decision };
      } catch (error) {
        // After a lost lease, an outage interrupted the handler; the message is not at fault.
        if (state.leaseLost !== undefined) return { outcome: "UNDECIDED", error: state.leaseLost };
        return { outcome: state.failed === true ? "FAILED" : "UNDECIDED", error };
      }
    },
  };
}

/** Deduplicates with `inbox.run`: the handler's writes and the record of the event commit in one transaction. */
export function withInbox<P extends ConnectionPool>(
  inbox: Inbox,
  pool: P,
  handler: (message: Message, tx: ClientOf<P>, signal: AbortSignal) => ReturnType<Handler>,
): MessageHandler {
  return {
    retention: async () => {
      (await pool.connect()).release();
      const { retentionMs } = inbox;
      return retentionMs === undefined ? undefined : { retentionMs, windowMs: retentionMs };
    },
    handle: async ({ event, message, signal, granted }) => {
      const state = { ran: false };
      const run = (tx: ClientOf<P>, active: AbortSignal): ReturnType<Handler> => {
        state.ran = true;
        granted();
        return handler(message, tx, active);
      };
      try {
        return { outcome: (await inbox.run(pool, event, run, { signal })).decision };
      } catch (error) {
        // A failed commit counts too: a deferred constraint would otherwise retry forever.
        return { outcome: state.ran ? "FAILED" : "UNDECIDED", error };
      }
    },
  };
}
