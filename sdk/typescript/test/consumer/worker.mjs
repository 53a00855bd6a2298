// A worker of the suite in sdk/go/brokers/conformance. worker_test.go there is its Go counterpart.

import { existsSync, openSync, readFileSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient, leaseClock, retryable } from "@warifu/client";
import {
  ConfigError,
  createConsumer,
  header,
  jsonField,
  permanent,
  unavailable,
  withInbox,
  withInboxBatch,
  withService,
  withServiceBatch,
} from "@warifu/client/consumer";
import { raw as rawDigest } from "@warifu/client/digest";

const exitConfig = 78;
const crashAfter = 5;
const config = JSON.parse(process.env.WARIFU_TEST_WORKER);
const { URL: url, Name: name, Group: group } = config.Source;
const { Tuning: tuning } = config;
const ledger = openSync(config.Ledger, "a");
const record = (kind, subject) => void writeSync(ledger, `${kind} ${subject} ${config.Worker}\n`);
const closers = [];

let passes = 0;
function pass(point) {
  if (point === config.Crash && ++passes >= (tuning.CrashAfter || crashAfter)) process.kill(process.pid, "SIGKILL");
}

const adapters = {
  async rabbitmq() {
    const [{ connect }, { rabbitmq }] = await Promise.all([import("amqplib"), import("@warifu/client/rabbitmq")]);
    return rabbitmq(() => connect(url), { queue: name, deliveryLimit: config.Source.DeliveryLimit || 5 });
  },
  async jetstream() {
    const [{ connect }, { jetstream }] = await Promise.all([import("@nats-io/transport-node"), import("@warifu/client/jetstream")]);
    const { host, username: user, password: pass } = new URL(url);
    const reconnect = { maxReconnectAttempts: -1, reconnectTimeWait: 200 };
    const connection = await connect({ servers: host, user, pass, ...reconnect, timeout: 60_000 });
    closers.push(() => connection.close());
    return jetstream(connection, { stream: name, consumer: group });
  },
  async sqs() {
    const [{ SQSClient }, { sqs }] = await Promise.all([import("@aws-sdk/client-sqs"), import("@warifu/client/sqs")]);
    const credentials = { accessKeyId: "test", secretAccessKey: "test" };
    const client = new SQSClient({ endpoint: url, region: "us-east-1", credentials, useQueueUrlAsEndpoint: false });
    closers.push(() => client.destroy());
    return sqs(client, { queueUrl: name, waitTimeSeconds: 1 });
  },
  async kafka() {
    const { kafka } = await import("@warifu/client/kafka");
    const sessionTimeout = (2 * config.Source.AckTimeout) / 1e6;
    const membership = { sessionTimeout, rebalanceTimeout: 2 * sessionTimeout, heartbeatInterval: 300 };
    return kafka({ clientId: "worker", bootstrapBrokers: url.split(","), retryDelay: 200 }, { topic: name, group, membership });
  },
};

const position = {
  rabbitmq: ({ raw, id }) => `${raw.fields.routingKey}/${id}`,
  jetstream: ({ raw }) => `${raw.info.stream}/${raw.seq}`,
  sqs: ({ raw }) => raw.Attributes.MessageDeduplicationId ?? raw.MessageId,
  kafka: ({ raw }) => `${raw.topic}/${raw.partition}/${raw.offset}`,
}[config.Source.Adapter];

const idOptions = {
  "": { id: jsonField("/id") },
  decoder: { id: (m) => (Buffer.from(m.body).includes('"decode"') ? process.kill(process.pid, "SIGKILL") : jsonField("/id")(m)) },
  wrong: { id: jsonField("/wrong") },
  header: { id: (m) => config.IDPrefix + header("id")(m) },
  position: { id: (m) => config.IDPrefix + position(m), digests: async (m) => [await rawDigest(Buffer.from(position(m)))] },
}[config.IDSource];

function outage() {
  try {
    return readFileSync(tuning.Outage, "utf8");
  } catch {
    return undefined;
  }
}

async function misbehave({ id, fault, gated }) {
  if (gated && existsSync(tuning.Gate)) throw retryable(new Error("the gate is closed"));
  const kind = outage();
  if (kind !== undefined) {
    record("failed", id);
    throw (kind === "unavailable" ? unavailable : retryable)(new Error("the database is down"));
  }
  if (fault === undefined || tuning.Replay !== null) return;
  record(fault, id);
  if (fault === "bug") throw permanent(new Error("bug"));
  if (fault === "crash") process.kill(process.pid, "SIGKILL");
  await new Promise(() => undefined);
}

async function handle(message, effect) {
  const event = JSON.parse(new TextDecoder().decode(message.body));
  if (event.poison) throw retryable(new Error("poison"));
  await misbehave(event);
  await sleep(event.sleepMs ?? 0);
  pass("before-effect");
  await effect(event.id);
  pass("after-effect");
  if (event.failAfterEffect) throw new Error("timeout after the effect");
}

