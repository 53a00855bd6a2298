/**
 * The interfaces that a broker adapter implements. The consumer loop (`run`) calls them, and contains all retry and
 * deduplication policy. The loop reads messages from a source queue or topic. To park or dead-letter a message, it
 * publishes a copy to the parking or dead-letter destination.
 */

import { brand } from "../runtime/dual-package.js";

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
  /**
   * Marks a deletion, such as a Kafka record with a null value. One without an event ID is dead-lettered unless `skip`
   * selects it, but never counts towards `maxMissingIds`.
   */
  readonly tombstone?: boolean;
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
  unread: "warifu-unread",
} as const;

/** The headers that the outbox publishers set. The time is in RFC 3339 format. */
export const eventHeaders = { id: "warifu-event-id", orderKey: "warifu-order-key", time: "warifu-event-time" } as const;

/** Reports whether the loop sets this header on copies. It ignores case. */
export function isCopyHeader(name: string): boolean {
  return Object.values<string>(copyHeaders).includes(name.toLowerCase());
}

/** An error that only a configuration change can fix. `run` rejects with these and retries all others. */
export class ConfigError extends Error {
  override readonly name = "ConfigError";
}
brand(ConfigError, "ConfigError");

/** Thrown by `forward` for a copy that exceeds a limit of the broker on size or headers. The loop then tries fewer headers. */
export class TooLargeError extends Error {
  override readonly name = "TooLargeError";
}
brand(TooLargeError, "TooLargeError");

/** Thrown by `fetch` when a dead-letter replay has no more messages. Deliveries already fetched stay usable until `close`. */
export class EndOfReplayError extends Error {
  override readonly name = "EndOfReplayError";
}
brand(EndOfReplayError, "EndOfReplayError");

/**
 * A broker adapter. Deliver parked copies on the parking subscription, because a delay queue that returns them to the
 * source loses broker-assigned IDs. Some features need optional parts: a delivery's `count` and `limit` for delivery
 * limits, `TooLargeError` for oversized copies, `entry` for reused positions, and `BrokerSettings.replay` for replays.
 */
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
  readonly copyWarnings?: readonly CopyWarning[];
  /**
   * The topic of all source messages, if they share one. The loop can then park a copy without the header
   * `warifu-topic`, if that header would exceed the size limit.
   */
  readonly topic?: string;
  /** Whether the adapter supports `Subscription.deadLetters`. */
  readonly replay?: boolean;
  /**
   * How far the source keeps the order of messages with one order key. "per-connection" holds for one worker, whose messages
   * return when its connection closes. With "per-worker", the adapter awaits or takes back those of the worker before.
   * "per-key" holds for any number of workers.
   */
  readonly order?: "none" | "per-connection" | "per-worker" | "per-key";
  /** Names the source and its group of workers, in the same way for all of them. It tells the leases of `singleActive` apart. */
  readonly source?: string;
  /**
   * Reports the source's consumers and undelivered messages, again and again until `report` resolves to false. Set it if only a
   * closed connection returns its messages. With `singleActive`, the loop calls it before `connect`.
   */
  readonly watchQueue?: (stop: AbortSignal, report: (consumers: number, ready: number) => Promise<boolean>) => Promise<void>;
  /**
   * Set if the adapter limits the unacknowledged messages of each partition. The loop then goes on fetching however many wait,
   * so that a blocked partition stops no other.
   */
  readonly limitsWaiting?: boolean;
  /** Set if `forward` also works for a revoked delivery, even after the session's `close`. */
  readonly copiesRevoked?: boolean;
}

/** A setting that can lose or repeat events, although the consumer can run. */
export interface Warning {
  readonly code: "RETENTION_TOO_SHORT" | "PARKING_TOO_LONG" | "UNBOUNDED_WINDOW" | "DELIVERY_LIMIT";
  /** The problem and its fix. */
  readonly message: string;
}

/**
 * A setting that can lose parked or dead-lettered copies. It is a separate type because adding codes to `Warning` would
 * break programs that switch over them exhaustively.
 */
export interface CopyWarning {
  /** DEAD_LETTERS_EXPIRE or FEWER_REPLICAS. Later versions may add codes. */
  readonly code: string;
  /** The problem and its fix. */
  readonly message: string;
}

