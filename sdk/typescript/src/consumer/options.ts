/** The options and metrics of the consumer loop, which fetches messages from a broker and runs a handler for each. */

import { raw } from "../digest/scheme.js";
import type { Digest } from "../api/event.js";
import type { Logger } from "../api/options.js";
import { isName, nameLimit } from "../api/validate.js";
import type { Client } from "../client.js";
import { type Broker, ConfigError, type Message } from "./broker.js";
import type { MessageHandler } from "./handler.js";
import type { AsyncIdSource } from "./event-id.js";

/**
 * Configures a consumer. Each function may be async. If one throws `unavailable(...)`, the loop pauses and calls it
 * again. It stops fetching meanwhile, unless the function fails for one message alone. No message overtakes one whose
 * order key is unknown. If `skip` or `orderKey` throws anything else, the loop handles the message without it.
 */
export interface ConsumerOptions {
  /** The Warifu consumer whose policy applies. */
  readonly name: string;
  readonly broker: Broker;
  readonly id: AsyncIdSource;
  /** Usually the result of `withService`, `withInbox`, `withServiceBatch` or `withInboxBatch`. */
  readonly handler: MessageHandler;
  /**
   * Fingerprints the content, to detect a reused ID. Default: the SHA-256 of the body. Use
   * `@warifu/client/digest` if a resend can serialize the body differently.
   */
  readonly digests?: (message: Message) => Promise<readonly Digest[]> | readonly Digest[];
  /** Returns when the event was created, so that Warifu can detect events older than its retention. */
  readonly time?: (message: Message) => Date | undefined | Promise<Date | undefined>;
  /** Selects messages to acknowledge without handling them. They need no ID. */
  readonly skip?: (message: Message) => boolean | Promise<boolean>;
  /**
   * Groups messages that this worker must handle one at a time, in order. An empty or undefined key means
   * no order. Default: the Kafka key or SQS FIFO group, or else the header `warifu-order-key`.
   */
  readonly orderKey?: (message: Message) => string | undefined | Promise<string | undefined>;
  /**
   * Keeps that order across workers and rolling deploys, by letting only one of them consume. The others stand by: they fetch
   * nothing, and pass the health check. A worker that takes over gets back the unacknowledged messages before any newer one.
   * Set it on all workers of the source.
   *
   * The active worker holds a Warifu lease of 10 s through `client`, which a worker with an inbox needs too. If it cannot renew
   * the lease, it stops as for a deploy, and stands by.
   */
  readonly singleActive?: { readonly client: LeaseClient };
  /**
   * Accepts that only each worker keeps that order. Except on Kafka and SQS FIFO, order keys need this option or `singleActive`.
   * Without either, `run` throws a `ConfigError` before it handles a key.
   */
  readonly unorderedAcrossWorkers?: boolean;
  /**
   * Wraps each attempt. `continueTrace` of `@warifu/client/otel` continues the producer's trace. A batch runs outside the
   * context of its attempts. If an inbox batch takes a message along with an earlier one of its key, that message's attempt
   * comes after its effect, and only collects the result.
   */
  readonly around?: <T>(message: Message, run: () => Promise<T>) => Promise<T>;
  /**
   * The maximum number of handlers that run at once. If this is above 1, up to 4,096 more messages can wait for a
   * retry. Default: 16, or 2 with batches.
   */
  readonly concurrency?: number;
  /**
   * The most messages that one run of a batch handler gets, up to 10,000. The worker fetches up to `concurrency` times as
   * many. Default: 500.
   */
  readonly batchSize?: number;
  /** How long a message waits for its batch to fill. Default: 100 ms. */
  readonly batchWaitMs?: number;
  /**
   * How long a message may keep failing before it is dead-lettered. The consumer's redelivery window limits it. Default:
   * one hour, unless `maxAttempts` is set. Then only `maxAttempts` limits the retries.
   * Without a period, the loop retries in place and counts failures of any kind.
   */
  readonly retryPeriodMs?: number;
  /**
   * How many handler failures dead-letter a message. With a retry period, it limits only the runs that timed out or may
   * have had an effect, and the loop spreads them over that period. Default: 5.
   */
  readonly maxAttempts?: number;
  /** The backoff after the first failure. It doubles up to one minute, and then grows slowly in a retry period. Default: 1 s. */
  readonly retryDelayMs?: number;
  /**
   * When every event fails, the loop assumes an outage and pauses. Failures then do not count, but for those that
   * `maxAttempts` limits within a retry period.
   * This option limits that pause. With 0, the loop pauses only for `unavailable` errors. Default: 60 times
   * `retryDelayMs` for each event that has failed.
   */
  readonly maxPauseMs?: number;
  /**
   * The time limit for one run of a service or inbox handler. Exceeding it counts as a failure. The loop
   * aborts the handler's signal, and abandons a handler that ignores the signal. Default: no limit. Zero is a
   * `ConfigError`.
   *
   * The loop abandons a handler 3 s after the abort, and rolls back an inbox's transaction. `Config.HandlerTimeout` in
   * the Go package `sdk/go/consumer` describes what happens to a late result.
   */
  readonly handlerTimeoutMs?: number;
  /**
   * The interval between checks of an event that is in doubt or waits for a retry, at most 15 minutes. Default: 1 minute. A
   * message resumes within this time after an operator resolves or retries its event.
   */
  readonly parkDelayMs?: number;
  /**
   * How long running handlers may continue after the stop signal. Then their signals abort, and the
   * loop abandons them 3 s later. `run` ends within 5 s after this time, or within 30 s if that is later. Default: 25 s.
   *
   * The client's `close` then resends unconfirmed completions for `closeTimeoutMs` more. The supervisor may kill the
   * process first, but the loop has logged those events by then.
   */
  readonly drainTimeoutMs?: number;
  /**
   * How long hung handlers may stop the consumer before its health check fails. Set it above the slowest handler.
   * Default: 5 minutes, or twice `drainTimeoutMs` or `handlerTimeoutMs` if that is longer.
   */
  readonly stallTimeoutMs?: number;
  /**
   * How many consecutive messages without a usable ID stop the consumer. Default: 3 until a
   * usable ID has been seen, then 100. `Infinity` dead-letters them all.
   */
  readonly maxMissingIds?: number;
  /**
   * Default: `console`. Every line goes to `warn`.
   */
  readonly logger?: Pick<Logger, "warn">;
  /**
   * Keeps event IDs out of the loop's log fields. Logged commands then have the placeholder EVENT_ID.
   */
  readonly hideEventIds?: boolean;
}

