import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, type Message, unavailable, withService } from "../../src/consumer.js";
import { Batch } from "../../src/consumer/batch.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds, numberedIds, setupConsumer } from "./setup.js";

// A function in the consumer's options can throw `unavailable` when its own dependency is down. The loop must then wait.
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

test.each(functions)("an unavailable %s function pauses fetching, and every message later runs in order", async (_, options) => {
  const env = setupConsumer();
  env.broker.expires = false;
  env.broker.send(numberedIds("e", 150), { key: "k" });
  const { consumer } = env.start(options(downFor(120)));
  await advanceSeconds(60);
  expect(consumer.stats().received).toBeLessThan(41); // far fewer than the 150 that were sent
  expect(env.logCount("fetching paused until a configured function")).toBe(1);
  env.expectEffects([]);
  await advanceSeconds(70);
  env.expectDeliveredAckedReleased(150, 150, 0);
  expect(env.effects).toEqual(numberedIds("e", 150));
});

test.each(functions)("restarts lose nothing while %s is unavailable", async (_, options) => {
  const env = setupConsumer();
  const given = options(downFor(60));
  env.broker.limit = 3; // the broker drops a message after 3 deliveries, and there are 8 restarts
  env.broker.send(["a", "b"]);
  for (let n = 0; n < 8; n++) {
    const { controller, ended } = env.start(given);
    await advanceSeconds(10);
    controller.abort();
    await Promise.all([ended, advanceSeconds(1)]);
  }
  env.expectEffects(["a", "b"]);
  env.expectDeadLetters([]);
});

test.each(functions)("a batch fails its messages without a run while %s is unavailable", async (_, options) => {
  const env = setupConsumer();
  env.broker.send(["a", "b"]);
  const deliveries = env.broker.queues.source.map((message) => ({ message, orderKey: "", position: message.id }));
  const batch = new Batch({ ...env.options, ...options(downFor(Infinity)) });
  const [failed] = await Promise.all([batch.process(deliveries, 60_000), advanceSeconds(10)]);
  expect(failed.map(({ position }) => position)).toEqual(["a", "b"]);
  env.expectEffects([]);
});

test("keys that resolve out of order keep the messages in order", async () => {
  const env = setupConsumer();
  const down = downFor(60);
  env.broker.send(["a", "b", "c"]);
  env.start({ orderKey: ({ id }) => (id === "a" ? down("k") : id === "b" ? sleep(500).then(() => "k") : "k") });
  await advanceSeconds(70);
  expect(env.effects).toEqual(["a", "b", "c"]);
});

test("an async skip selects messages", async () => {
  const env = setupConsumer();
  env.broker.send(["a", "b"]);
  env.start({ skip: ({ id }) => Promise.resolve(id === "a") });
  await advanceSeconds(1);
  env.expectEffects(["b"]);
  env.expectDeliveredAckedReleased(2, 2, 0);
});

test("a function that is unavailable for one message delays no others", async () => {
  const env = setupConsumer();
  env.broker.send(["unknown schema"]);
  env.start({ id: ({ id }) => (id === "unknown schema" ? downFor(1)(id) : id) });
  await advanceSeconds(60);
  env.broker.send(numberedIds("e", 50));
  await advanceSeconds(20);
  env.expectEffects(numberedIds("e", 50));
  env.expectDeadLetters([]);
});

test("an unavailable lookup keeps its message in order", async () => {
  const env = setupConsumer();
  // Under HOLD, the expired lease puts "a" in doubt. The recovery lookup, which can resolve that, is down for 120 s.
  env.server.consumer("orders", { hold: true });
  await env.claimElsewhere("a");
  const down = downFor(120);
  const recovery = { delayMs: 0, lookup: () => down({ found: false }) };
  const handler = withService(env.client, ({ id }) => void env.effects.push(id), { recovery });
  env.broker.send(["a", "b"], { key: "k" });
  env.start({ handler });
  await advanceSeconds(190);
  env.expectDeliveredAckedReleased(2, 2, 0);
  expect(env.effects).toEqual(["a", "b"]);
});
