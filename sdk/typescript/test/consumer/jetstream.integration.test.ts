/** The parts of the JetStream adapter that sdk/go/brokers/conformance cannot reach from outside, on a real server. */

import { execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { type JetStreamManager, jetstreamManager, type JsMsg } from "@nats-io/jetstream";
import { connect, type NatsConnection } from "@nats-io/transport-node";
import { beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { jetstream } from "../../src/brokers/jetstream.js";
import type { Delivery } from "../../src/consumer/broker.js";
import { root } from "../built.js";
import { waitUntil } from "../time.js";

let connection: NatsConnection;
let jsm: JetStreamManager;

beforeAll(async () => {
  await promisify(execFile)(join(root, "../../.ci/brokers"), ["nats"]);
  const store = await mkdtemp(join(tmpdir(), "warifu-nats-"));
  const server = spawn(join(root, "../../.tools/brokers/nats/nats-server"), ["-js", "-sd", store, "-a", "127.0.0.1", "-p", "-1"]);
  const closed = once(server, "close");
  let log = "";
  server.stderr.on("data", (data: Buffer) => (log += data.toString()));
  await waitUntil(() => log.includes("Server is ready") || server.exitCode !== null);
  const servers = /client connections on (\S+)/.exec(log)?.[1];
  if (servers === undefined) throw new Error(log);
  connection = await connect({ servers });
  jsm = await jetstreamManager(connection);
  return async () => {
    await connection.close();
    server.kill();
    await closed;
    await rm(store, { recursive: true });
  };
});

/** Creates a stream with one message, and receives that message in a session that fetches nothing more. */
async function receive(stream: string = randomUUID()) {
  await jsm.streams.add({ name: stream, subjects: [stream] });
  await jsm.consumers.add(stream, { durable_name: "c", ack_policy: "explicit", ack_wait: 3600e9 });
  await jsm.jetstream().publish(stream, "x");
  const broker = jetstream(connection, { stream, consumer: "c" });
  const session = await broker.connect({ parked: false, maxInFlight: 1 }, new AbortController().signal);
  const deliveries: Delivery[] = [];
  while (deliveries.length === 0) await session.fetch(1, (delivery) => deliveries.push(delivery));
  const unacknowledged = async (): Promise<number> => (await jsm.consumers.info(stream, "c")).num_ack_pending;
  return { stream, delivery: deliveries[0]!, unacknowledged };
}

/** Makes the interval between two checks of the consumer pass. */
function skipInterval(): void {
  const now = performance.now.bind(performance);
  const clock = vi.spyOn(performance, "now").mockImplementation(() => now() + 1000);
  onTestFinished(() => clock.mockRestore());
}

test("a late acknowledgement reaches a consumer that still exists", async () => {
  const { delivery, unacknowledged } = await receive();
  skipInterval();
  await delivery.ack();
  await waitUntil(async () => (await unacknowledged()) === 0);
  expect(delivery.revoked?.aborted).toBe(false);
});

// Another session has the new message, so the old session has seen no error.
test("a late acknowledgement does not remove the message that a recreated stream has at its sequence number", async () => {
  const old = await receive();
  await jsm.streams.delete(old.stream);
  const { unacknowledged } = await receive(old.stream);
  skipInterval();
  await expect(old.delivery.ack()).rejects.toSatisfy((error) => error === old.delivery.revoked?.reason);
  expect(await unacknowledged()).toBe(1);
});

test.each(["stream", "consumer"])("a keep-alive revokes the delivery after its %s is deleted", async (deleted) => {
  const { stream, delivery } = await receive();
  await (deleted === "stream" ? jsm.streams.delete(stream) : jsm.consumers.delete(stream, "c"));
  skipInterval();
  await delivery.keepAlive!.extend();
  await vi.waitUntil(() => delivery.revoked?.aborted, { timeout: 30_000 });
  await expect(delivery.ack()).rejects.toBe(delivery.revoked?.reason);
});

// The loop detects an ID that is derived from the position by recomputing it for a copy that is moved to the next position.
type Raw = JsMsg & { reply: string; di: JsMsg["info"]; msg: { reply: string } };

/** Every member that shows the sequence number, including those that the type `JsMsg` omits. */
function sequencesOf(raw: Raw): number[] {
  const inReplies = [raw.reply, raw.msg.reply].map((reply) => Number(reply.split(".").at(-4)));
  return [raw.seq, raw.info.streamSequence, raw.di.streamSequence, ...inReplies];
}

test("a moved message has another sequence number in every member, and is otherwise the same", async () => {
  const { delivery } = await receive();
  const [raw, moved] = [delivery.message.raw, delivery.entry!.moved()] as [Raw, Raw];
  expect(sequencesOf(moved)).toEqual([2, 2, 2, 2, 2]);
  expect(sequencesOf(raw)).toEqual([1, 1, 1, 1, 1]);
  const rest = (m: Raw): unknown[] => [m.subject, m.string(), m.timestampNanos, { ...m.info, streamSequence: 0 }];
  expect(rest(moved)).toEqual(rest(raw));
});

test("a reply subject with a domain is moved too", async () => {
  const { delivery } = await receive();
  const reply = (seq: number): string => `$JS.ACK.domain.account.stream.c.1.${seq}.1.1700000000.0.random`;
  Object.defineProperty((delivery.message.raw as Raw).msg, "reply", { value: reply(1) });
  expect(delivery.entry!.moved()).toHaveProperty("reply", reply(2));
});
