/**
 * The consumer adapter for NATS JetStream. `message.raw` is a `JsMsg`.
 *
 * A parked or dead-lettered copy has its `Nats-*` headers renamed to `Warifu-Saved-Nats-*`, so that the server does not
 * drop it as a duplicate. Without room for the longer names, they become `Wrfu-*`.
 *
 * @module
 */

import { jetstreamManager } from "@nats-io/jetstream";
import type { ConsumerConfig, ConsumerInfo, JetStreamManager, StreamConfig } from "@nats-io/jetstream";
import { headers, type NatsConnection } from "@nats-io/transport-node";
import type { Broker, BrokerSettings, CopyWarning, Names, Session, Subscription, Warning } from "../consumer/broker.js";
import { checkNames, ConfigError, nameFor } from "../consumer/broker.js";
import { denial, explain, hasCode, isMissing } from "./jetstream-errors.js";
import { AckLimitWatch, ping } from "./jetstream-health.js";
import { ackWaitDefaultNanos, JetStreamSession, nanosPerMs } from "./jetstream-session.js";
import { Access, failStart } from "./permissions.js";

/**
 * Names a durable pull consumer and the subjects to which dead-lettered and parked messages are copied. A stream other
 * than `stream` must store both subjects.
 */
export interface JetStreamOptions {
  readonly stream: string;
  readonly consumer: string;
  /** Default: "warifu.dead.STREAM.CONSUMER". */
  readonly deadLetter?: string;
  /** Default: "warifu.parked.STREAM.CONSUMER". The adapter creates its own durable consumer for it. */
  readonly parking?: string;
}

const probeTimeoutMs = 3000;
const consumerExists = 10148;
const filterNotUnique = 10100;
/**
 * The idle time after which NATS deletes the consumer that was created for a dead-letter replay. On a work-queue
 * stream, no other consumer can read the dead letters while it exists.
 */
const replayIdleMaxNanos = 300e9;

/** Creates the adapter. Connect with `maxReconnectAttempts: -1`, because a closed connection stops the consumer loop. */
export function jetstream(connection: NatsConnection, options: JetStreamOptions): Broker {
  const { stream, consumer } = options;
  const { deadLetter = `warifu.dead.${stream}.${consumer}`, parking = `warifu.parked.${stream}.${consumer}` } = options;
  const names = checkNames({ source: stream, deadLetter, parking });
  const manager = (): Promise<JetStreamManager> => {
    if (connection.isClosed()) throw new ConfigError("the NATS connection is closed; connect with maxReconnectAttempts: -1");
    return jetstreamManager(connection, { checkAPI: false });
  };
  const lasting = { ackLimit: new AckLimitWatch(), unacked: new Set<number>(), created: "" };
  const connect = async (subscription: Subscription, stop: AbortSignal): Promise<Session> => {
    const jsm = await manager();
    await ping(connection, stop);
    let info = await jsm.consumers.info(stream, consumer);
    // The messages of a deleted consumer are neither acknowledged nor released.
    if (lasting.created !== info.created) lasting.unacked = new Set();
    lasting.created = info.created;
    let last: number | undefined;
    const own = (suffix: string): Partial<ConsumerConfig> => ({
      durable_name: `${stream}-${consumer}-${suffix}`,
      filter_subject: nameFor(names, subscription),
      ack_policy: "explicit",
      ack_wait: info.config.ack_wait ?? ackWaitDefaultNanos,
    });
    if (subscription.deadLetters === true) {
      const copies = await jsm.streams.info(await jsm.streams.find(deadLetter));
      last = copies.state.last_seq;
      info = await replayConsumer(jsm, copies.config, own("dead"));
    } else if (subscription.parked) {
      info = await ownConsumer(jsm, await jsm.streams.find(parking), own("parked"));
    }
    await probe(connection, `$JS.API.CONSUMER.MSG.NEXT.${info.stream_name}.${info.name}`, "{", stream);
    const source = info.stream_name === stream ? { ...lasting, subscription, stop } : undefined;
    return new JetStreamSession(connection, names, info, source, last);
  };
  const access = new Access();
  return {
    inspect: async () => {
      const settings = await inspect(await manager(), consumer, names).catch(explain).catch(failStart);
      for (const subject of [deadLetter, parking]) await probe(connection, subject, "", stream).catch(failStart);
      return settings;
    },
    connect: (subscription, stop) => access.read(nameFor(names, subscription), connect(subscription, stop).catch(explain)),
  };
}

/**
 * Throws if the user may not publish to `subject`. The test request has no effect, because NATS rejects it even when it
 * is permitted: it is either a malformed pull request, or a message whose Nats-Expected-Stream header names the wrong
 * stream.
 */