// batch_worker_test.go explains the next three functions.
async function beginBatch(items) {
  const all = items.map((item) => ({ item, event: JSON.parse(new TextDecoder().decode(item.message.body)) }));
  record("batch", all.map(({ event }) => event.id).join(","));
  while (existsSync(tuning.Hold)) await sleep(20);
  await sleep(Math.max(...all.map(({ event }) => event.sleepMs ?? 0)));
  for (const { item, event } of all) {
    if (event.fault === "bug") item.fail(permanent(new Error("bug")));
  }
  return all.filter(({ event }) => event.fault !== "bug");
}

async function serviceBatch(items) {
  const batch = await beginBatch(items);
  if (batch.some(({ event }) => event.poison)) throw retryable(new Error("poison"));
  for (const { item, event } of batch) {
    pass("before-effect");
    if (leaseClock() > item.grant.leaseUntilMs) {
      item.fail(retryable(new Error("the lease has expired")));
      continue;
    }
    record("effect", event.id);
    pass("after-effect");
    item.complete();
  }
}

async function inboxBatch(items, tx) {
  const batch = await beginBatch(items);
  for (let i = 0; i < batch.length; i++) pass("before-effect");
  await tx.query("INSERT INTO effects (id) SELECT unnest($1::text[])", [batch.map(({ event }) => event.id)]);
  for (const { item, event } of batch) {
    if (event.poison) throw new Error("poison");
    pass("after-effect");
    item.complete();
  }
}

async function handler() {
  if (config.Database === "") {
    const client = createClient();
    // After an outage, parked copies have the completions that `close` reports.
    closers.push(() => client.close().catch((error) => error.reason === "NOT_RECORDED" || Promise.reject(error)));
    if (tuning.BatchSize > 0) return withServiceBatch(client, serviceBatch);
    return withService(client, (message, grant) => {
      record("granted", grant.eventId);
      return handle(message, (id) => {
        // A worker that was descheduled past its lease must not act.
        if (leaseClock() > grant.leaseUntilMs) throw new Error("the lease has expired");
        record("effect", id);
      });
    });
  }
  const [{ default: pg }, { createInbox }] = await Promise.all([import("pg"), import("@warifu/client/pg")]);
  const schema = new URL(config.Database).searchParams.get("search_path");
  const pool = new pg.Pool({ connectionString: config.Database, options: `-c search_path=${schema}`, max: 3 });
  closers.push(() => pool.end());
  const inbox = createInbox({ redeliveryWindowMs: 3_600_000 });
  if (tuning.BatchSize > 0) return withInboxBatch(inbox, pool, inboxBatch);
  return withInbox(inbox, pool, (message, tx) => handle(message, (id) => tx.query("INSERT INTO effects (id) VALUES ($1)", [id])));
}

function recording(delivery) {
  const subject = delivery.message.headers["warifu-event-id"];
  let outcome = "settled";
  record("delivered", subject);
  record("count", `${delivery.count ?? 0}/${delivery.limit ?? 0}`);
  return {
    ...delivery,
    forward(to, headers) {
      outcome = to === "parking" ? "parked" : "settled";
      return delivery.forward(to, headers);
    },
    ack() {
      pass("before-ack");
      record(outcome, subject);
      return delivery.ack();
    },
  };
}

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());
const adapter = await adapters[config.Source.Adapter]();
const broker = {
  inspect: () => adapter.inspect(),
  async connect(subscription, signal) {
    const session = await adapter.connect(subscription, signal);
    record("connected", "-");
    return { fetch: (limit, deliver) => session.fetch(limit, (d) => deliver(recording(d))), close: () => session.close() };
  },
};
try {
  const consumer = createConsumer({
    name: tuning.Consumer,
    broker,
    ...idOptions,
    handler: await handler(),
    skip: (message) => "skip" in message.headers,
    concurrency: tuning.Concurrency || 8,
    ...(tuning.BatchSize > 0 && { batchSize: tuning.BatchSize }),
    ...(tuning.BatchWait > 0 && { batchWaitMs: tuning.BatchWait / 1e6 }),
    ...(tuning.MaxAttempts > 0 && { maxAttempts: tuning.MaxAttempts }),
    ...(tuning.RetryPeriod > 0 && { retryPeriodMs: tuning.RetryPeriod / 1e6 }),
    ...(tuning.SingleActive && { singleActive: { client: createClient() } }),
    unorderedAcrossWorkers: !tuning.SingleActive && !tuning.NoOrderChoice,
    retryDelayMs: 50,
    parkDelayMs: 1000,
    ...(tuning.HandlerTimeout > 0 && { handlerTimeoutMs: tuning.HandlerTimeout / 1e6 }),
    ...(tuning.DrainTimeout > 0 && { drainTimeoutMs: tuning.DrainTimeout / 1e6 }),
  });
  if (tuning.Replay === null) {
    await consumer.run(stop.signal);
  } else {
    const { Reasons: reasons, Limit: limit } = tuning.Replay;
    const options = { ...(reasons && { reasons }), ...(limit > 0 && { limit }) };
    const { replayed, failed, kept } = await consumer.replay(options, stop.signal);
    record("replay", `replayed=${replayed},failed=${failed},kept=${kept}`);
  }
} catch (error) {
  console.error(error);
  process.exitCode = error instanceof ConfigError ? exitConfig : 1;
}
// The process must end by itself, which shows that the adapter left nothing open.
for (const close of closers) await close();