/** What `singleActive` needs of a client. */
export type LeaseClient = Pick<Client, "claim" | "extend" | "release" | "policy" | "observing">;

/** A consumer's metrics. The fields from `inFlight` on are gauges; the others are counters. */
export interface ConsumerStats {
  /** Deliveries, including each check of a parked message. */
  received: number;
  /** Events that this consumer completed. */
  applied: number;
  /** Deliveries answered from a stored result. */
  duplicates: number;
  /** Handler errors. */
  failures: number;
  deadLettered: number;
  /** Messages moved from the source to the parking destination. */
  parked: number;
  reconnects: number;
  /** Broker calls that failed to keep alive, acknowledge, release, park or dead-letter a message. */
  brokerErrors: number;
  skipped: number;
  /** Messages that the loop holds: it has fetched them and is not yet done with them. */
  inFlight: number;
  /** Held messages that wait for an outage to end. */
  paused: number;
  /** Held messages that have been delayed, and do not count towards `concurrency`. */
  waiting: number;
  /** Handlers that ignored their signal and have not settled. */
  abandoned: number;
  /** How long the loop has held its oldest message. */
  oldestMessageAgeMs: number;
  /** The failing event that holds up most other messages, if there is one. */
  blockingEventId?: string;
  /** The fetched messages that wait for that event. */
  blocked?: number;
  /** Set with `singleActive`. It is true while the worker waits to become the active one. */
  standby?: boolean;
}

export function emptyStats(): ConsumerStats {
  const messages = { received: 0, applied: 0, duplicates: 0, failures: 0, deadLettered: 0, parked: 0, skipped: 0 };
  return { ...messages, reconnects: 0, brokerErrors: 0, inFlight: 0, paused: 0, waiting: 0, abandoned: 0, oldestMessageAgeMs: 0 };
}

type WithoutDefault = "maxMissingIds" | "maxPauseMs" | "skip" | "orderKey" | "singleActive" | "unorderedAcrossWorkers";
/** `batchSize` is 0 if the consumer has no batches. */
export type Settings = ConsumerOptions & Required<Omit<ConsumerOptions, WithoutDefault>>;

export const drainTimeoutDefaultMs = 25_000;
const retryPeriodDefaultMs = 3_600_000;
/** Stays below RabbitMQ's 30-minute consumer timeout, because the loop holds a parked message until it is due. */
const parkDelayMaxMs = 900_000;
/** Leaves room below RabbitMQ's largest prefetch count, for the messages that wait. */
const windowSizeMax = 20_000;

/** The number of messages that the worker works on at once. */
export function windowSize({ concurrency, batchSize }: Pick<Settings, "concurrency" | "batchSize">): number {
  return concurrency * Math.max(batchSize, 1);
}

