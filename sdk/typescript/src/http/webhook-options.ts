/** A webhook receiver's options. */

import type { Grant } from "../api/event.js";
import type { KeySource, RequestView } from "./key.js";
import type { IdempotencyOptions } from "./options.js";
import type { SenderProfile } from "./webhook-presets.js";
import type { DeliveryReply } from "./webhook-reply.js";

/** One webhook, or another message that is posted until it is accepted. */
export interface Delivery {
  /** The ID that the sender gave the delivery, or "" if it is optional and missing. */
  readonly id: string;
  /** The sender's name, as returned by the `sender` option. */
  readonly sender: string;
  readonly request: RequestView;
  readonly body: Uint8Array;
  /** The grant, which holds the fencing token. Pass it to `step`. */
  readonly grant: Grant;
}

/**
 * Options for `createReceiver`. Options without a default are required. A preset, such as `...stripeWebhook(secret)`,
 * supplies `sender`, `id` and `fingerprint`.
 *
 * `fingerprint` defines what must be identical in every redelivery. By default, the body may change until a delivery is
 * accepted. If the accepted body equals the first try's, a different body with the same ID is rejected from then on.
 * Use `idOnly()` to ignore the body.
 *
 * With a preset, `requestBytesMax` defaults to 25 MiB. Rejections are logged with their IDs, by default to the console.
 */
export interface ReceiverOptions
  extends Pick<
    IdempotencyOptions<RequestView>,
    | "backend" | "consumer" | "fingerprint" | "requestBytesMax" | "problemBase" | "logger" | "leaseMs" | "route" | "omitKey"
    | "stepRecovery"
  > {
  /**
   * Authenticates the request, for example by its signature, and returns the sender's name. Each sender's IDs are
   * deduplicated separately. If it throws or returns an empty name, the response is 403 and the error is logged.
   */
  readonly sender: (request: RequestView, body: Uint8Array) => string | Promise<string>;
  /** Replaces that 403, also with a preset. Its status must be 400-599. Xero, for example, tests for `{ status: 401 }`. */
  readonly badSignature?: DeliveryReply;
  /** Extracts the delivery's ID, which must be the same on every redelivery. */
  readonly id: KeySource<RequestView>;
  /**
   * Passes an authentic request without an ID to the handler, without deduplication. Its grant is unprotected, and a
   * `transactional` backend starts no transaction for it. A form or an empty body has no ID at a JSON pointer. A
   * malformed ID is still rejected. Presets do not allow this option. Default: false.
   */
  readonly optional?: boolean;
  /** Set by a preset. */
  readonly profile?: SenderProfile;
  /**
   * Processes a delivery, under the same rules as a handler of `client.do`. If it returns or throws `reject(…)`, this
   * delivery and its duplicates are accepted. If it throws `retryable(…)`, a redelivery runs it again. After any other
   * error, the consumer's policy for an expired lease applies. `signal` aborts when the lease is lost.
   *
   * A returned Error counts as thrown. A returned result is logged as a mistake, and is not stored.
   */
  readonly handle: (delivery: Delivery, signal: AbortSignal) => void | Promise<void>;
}

/** Options for `createReceiver`, if the sender needs a particular reply. */
export interface ResponderOptions extends Omit<ReceiverOptions, "handle"> {
  /**
   * Replaces `handle`, and also chooses the reply. Its errors mean the same. A delivery that was accepted without a
   * reply, for example by `reject(…)`, gets the default one.
   */
  readonly respond: (delivery: Delivery, signal: AbortSignal) => DeliveryReply | Promise<DeliveryReply>;
}

/** Either kind of options. `createReceiver` checks that exactly one handler is set. */
export type AnyReceiverOptions = Omit<ReceiverOptions, "handle"> & Partial<ReceiverOptions & ResponderOptions>;