async function probe(connection: NatsConnection, subject: string, body: string, source: string): Promise<void> {
  const expected = headers();
  expected.set("Nats-Expected-Stream", source);
  await connection.request(subject, body, { timeout: probeTimeoutMs, headers: expected }).catch((error: unknown) => {
    if (denial(error) !== undefined) explain(error);
  });
}

/**
 * Creates the NATS consumer for parked or dead-lettered messages. An existing one is updated, because its AckWait is
 * copied from the user's consumer and may have changed.
 */
function ownConsumer(jsm: JetStreamManager, stream: string, config: Partial<ConsumerConfig>): Promise<ConsumerInfo> {
  return jsm.consumers.add(stream, config).catch((error: unknown) => {
    if (!hasCode(error, consumerExists)) throw error;
    return jsm.consumers.update(stream, config.durable_name ?? "", config);
  });
}

async function replayConsumer(
  jsm: JetStreamManager,
  stream: StreamConfig,
  config: Partial<ConsumerConfig>,
): Promise<ConsumerInfo> {
  try {
    return await ownConsumer(jsm, stream.name, { ...config, ...(stream.retention === "workqueue" && { inactive_threshold: replayIdleMaxNanos }) });
  } catch (cause) {
    if (!hasCode(cause, filterNotUnique)) throw cause;
    // A work-queue stream allows only one consumer per subject, so use the existing one.
    for await (const info of jsm.consumers.list(stream.name)) {
      if (info.config.filter_subject === config.filter_subject && info.config.deliver_subject === undefined) return info;
    }
    throw new ConfigError(`another consumer of stream ${stream.name} reads the dead letters; delete it to replay`, { cause });
  }
}

async function inspect(jsm: JetStreamManager, consumer: string, names: Names): Promise<BrokerSettings> {
  const [stream, source] = await Promise.all([jsm.streams.info(names.source), jsm.consumers.info(names.source, consumer)]).catch(
    (cause: unknown) => {
      const fix = `nats consumer add ${names.source} ${consumer} --pull --ack explicit --defaults`;
      throw isMissing(cause) ? new ConfigError(`the stream or consumer does not exist; create it: ${fix}`, { cause }) : cause;
    },
  );
  const settings = settingsOf(stream.config, source.config);
  const warnings: CopyWarning[] = [];
  for (const subject of [names.deadLetter, names.parking]) {
    const [name] = await jsm.streams.names(subject).next();
    if (name === undefined || name === names.source) {
      const fix = `nats stream add WARIFU --subjects ${names.deadLetter},${names.parking} --retention work --defaults`;
      throw new ConfigError(`no separate stream stores "${subject}"; create one: ${fix}`);
    }
    // This stream's settings are needed only for warnings, so the worker need not have permission to read them.
    const copies = await jsm.streams.info(name).catch(() => undefined);
    if (copies !== undefined) warnings.push(...copyWarnings(names, subject, stream.config, copies.config));
  }
  const order = { order: "per-worker", source: `${names.source}/${consumer}` } as const;
  return { ...settings, ...onlySubject(stream.config, source.config), ...order, copyWarnings: warnings, replay: true };
}

function* copyWarnings(names: Names, subject: string, source: StreamConfig, copies: StreamConfig): Generator<CopyWarning> {
  if (copies.num_replicas < source.num_replicas) {
    const message = `${subject} has fewer replicas than the source; run: nats stream edit ${copies.name} --replicas ${source.num_replicas}`;
    yield { code: "FEWER_REPLICAS", message };
  }
  const cause = expiry(copies);
  if (cause !== undefined && subject === names.deadLetter) {
    const message = `stream ${copies.name} deletes dead letters because of its ${cause}; change that setting, or replay them in time`;
    yield { code: "DEAD_LETTERS_EXPIRE", message };
  }
}

/** Names a setting that makes a stream delete unread messages. */
function expiry(c: StreamConfig): string | undefined {
  if (c.max_age > 0) return "MaxAge";
  if (c.retention === "interest") return "interest retention";
  if (c.max_msgs_per_subject > 0 && !c.discard_new_per_subject) return "MaxMsgsPerSubject";
  return c.discard === "old" && (c.max_msgs > 0 || c.max_bytes > 0) ? "MaxMsgs or MaxBytes" : undefined;
}

/** Returns the consumer's subject as `topic` if the configuration guarantees that all its messages have the same one. */
function onlySubject(stream: Partial<StreamConfig>, config: ConsumerConfig): { topic?: string } {
  const stored = stream.sources === undefined && stream.subject_transform === undefined ? stream.subjects : [];
  const filters = config.filter_subject === undefined ? config.filter_subjects : [config.filter_subject];
  const [topic, ...others] = filters ?? stored ?? [];
  return topic === undefined || others.length > 0 || /[*>]/.test(topic) ? {} : { topic };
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
