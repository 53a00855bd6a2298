/**
 * A deduplicating consumer loop for message brokers. The adapters are in
 * `@warifu/client/rabbitmq`, `/kafka`, `/jetstream` and `/sqs`.
 *
 * The loop holds a message until its event has an outcome. It retries in this process and tells
 * the broker that the message is still in progress, so waiting uses none of the broker's delivery attempts.
 * A message that waits delays only those with the same ordering key, such as a Kafka record key.
 *
 * | Situation | What the loop does |
 * |---|---|
 * | completed, or a duplicate | acknowledges the message |
 * | Warifu is unavailable | stops fetching and retries |
 * | in progress elsewhere | retries until the other attempt ends |
 * | the handler throws | backs off; dead-letters after `retryPeriodMs` |
 * | every event fails | pauses, and probes until one succeeds |
 * | the handler hangs | warns; see `handlerTimeoutMs` and `health` |
 * | the handler kills the worker | runs it alone, parks it, then dead-letters it |
 * | in doubt | parks it; checks again every `parkDelayMs` |
 * | no ID, reused ID, too old | dead-letters it with the reason |
 *
 * The documentation of the Go package `sdk/go/consumer` has the details that both loops share: retries, outages,
 * crashes, delivery limits, copies and observe mode. Options here have its names in camel case, with durations in
 * milliseconds.
 *
 * @module
 */

export { ConfigError, EndOfReplayError, isCopyHeader, TooLargeError } from "./consumer/broker.js";
export type { Broker, BrokerSettings, CopyWarning, Delivery, Destination, Message, Session, Subscription, Warning } from "./consumer/broker.js";
export type { LogEntry } from "./consumer/broker.js";
export type { Flags } from "./consumer/flags.js";
export { createConsumer } from "./consumer/consumer.js";
export type { Consumer } from "./consumer/consumer.js";
export { StalledError } from "./consumer/health.js";
export type { HealthCheck } from "./consumer/health.js";
export type { Reason } from "./consumer/delivery/state.js";
export { permanent, unavailable, withService } from "./consumer/handler.js";
export { withInbox, withInboxBatch } from "./consumer/inbox-handler.js";
export type { MessageItem } from "./consumer/inbox-handler.js";
export { withServiceBatch } from "./consumer/service-batch.js";
export type { GrantedMessageItem } from "./consumer/service-batch.js";
export type { Attempt, HandlerCall, MessageHandler, MessageRecovery, MessageStepRecovery } from "./consumer/handler.js";
export { header, jsonField, messageId } from "./consumer/event-id.js";
export type { AsyncIdSource, IdSource } from "./consumer/event-id.js";
export type { ConsumerOptions, ConsumerStats, LeaseClient } from "./consumer/options.js";
export { cloudEvents, debezium, eventBridge, headerTime, sns } from "./consumer/envelope-presets.js";
export type { DebeziumEnvelope, Envelope } from "./consumer/envelope-presets.js";
export { ReplayInterruptedError } from "./consumer/replay.js";
export type { ReplayOptions, ReplayResult } from "./consumer/replay.js";
export { HandlerTimeoutError } from "./consumer/supervisor.js";