/** Applies the defaults and validates the options. A serverless function has no broker, and gathers no batches. */
export function settingsOf<O extends Omit<ConsumerOptions, "broker">>(o: O, needsBroker = true): O & Omit<Settings, "broker"> {
  const slowestMs = Math.max(o.drainTimeoutMs ?? 0, Number.isFinite(o.handlerTimeoutMs) ? (o.handlerTimeoutMs ?? 0) : 0);
  const given: Partial<ConsumerOptions> = o; // JavaScript callers can omit anything
  const batching = given.handler?.batching;
  const batches = needsBroker && (batching === "service" || batching === "inbox" || (o.batchSize ?? o.batchWaitMs) !== undefined);
  const s = {
    ...o,
    digests: o.digests ?? (async ({ body }: Message) => [await raw(body)]),
    time: o.time ?? (() => undefined),
    around: o.around ?? (<T>(_: Message, run: () => Promise<T>) => run()),
    concurrency: o.concurrency ?? (batches ? 2 : 16),
    batchSize: batches ? (o.batchSize ?? 500) : 0,
    batchWaitMs: o.batchWaitMs ?? 100,
    retryPeriodMs: o.retryPeriodMs ?? (o.maxAttempts === undefined ? retryPeriodDefaultMs : 0),
    stallTimeoutMs: o.stallTimeoutMs ?? Math.max(300_000, 2 * slowestMs),
    maxAttempts: o.maxAttempts ?? 5,
    retryDelayMs: o.retryDelayMs ?? 1000,
    parkDelayMs: o.parkDelayMs ?? 60_000,
    drainTimeoutMs: o.drainTimeoutMs ?? drainTimeoutDefaultMs,
    handlerTimeoutMs: o.handlerTimeoutMs ?? Infinity,
    hideEventIds: o.hideEventIds ?? false,
    logger: o.logger ?? console,
  };
  const rules = [...rulesOf(s, given, needsBroker), ...(batches ? batchRulesOf(s, batching) : [])];
  const problems = rules.filter(([ok]) => !ok).map(([, problem]) => problem);
  if (problems.length > 0) throw new ConfigError(problems.join("; "));
  return s;
}

type Rule = readonly [ok: boolean, problem: string];

function rulesOf(s: Omit<Settings, "broker">, given: Partial<ConsumerOptions>, needsBroker: boolean): Rule[] {
  return [
    [isName(given.name ?? ""), `name must be ${nameLimit}`],
    [!needsBroker || typeof given.broker?.connect === "function", "broker is required"],
    [typeof given.id === "function", "id is required: use messageId(), header() or jsonField()"],
    [typeof given.handler?.handle === "function", "handler is required: use withService() or withInbox()"],
    [Number.isInteger(s.concurrency) && s.concurrency >= 1 && s.concurrency <= 10_000, "concurrency must be 1-10000"],
    [s.maxAttempts >= 1, "maxAttempts must be at least 1"],
    [s.retryPeriodMs >= 0 && Number.isFinite(s.retryPeriodMs), "retryPeriodMs must be finite and not negative"],
    [s.stallTimeoutMs > 0, "stallTimeoutMs must be positive"],
    [s.retryDelayMs > 0, "retryDelayMs must be positive"],
    [s.parkDelayMs >= 100 && s.parkDelayMs <= parkDelayMaxMs, `parkDelayMs must be 100-${parkDelayMaxMs}`],
    [(s.maxPauseMs ?? 0) >= 0, "maxPauseMs must not be negative; 0 disables the pause"],
    [s.handlerTimeoutMs > 0, "handlerTimeoutMs must be positive"],
    [["undefined", "function"].includes(typeof s.skip), "skip must be a function"],
    [["undefined", "function"].includes(typeof s.orderKey), "orderKey must be a function"],
    [["undefined", "object"].includes(typeof s.singleActive), "singleActive must be an object, such as { client }"],
    [s.singleActive === undefined || s.unorderedAcrossWorkers !== true, "set only one of singleActive and unorderedAcrossWorkers"],
    [s.drainTimeoutMs > 0, "drainTimeoutMs must be positive"],
    [(s.maxMissingIds ?? 1) >= 1, "maxMissingIds must be at least 1"],
  ];
}

function batchRulesOf(s: Omit<Settings, "broker">, batching: MessageHandler["batching"]): Rule[] {
  return [
    [batching !== "none", "batchSize and batchWaitMs need a batch handler: use withServiceBatch() or withInboxBatch()"],
    [Number.isInteger(s.batchSize) && s.batchSize >= 1 && s.batchSize <= 10_000, "batchSize must be 1-10000"],
    [windowSize(s) <= windowSizeMax, `concurrency times batchSize must be at most ${windowSizeMax}`],
    [s.batchWaitMs >= 0 && Number.isFinite(s.batchWaitMs), "batchWaitMs must be finite and not negative"],
    [
      batching !== "service" || s.concurrency !== 1 || s.batchSize <= 1,
      "concurrency 1 keeps the order of the source, which a bulk call cannot; set it to at least 2, and use orderKey for messages that need an order",
    ],
  ];
}
