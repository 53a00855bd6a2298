/** A consumer on a fake broker and the in-memory server. It needs fake timers. */

import { expect, onTestFinished, vi } from "vitest";
import { sleep } from "../../src/clock.js";
import type { Broker, BrokerSettings, ConsumerOptions, Delivery, Message } from "../../src/consumer.js";
import { createConsumer, messageId, withService } from "../../src/consumer.js";
import { Wakeup } from "../../src/consumer/wait.js";
import { createMemoryServer } from "../../src/testing.js";

const ackTimeoutMs = 3000;

export class FakeBroker implements Broker {
  readonly queues = { source: [] as Message[], parking: [] as Message[], deadLetter: [] as Message[] };
  /** `expired` counts keep-alives and settlements that came after the timeout. */
  readonly counts = { delivered: 0, acked: 0, released: 0, expired: 0 };
  readonly revoke = new AbortController();
  settings: BrokerSettings = { warnings: [] };
  keepAliveMs = 0;
  failing = { forward: false, fetch: false };
  readonly #wakeups: Wakeup[] = [];

  send(ids: string[], more: Partial<Message> = {}): void {
    for (const id of ids) this.push("source", { topic: "orders", id, key: "", headers: {}, body: new Uint8Array(), raw: null, ...more });
  }

  inspect() {
    return Promise.resolve(this.settings);
  }

  connect({ parked }: { parked: boolean }, stop: AbortSignal) {
    const wakeup = new Wakeup();
    this.#wakeups.push(wakeup);
    const fetch = async (_: number, deliver: (delivery: Delivery) => void) => {
      if (this.failing.fetch) throw new Error("connection lost");
      const message = this.queues[parked ? "parking" : "source"].shift();
      if (message === undefined) await wakeup.wait(stop);
      else deliver(this.#delivery(message));
    };
    return Promise.resolve({ fetch, close: () => Promise.resolve() });
  }

  push(queue: keyof FakeBroker["queues"], message: Message): void {
    this.queues[queue].push(message);
    for (const wakeup of this.#wakeups) wakeup.notify();
  }

  #delivery(message: Message): Delivery {
    let alive = Date.now();
    const touch = (count?: "acked" | "released") => () => {
      if (Date.now() - alive > ackTimeoutMs) this.counts.expired++;
      alive = Date.now();
      if (count) this.counts[count]++;
    };
    this.counts.delivered++;
    return {
      message,
      orderKey: message.key,
      revoked: this.revoke.signal,
      keepAlive: { timeoutMs: ackTimeoutMs, extend: () => sleep(this.keepAliveMs).then(touch()) },
      ack: touch("acked"),
      release: touch("released"),
      forward: (to, headers) => {
        if (this.failing.forward) return Promise.reject(new Error("no such queue"));
        this.push(to, { ...message, topic: "copies", headers, raw: `copy of ${String(message.raw)}` });
        return Promise.resolve();
      },
    };
  }
}

export function rig(before: (message: Message, signal: AbortSignal) => unknown = () => undefined) {
  const server = createMemoryServer();
  server.clock.run();
  const client = server.client();
  const broker = new FakeBroker();
  const effects: string[] = [];
  const handler = withService(client, async (message, _, signal) => {
    await before(message, signal);
    effects.push(message.id);
  });
  // The default digest is computed off the fake clock.
  const digests = ({ body }: Message) => [{ scheme: "length", value: Uint8Array.of(body.length) }];
  const options: ConsumerOptions = { name: "orders", broker, id: messageId(), handler, digests, logger: { warn: () => undefined } };

  function start(more: Partial<ConsumerOptions> = {}) {
    const consumer = createConsumer({ ...options, ...more });
    const controller = new AbortController();
    const ended = consumer.run(controller.signal).catch((error: unknown) => error);
    /** Resolves to the error of `run`, if any. */
    const stop = async () => {
      controller.abort();
      await vi.advanceTimersByTimeAsync(60_000);
      return ended;
    };
    onTestFinished(async () => {
      await stop();
      vi.useRealTimers();
    });
    return { consumer, stop };
  }

  function expectBroker(delivered: number, acked: number, released: number, ...dead: string[]) {
    expect(broker.counts).toEqual({ delivered, acked, released, expired: 0 });
    expect(broker.queues.deadLetter.map(({ headers }) => headers["warifu-reason"]).sort()).toEqual(dead);
  }

  /** Takes the event's lease as another worker would. */
  async function claimElsewhere(id: string) {
    const claim = client.claim({ consumer: "orders", id, digests: [{ scheme: "length", value: Uint8Array.of(0) }] });
    await vi.advanceTimersByTimeAsync(10);
    expect((await claim).decision).toBe("GRANTED");
  }

  return { server, client, broker, effects, options, start, expectBroker, claimElsewhere };
}
