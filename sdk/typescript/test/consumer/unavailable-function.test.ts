import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, type Message, unavailable, withService } from "../../src/consumer.js";
import { Batch } from "../../src/consumer/batch.js";
import { sleep } from "../../src/runtime/clock.js";
import { elapse, numbered, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

/** Returns a function that resolves to its argument, after it has reported an outage for `seconds`. */
function downFor(seconds: number) {
  const until = Date.now() + seconds * 1000;
  return async <T>(value: T): Promise<T> => {
    await sleep(1);
    if (Date.now() < until) throw unavailable("the registry is down");
    return value;
  };
}

type Down = ReturnType<typeof downFor>;
const functions = Object.entries({
  id: (down: Down) => ({ id: ({ id }: Message) => down(id) }),
  digests: (down: Down) => ({ digests: () => down([]) }),
  time: (down: Down) => ({ time: () => down(undefined) }),
  skip: (down: Down) => ({ skip: () => down(false) }),
  orderKey: (down: Down) => ({ orderKey: ({ key }: Message) => down(key) }),
  around: (down: Down) => ({ around: <T>(_: Message, run: () => Promise<T>) => down(0).then(run) }),
} satisfies Record<string, (down: Down) => Partial<ConsumerOptions>>);

test.each(functions)("an unavailable %s pauses the loop", async (_, options) => {
  const r = rig();
  r.broker.expires = false;
  r.broker.send(numbered("e", 150), { key: "k" });
  const { consumer } = r.start(options(downFor(120)));
  await elapse(60);
  expect(consumer.stats().received).toBeLessThan(41);
  expect(r.logged("fetching paused until a configured function")).toBe(1);
  r.expectEffects([]);
  await elapse(70);
  r.expectBroker(150, 150, 0);
  expect(r.effects).toEqual(numbered("e", 150));
});

test.each(functions)("restarts lose nothing while %s is unavailable", async (_, options) => {
  const r = rig();
  const given = options(downFor(60));
  r.broker.limit = 3;
  r.broker.send(["a", "b"]);
  for (let n = 0; n < 8; n++) {
    const { controller, ended } = r.start(given);
    await elapse(10);
    controller.abort();
    await Promise.all([ended, elapse(1)]);
  }
  r.expectEffects(["a", "b"]);
  r.expectDead([]);
});

test.each(functions)("a batch leaves its messages while %s is unavailable", async (_, options) => {
  const r = rig();
  r.broker.send(["a", "b"]);
  const deliveries = r.broker.queues.source.map((message) => ({ message, orderKey: "", position: message.id }));
  const batch = new Batch({ ...r.options, ...options(downFor(Infinity)) });
  const [failed] = await Promise.all([batch.process(deliveries, 60_000), elapse(10)]);
  expect(failed.map(({ position }) => position)).toEqual(["a", "b"]);
  r.expectEffects([]);
});

test("keys that resolve out of order keep the messages in order", async () => {
  const r = rig();
  const down = downFor(60);
  r.broker.send(["a", "b", "c"]);
  r.start({ orderKey: ({ id }) => (id === "a" ? down("k") : id === "b" ? sleep(500).then(() => "k") : "k") });
  await elapse(70);
  expect(r.effects).toEqual(["a", "b", "c"]);
});

test("an async skip selects messages", async () => {
  const r = rig();
  r.broker.send(["a", "b"]);
  r.start({ skip: ({ id }) => Promise.resolve(id === "a") });
  await elapse(1);
  r.expectEffects(["b"]);
  r.expectBroker(2, 2, 0);
});

test("a function that is unavailable for one message delays no others", async () => {
  const r = rig();
  r.broker.send(["unknown schema"]);
  r.start({ id: ({ id }) => (id === "unknown schema" ? downFor(1)(id) : id) });
  await elapse(60);
  r.broker.send(numbered("e", 50));
  await elapse(20);
  r.expectEffects(numbered("e", 50));
  r.expectDead([]);
});

test("an unavailable lookup keeps its message in order", async () => {
  const r = rig();
  r.server.consumer("orders", { hold: true });
  await r.claimElsewhere("a");
  const down = downFor(120);
  const recovery = { delayMs: 0, lookup: () => down({ found: false }) };
  const handler = withService(r.client, ({ id }) => void r.effects.push(id), { recovery });
  r.broker.send(["a", "b"], { key: "k" });
  r.start({ handler });
  await elapse(190);
  r.expectBroker(2, 2, 0);
  expect(r.effects).toEqual(["a", "b"]);
});
