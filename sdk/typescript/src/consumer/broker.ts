/** What a broker adapter implements. It contains no retry or deduplication policy. */

import { brand } from "../dual-package.js";

/** One delivery from a broker. */
export interface Message {
  /** The topic, subject, routing key or queue that the message first arrived on. */
  readonly topic: string;
  /** The ID that the producer set: AMQP's message-id or Nats-Msg-Id. Kafka and SQS have none. */
  readonly id: string;
  /** The Kafka record key or the SQS message group. */
  readonly key: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
  /** The broker client's message. Each adapter documents its type. */
  readonly raw: unknown;
}

/** The headers on a parked or dead-lettered copy. The Go SDK uses the same names. */
export const copyHeaders = {
  reason: "warifu-reason",
  error: "warifu-error",
  topic: "warifu-topic",
  retryAt: "warifu-retry-at",
  identity: "warifu-identity",
} as const;

/** An error that only a configuration change can fix. `run` rejects with these and retries all others. */
export class ConfigError extends Error {
  override readonly name = "ConfigError";
}
brand(ConfigError, "ConfigError");

/** A broker adapter. */
export interface Broker {
  /** Reads the broker's settings without consuming. Throws `ConfigError` if the source or a destination is missing. */
  inspect(): Promise<BrokerSettings>;
  /** Starts consuming. `stop` aborts when the loop stops fetching; deliveries must keep working until `close`. */
  connect(subscription: Subscription, stop: AbortSignal): Promise<Session>;
}

/** What an adapter has read from its broker. */
export interface BrokerSettings {
  /** How long the broker can redeliver a message, and the settings that this comes from. */
  readonly window?: { readonly ms: number; readonly basis: string };
  readonly warnings: readonly Warning[];
}

/** A setting that can lose or repeat events, although the consumer can run. */
export interface Warning {
  readonly code: "RETENTION_TOO_SHORT" | "PARKING_TOO_LONG" | "UNBOUNDED_WINDOW" | "DELIVERY_LIMIT";
  /** The problem and its fix. */
  readonly message: string;
}

/** What a session consumes. */
export interface Subscription {
  /**
   * Selects the parking destination instead of the source. Parked copies must arrive only here, and producers'
   * messages never, because the loop trusts the header `warifu-identity` here.
   */
  readonly parked: boolean;
  /** The most messages that the loop holds at once. */
  readonly maxInFlight: number;
}

/** One connection to a broker. After `fetch` throws, the loop closes the session and connects again. */
export interface Session {
  /** Waits for messages and delivers at most `limit` of them, in order. It may return without any. */
  fetch(limit: number, deliver: (delivery: Delivery) => void): Promise<void>;
  /** Ends the session. */
  close(): Promise<void>;
}

/** Where a copy of a message goes. */
export type Destination = "deadLetter" | "parking";

/** A fetched message, with methods to acknowledge, release and forward it. */
export interface Delivery {
  readonly message: Message;
  /** Deliveries with the same non-empty key run one at a time, in fetch order. */
  readonly orderKey?: string;
  /** Aborts when the broker takes the message back, for example in a rebalance. */
  readonly revoked?: AbortSignal;
  readonly keepAlive?: {
    /** How long the broker waits before it redelivers. */
    readonly timeoutMs: number;
    /** Restarts that wait. */
    readonly extend: () => Promise<void> | void;
  };
  /** Removes the message. */
  ack(): Promise<void> | void;
  /** Returns the message to the broker when the loop stops. Without it, closing the session does. */
  release?(): Promise<void> | void;
  /** Publishes a copy with these extra headers, which replace any of the same name. Resolves when the broker has confirmed it. */
  forward(to: Destination, headers: Readonly<Record<string, string>>): Promise<void>;
}

/** The source and the two destinations of a consumer. */
export type Names = Readonly<Record<"source" | Destination, string>>;

/** Rejects names that are missing or would send copies round in a loop. */
export function checkNames(names: Names): Names {
  const all = Object.values(names);
  if (!all.every(Boolean) || new Set(all).size < all.length) {
    throw new ConfigError(`the source, dead-letter and parking names must be set and differ: ${JSON.stringify(names)}`);
  }
  return names;
}
