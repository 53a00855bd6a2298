import { getEventListeners } from "node:events";
import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { type Message, type MessageHandler, unavailable } from "../../src/consumer.js";
import { WarifuError } from "../../src/index.js";
import { elapse, failing, numbered, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());
const first = "k0000";

test.each([
  ["a failure", () => failing(first, 7)],
  ["an outage", () => failing(first, 60, unavailable("down"))],
  ["a slow handler", () => (message: Message) => message.id === first && sleep(60_000)],
  ["another worker's lease", undefined],
])("%s delays only its key", async (_, trouble) => {
  const r = rig(trouble?.());
  if (trouble === undefined) await r.claimElsewhere(first);
  r.broker.expires = false;
  r.broker.send(numbered("k", 40), { headers: { "warifu-order-key": "k" } });
  r.broker.send(numbered("e", 100));
  r.start();
  await elapse(6.5);
  r.expectEffects(numbered("e", 100));
  await elapse(120);
  expect(r.effects.slice(100)).toEqual(numbered("k", 40));
});

test("a key that is catching up blocks no others", async () => {
  const r = rig(({ id }) => sleep(id === first ? 10_000 : 1000));
  r.broker.expires = false;
  r.broker.send(numbered("k", 50));
  r.start({ orderKey: ({ id }) => id[0] });
  await elapse(15);
  r.broker.send([...numbered("k-later", 20), "other"]);
  await elapse(2);
  expect(r.effects).toContain("other");
});

test.each(["busy", "quiet"])("failing claims of one event do not pause a %s queue", async (queue) => {
  const r = rig();
  const error = new WarifuError({ op: "claim", kind: "INTERNAL" });
  const handler: MessageHandler = {
    ...r.options.handler,
    handle: async (call) => (call.event.id === "unreadable" ? { outcome: "UNDECIDED", error } : r.options.handler.handle(call)),
  };
  r.broker.send(["unreadable"]);
  r.start({ handler });
  if (queue === "quiet") await elapse(60);
  r.broker.send(numbered("e", 50));
  await elapse(10);
  r.expectEffects(numbered("e", 50));
});

test.each([
  [0, 4096 + 16],
  [1 << 20, 64 + 16],
])("waiting messages of %i bytes are bounded, and leave no listeners or timers", async (size, held) => {
  const r = rig(failing("", Infinity, unavailable("down")));
  const timers = vi.getTimerCount();
  r.broker.expires = size > 0;
  r.broker.send(numbered("k", 4500), { key: "k", body: new Uint8Array(size) });
  const { stop, controller } = r.start();
  const listeners = () => [r.broker.revoke, controller].map(({ signal }) => getEventListeners(signal, "abort").length);
  await elapse(0.5);
  r.expectBroker(held, 0, 0);
  expect(listeners()).toEqual([1, 1]);
  await stop();
  await r.client.close();
  r.expectBroker(held, 0, held);
  expect([listeners(), vi.getTimerCount()]).toEqual([[0, 0], timers]);
});

test("one slot keeps the order", async () => {
  const r = rig(failing("a", 5));
  r.broker.send(["a", "b"]);
  r.start({ concurrency: 1 });
  await elapse(60);
  expect(r.effects).toEqual(["a", "b"]);
});

test("skipped messages need no ID", async () => {
  const r = rig();
  r.broker.send(["", "", "", "a", "", "b"], { key: "k" });
  const { consumer } = r.start({ skip: ({ id }) => id === "" });
  await elapse(1);
  expect([r.effects, consumer.stats().skipped]).toEqual([["a", "b"], 4]);
  r.expectBroker(6, 6, 0);
});