/** What a session consumes. */
export interface Subscription {
  /**
   * Selects the parking destination instead of the source. Only this subscription may receive parked copies. It must
   * never receive messages directly from producers, who could forge an event ID in the trusted header
   * `warifu-identity`.
   */
  readonly parked: boolean;
  /** The prefetch limit: the loop's concurrency times its batch size. The loop fetches more while messages wait for a retry. */
  readonly maxInFlight: number;
  /**
   * Selects the dead-letter destination instead of the source. The session delivers the dead letters that
   * existed at `connect`, and then `fetch` throws `EndOfReplayError`.
   */
  readonly deadLetters?: boolean;
  /**
   * Set if any message may have to keep its order, and not only one with the header `warifu-order-key`. Before such a message,
   * the session should deliver all earlier ones that are unacknowledged.
   */
  readonly ordered?: boolean;
  /** Set if every other worker has stopped, or does so within about `drainTimeoutMs`. */
  readonly singleActive?: boolean;
  readonly drainTimeoutMs?: number;
}

/** One connection to a broker. After `fetch` throws, the loop closes the session and connects again. */
export interface Session {
  /**
   * Waits for messages and delivers at most `limit` of them, in order. It may return without any. It may exceed the limit to
   * deliver the messages that an earlier worker has left.
   */
  fetch(limit: number, deliver: (delivery: Delivery) => void): Promise<void>;
  /** Ends the session. */
  close(): Promise<void>;
}

/** Where a copy of a message goes. */
export type Destination = "deadLetter" | "parking";

/** Where a delivery comes from. */
export type Origin = "source" | Destination;

/** A fetched message, with methods to acknowledge, release and forward it. */
export interface Delivery {
  readonly message: Message;
  /** Deliveries with the same non-empty key run one at a time, in fetch order. */
  readonly orderKey?: string;
  /** Aborts when the broker takes the message back, for example in a rebalance. */
  readonly revoked?: AbortSignal;
  /** The number of this delivery, from 1; absent or 0 if unknown. A broker that only flags redeliveries reports 2 for them. */
  readonly count?: number;
  /**
   * The number of deliveries after which the broker removes the message; absent or 0 if it has no limit. The loop parks
   * a message that nears the limit, because the parked copy's delivery count starts over.
   */
  readonly limit?: number;
  /** Locates the message in the broker, for logs and for the records of its reads. It is the same on every delivery. */
  readonly position?: string;
  /** Set if the broker can give the message's position to a later message. */
  readonly entry?: LogEntry;
  readonly keepAlive?: {
    /** How long the broker waits before it redelivers. */
    readonly timeoutMs: number;
    /** Restarts the broker's redelivery timer. */
    readonly extend: () => Promise<void> | void;
  };
  /** Removes the message. */
  ack(): Promise<void> | void;
  /** Returns the message to the broker when the loop stops. If an adapter omits this, closing the session must return it. */
  release?(): Promise<void> | void;
  /**
   * Publishes a copy with these extra headers, which replace any of the same name. It drops the original's other headers
   * that match `isCopyHeader`, and adds none of its own if `headers` is empty. Resolves when the broker has stored the copy.
   */
  forward(to: Destination, headers: Readonly<Record<string, string>>): Promise<void>;
}

/** A message's place in a broker that can reuse positions, such as Kafka. */
export interface LogEntry {
  /** The same on every delivery of the message, and different for a later message at its position. A timestamp will do. */
  stamp(): string;
  /** Returns `message.raw` as it would be at another position, to show whether the event ID depends on the position. */
  moved(): unknown;
}

/** The queue or topic names of a consumer's source and two destinations. */
export type Names = Readonly<Record<Origin, string>>;

/** Returns the name that a subscription reads. */
export function nameFor(names: Names, { parked, deadLetters = false }: Subscription): string {
  if (deadLetters) return names.deadLetter;
  return parked ? names.parking : names.source;
}

/** Rejects names that are missing or would send copies round in a loop. */
export function checkNames(names: Names): Names {
  const all = Object.values(names);
  if (!all.every(Boolean) || new Set(all).size < all.length) {
    throw new ConfigError(`the source, dead-letter and parking names must be set and differ: ${JSON.stringify(names)}`);
  }
  return names;
}
