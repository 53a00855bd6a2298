/** The adapters refuse a library that lacks what they use. sdk/go/brokers/conformance starts them with the real ones. */

import { EventEmitter } from "node:events";
import { PassThrough } from "node:stream";
import type { ChannelModel } from "amqplib";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { kafka } from "../../src/brokers/kafka.js";
import { loadLibrary } from "../../src/brokers/kafka-client.js";
import { rabbitmq } from "../../src/brokers/rabbitmq.js";
import { ConfigError } from "../../src/consumer/broker.js";

describe("amqplib", () => {
  function start(change: object) {
    const connection = {
      recvFrame: () => false,
      rest: Buffer.alloc(0),
      stream: new PassThrough().on("error", () => undefined),
      channels: { 1: { buffer: new PassThrough() } },
      frameMax: 4096,
      ...change,
    };
    const done = () => Promise.resolve();
    const publish = vi.fn();
    const channel = Object.assign(new EventEmitter(), { connection, ch: 1, checkQueue: done, publish, waitForConfirms: done });
    const open = () => Promise.resolve(channel);
    const close = vi.fn(done);
    const model = Object.assign(new EventEmitter(), { connection, createChannel: open, createConfirmChannel: open, close });
    return { started: rabbitmq(() => Promise.resolve(model as unknown as ChannelModel), { queue: "q" }).inspect(), publish, close };
  }

  test.each([{}, { rest: undefined, unparsed: { bytes: Buffer.alloc(0) } }])("starts with known internals (%#)", async (change) => {
    await expect(start(change).started).resolves.toMatchObject({ warnings: [] });
  });

  test.each(["recvFrame", "rest", "stream", "channels", "frameMax"])("is refused without %s", async (member) => {
    const { started, publish, close } = start({ [member]: undefined });
    await expect(started).rejects.toThrow(ConfigError);
    expect(publish).not.toHaveBeenCalled();
    expect(close).toHaveBeenCalledOnce();
  });
});

describe("@platformatic/kafka", () => {
  const missing = [
    "Base", "Reader", "Writer", "ResponseError", "createAPI", "parseBroker", "readRecord", "compressionsAlgorithms",
    "fetchV12", "fetchV13", "connections",
  ];

  /** Imitates a version that exports everything from its main module. */
  function removeSubpath(): void {
    vi.doMock("@platformatic/kafka/apis", () => Promise.reject(new Error("not exported")));
    onTestFinished(() => vi.doUnmock("@platformatic/kafka/apis"));
  }

  test("provides the codecs of its subpath, not the deprecated ones", async () => {
    expect((await loadLibrary()).fetchV13).toBe((await import("@platformatic/kafka/apis")).fetchV13);
  });

  test("provides the codecs of its main module if it has no subpath", async () => {
    removeSubpath();
    expect((await loadLibrary()).fetchV13).toBe((await vi.importActual("@platformatic/kafka"))["fetchV13"]);
  });

  test.each(missing)("is refused without %s", async (name) => {
    const library = { ...(await vi.importActual("@platformatic/kafka")), ...(name === "connections" && { Base: Object }) };
    removeSubpath();
    Reflect.deleteProperty(library, name);
    vi.doMock("@platformatic/kafka", () => library);
    onTestFinished(() => vi.doUnmock("@platformatic/kafka"));
    const broker = kafka({ clientId: "test", bootstrapBrokers: [] }, { topic: "t", group: "g" });
    for (const start of [() => broker.inspect(), () => broker.connect({ parked: false, maxInFlight: 1 }, AbortSignal.abort())]) {
      const error = await start().catch((cause: unknown) => cause);
      expect(error).toBeInstanceOf(ConfigError);
      expect(String(error)).toContain(`"${name}"`);
    }
  });
});
