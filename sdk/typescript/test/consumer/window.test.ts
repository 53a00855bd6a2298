import { getEventListeners } from "node:events";
import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { type Message, type MessageHandler, unavailable } from "../../src/consumer.js";
import { WarifuError } from "../../src/index.js";
import { advanceSeconds, failingHandler, numberedIds, setupConsumer } from "./setup.js";

// Messages that wait for their order key must neither block other keys nor accumulate without limit.
beforeEach(() => void vi.useFakeTimers());
const firstId = "k0000";

test.each([
  ["a failure", () => failingHandler(firstId, 7)],
  ["an outage", () => failingHandler(firstId, 60, unavailable("down"))],
  ["a slow handler", () => (message: Message) => message.id === firstId && sleep(60_000)],
  ["another worker's lease", undefined],
])("%s delays only its key", async (_, createHandler) => {
  const env = setupConsumer(createHandler?.());
  if (createHandler === undefined) await env.claimElsewhere(firstId);
  env.broker.expires = false;
  env.broker.send(numberedIds("k", 40), { headers: { "warifu-order-key": "k" } });
  env.broker.send(numberedIds("e", 100));
  env.start();
  await advanceSeconds(6.5);
  env.expectEffects(numberedIds("e", 100));
  await advanceSeconds(120);
  expect(env.effects.slice(100)).toEqual(numberedIds("k", 40));
});

test("a key that is catching up blocks no others", async () => {
  const env = setupConsumer(({ id }) => sleep(id === firstId ? 10_000 : 1000));
  env.broker.expires = false;
  env.broker.send(numberedIds("k", 50));
  env.start({ orderKey: ({ id }) => id[0] });
  await advanceSeconds(15);
  env.broker.send([...numberedIds("k-later", 20), "other"]);
  await advanceSeconds(2);
  expect(env.effects).toContain("other");
});

test.each(["busy", "quiet"])("failing claims of one event do not pause a %s queue", async (queue) => {
  const env = setupConsumer();
  const error = new WarifuError({ op: "claim", kind: "INTERNAL" });
  const handler: MessageHandler = {
    ...env.options.handler,
    handle: async (call) => (call.event.id === "unreadable" ? { outcome: "UNDECIDED", error } : env.options.handler.handle(call)),
  };
  env.broker.send(["unreadable"]);
  env.start({ handler });
  if (queue === "quiet") await advanceSeconds(60);
  env.broker.send(numberedIds("e", 50));
  await advanceSeconds(10);
  env.expectEffects(numberedIds("e", 50));
});

// Up to 4,096 messages or 64 MiB may wait, beside the 16 of the default concurrency. Columns: body size and messages held.
test.each([
  [0, 4096 + 16],
  [1 << 20, 64 + 16],
])("waiting messages of %i bytes are bounded, and leave no listeners or timers", async (size, held) => {
  const env = setupConsumer(failingHandler("", Infinity, unavailable("down")));
  const timers = vi.getTimerCount();
  env.broker.expires = size > 0;
  env.broker.send(numberedIds("k", 4500), { key: "k", body: new Uint8Array(size) });
  const { stop, controller } = env.start();
  const listeners = () => [env.broker.revoke, controller].map(({ signal }) => getEventListeners(signal, "abort").length);
  await advanceSeconds(0.5);
  env.expectDeliveredAckedReleased(held, 0, 0);
  expect(listeners()).toEqual([1, 1]);
  await stop();
  await env.client.close();
  env.expectDeliveredAckedReleased(held, 0, held);
  expect([listeners(), vi.getTimerCount()]).toEqual([[0, 0], timers]);
});

test("a concurrency of 1 keeps messages in order across retries", async () => {
  const env = setupConsumer(failingHandler("a", 5));
  env.broker.send(["a", "b"]);
  env.start({ concurrency: 1 });
  await advanceSeconds(60);
  expect(env.effects).toEqual(["a", "b"]);
});

test("skipped messages need no ID", async () => {
  const env = setupConsumer();
  env.broker.send(["", "", "", "a", "", "b"], { key: "k" });
  const { consumer } = env.start({ skip: ({ id }) => id === "" });
  await advanceSeconds(1);
  expect([env.effects, consumer.stats().skipped]).toEqual([["a", "b"], 4]);
  env.expectDeliveredAckedReleased(6, 6, 0);
});
