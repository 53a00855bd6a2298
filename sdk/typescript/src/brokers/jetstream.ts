/**
 * The consumer adapter for NATS JetStream. `message.raw` is a `JsMsg`.
 *
 * @module
 */

import { jetstream as jetstreamClient, JetStreamApiCodes, JetStreamApiError, jetstreamManager } from "@nats-io/jetstream";
import type { Consumer, ConsumerConfig, JetStreamManager, JsMsg, StreamConfig } from "@nats-io/jetstream";
import { headers as newHeaders, type NatsConnection } from "@nats-io/transport-node";
import type { Broker, BrokerSettings, Delivery, Names, Warning } from "../consumer/broker.js";
import { checkNames, ConfigError } from "../consumer/broker.js";

/** Names a durable pull consumer and the subjects for copies. A stream other than `stream` must store both subjects. */
export interface JetStreamOptions {
  readonly stream: string;
  readonly consumer: string;
  /** Default: "warifu.dead.STREAM.CONSUMER". */
  readonly deadLetter?: string;
  /** Default: "warifu.parked.STREAM.CONSUMER". The adapter creates its own durable consumer for it. */
  readonly parking?: string;
}

/** Short, so that a pause or a shutdown leaves no pull request open for long. */
const pullWaitMs = 1000;
const nanosPerMs = 1e6;
const ackWaitDefaultNanos = 30e9;
/** Renames Nats-* headers on a copy. The server would otherwise act on them, and drop a copy with a known Nats-Msg-Id. */
const savedPrefix = "Warifu-Saved-";

/** Creates the adapter for a consumer. Connect with `maxReconnectAttempts: -1`, because a closed connection stops the loop. */
export function jetstream(connection: NatsConnection, options: JetStreamOptions): Broker {
  const { stream, consumer } = options;
  const { deadLetter = `warifu.dead.${stream}.${consumer}`, parking = `warifu.parked.${stream}.${consumer}` } = options;
  const names = checkNames({ source: stream, deadLetter, parking });
  const manager = (): Promise<JetStreamManager> => {
    if (connection.isClosed()) throw new ConfigError("the NATS connection is closed; connect with maxReconnectAttempts: -1");
    return jetstreamManager(connection, { checkAPI: false });
  };
  return {
    inspect: async () => inspect(await manager(), consumer, names),
    connect: async ({ parked }) => {
      const jsm = await manager();
      let info = await jsm.consumers.info(stream, consumer);
      if (parked) {
        info = await jsm.consumers.add(await jsm.streams.find(parking), {
          durable_name: `${stream}-${consumer}-parked`,
          filter_subject: parking,
          ack_policy: "explicit",
          ack_wait: info.config.ack_wait ?? ackWaitDefaultNanos,
        });
      }
      const pull = jetstreamClient(connection).consumers.getConsumerFromInfo(info);
      return {
        fetch: (limit, deliver) => fetch(pull, info.config, limit, (m) => deliver(delivery(connection, names, info.config, m))),
        close: () => connection.flush(),
      };
    },
  };
}

/** Lets the pull request end by itself. Messages sent to an abandoned one would stay unacknowledged for AckWait. */
async function fetch(pull: Consumer, config: ConsumerConfig, limit: number, deliver: (message: JsMsg) => void): Promise<void> {
  const { max_batch: batchMax = 0 } = config;
  const batch = await pull.fetch({ max_messages: batchMax > 0 ? Math.min(limit, batchMax) : limit, expires: pullWaitMs });
  for await (const message of batch) deliver(message);
}

function isMissing(error: unknown): boolean {
  const codes: number[] = [JetStreamApiCodes.StreamNotFound, JetStreamApiCodes.ConsumerNotFound];
  return error instanceof JetStreamApiError && codes.includes(error.code);
}

async function inspect(jsm: JetStreamManager, consumer: string, names: Names): Promise<BrokerSettings> {
  const [stream, source] = await Promise.all([jsm.streams.info(names.source), jsm.consumers.info(names.source, consumer)]).catch(
    (cause: unknown) => {
      const fix = `nats consumer add ${names.source} ${consumer} --pull --ack explicit --defaults`;
      throw isMissing(cause) ? new ConfigError(`the stream or consumer does not exist; create it: ${fix}`, { cause }) : cause;
    },
  );
  for (const subject of [names.deadLetter, names.parking]) {
    const streams = await jsm.streams.names(subject).next();
    if (streams.length === 0 || streams.includes(names.source)) {
      const fix = `nats stream add WARIFU --subjects ${names.deadLetter},${names.parking} --retention work --defaults`;
      throw new ConfigError(`no separate stream stores "${subject}"; create one: ${fix}`);
    }
  }
  return settingsOf(stream.config, source.config);
}

function settingsOf(stream: StreamConfig, config: ConsumerConfig): BrokerSettings {
  if (config.ack_policy !== "explicit" || config.deliver_subject !== undefined) {
    throw new ConfigError("the consumer must be a pull consumer with explicit acknowledgements; recreate it");
  }
  if ((config.backoff ?? []).length > 0) {
    throw new ConfigError("the consumer's BackOff replaces AckWait, which the keep-alive depends on; remove it and set retryDelayMs");
  }
  const warnings: Warning[] = [];
  const { max_deliver: maxDeliver = -1, ack_wait: ackWait = ackWaitDefaultNanos } = config;
  if (maxDeliver > 0) {
    const message = `JetStream abandons a message without a dead letter after ${maxDeliver} deliveries, and each worker restart can use one; set MaxDeliver to -1`;
    warnings.push({ code: "DELIVERY_LIMIT", message });
  }
  if (stream.max_age > 0) return { warnings, window: { ms: (stream.max_age + ackWait) / nanosPerMs, basis: "MaxAge + AckWait" } };
  const message = `stream ${stream.name} can redeliver a message after any retention has ended; set its MaxAge`;
  return { warnings: [...warnings, { code: "UNBOUNDED_WINDOW", message }] };
}

function delivery(connection: NatsConnection, names: Names, config: ConsumerConfig, raw: JsMsg): Delivery {
  const received = [...(raw.headers ?? [])];
  // A restored name never hides another header.
  const restore = (name: string): string => {
    const original = name.slice(savedPrefix.length);
    return name.startsWith(`${savedPrefix}Nats-`) && raw.headers?.has(original) !== true ? original : name;
  };
  const headers = Object.fromEntries(received.map(([name, values]) => [restore(name), values[0] ?? ""]));
  return {
    message: { topic: raw.subject, id: headers["Nats-Msg-Id"] ?? "", key: "", headers, body: raw.data, raw },
    keepAlive: { timeoutMs: (config.ack_wait ?? ackWaitDefaultNanos) / nanosPerMs, extend: () => raw.working() },
    // It does not wait for the server: a lost acknowledgement only causes a duplicate.
    ack: () => raw.ack(),
    release: () => raw.nak(),
    forward: async (to, extra) => {
      const copied = newHeaders();
      for (const [name, values] of received) {
        for (const value of values) copied.append(name.startsWith("Nats-") ? savedPrefix + name : name, value);
      }
      for (const [name, value] of Object.entries(extra)) copied.set(name, value);
      await jetstreamClient(connection).publish(names[to], raw.data, { headers: copied });
    },
  };
}
