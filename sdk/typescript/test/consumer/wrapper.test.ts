import { beforeEach, expect, test, vi } from "vitest";
import { type MessageHandler, withService } from "../../src/consumer.js";
import { retryable } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { simulateCrashes } from "./crashes.js";
import { advanceSeconds, failingHandler, LogEntry, setupConsumer } from "./setup.js";

// A wrapper is an application's MessageHandler that delegates to the SDK's. Crash detection must work through it: an event
// that was running in a crash runs alone, and after three crashes it is parked (moved to a retry queue).
beforeEach(() => void vi.useFakeTimers());

test.each([1, 2])("a wrapper runs two events of a message at once after %i crashes", async (crashes) => {
  const env = setupConsumer();
  await simulateCrashes(env, crashes, ["a"]);
  const inner = env.options.handler;
  const handle: MessageHandler["handle"] = async (call) => {
    if (call.event.id === "slow") return sleep(2000).then(() => ({ outcome: "GRANTED" }));
    const [first] = await Promise.all([inner.handle(call), inner.handle({ ...call, event: { ...call.event, id: "receipt" } })]);
    return first;
  };
  env.broker.send(["slow", "a"]);
  env.start({ handler: { ...inner, handle } });
  await advanceSeconds(60);
  expect(["a", "receipt"].map((id) => env.server.lookup("orders", id).state)).toEqual(["COMPLETED", "COMPLETED"]);
  env.expectEffects(["a", "a"]); // the handler records the message's ID for both events
});

test("a call that outlives its wrapper still sees the earlier lease expiry as a takeover", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 1, ["a"]);
  const digests = [{ scheme: "length", value: Uint8Array.of(0) }];
  // Attempt 1 crashed. Attempt 2 is released here, so the server alone would report no expired lease to attempt 3.
  const [second] = await Promise.all([env.client.claim({ consumer: "orders", id: "a", digests }), advanceSeconds(0.1)]);
  if (second.decision === "GRANTED") await Promise.all([env.client.release(second.grant), advanceSeconds(0.1)]);
  const seen: unknown[] = [];
  const inner = withService(env.client, (_, grant) => void seen.push(grant));
  const handle = vi.fn<MessageHandler["handle"]>((call) => inner.handle(call));
  // The first call returns before it starts the SDK's handler.
  handle.mockImplementationOnce((call) => {
    void sleep(1).then(() => inner.handle(call));
    return Promise.resolve({ outcome: "IN_PROGRESS" });
  });
  env.broker.send(["a"]);
  env.start({ handler: { ...inner, handle } });
  await advanceSeconds(1);
  expect(seen).toMatchObject([{ attempt: 3, takeover: "LEASE_LAPSED" }]);
});

test("a call that fails after its wrapper has returned is no crash", async () => {
  const fail = failingHandler("a", 5);
  const env = setupConsumer((message) => sleep(1500).then(() => fail(message)));
  const inner = env.options.handler;
  const handle: MessageHandler["handle"] = (call) =>
    Promise.race([inner.handle(call), sleep(1000).then(() => ({ outcome: "IN_PROGRESS" as const }))]);
  env.broker.send(["a"]);
  env.start({ handler: { ...inner, handle } });
  await advanceSeconds(20); // less than a lease
  env.expectEffects(["a"]);
});

test("a wrapper that goes on after a failure keeps one schedule", async () => {
  const env = setupConsumer();
  const inner = withService(env.client, (_, { eventId }) => {
    if (eventId === "a") throw retryable("bad");
  });
  const handle: MessageHandler["handle"] = async (call) => {
    const first = await inner.handle(call);
    await inner.handle({ ...call, event: { ...call.event, id: "receipt" } });
    return first;
  };
  env.broker.send(["a"]);
  env.start({ handler: { ...inner, handle }, retryPeriodMs: 40_000 });
  await advanceSeconds(45);
  env.expectDeadLetters(["HANDLER_FAILED"]);
});

test("crashes are counted through a wrapper of the client", async () => {
  const env = setupConsumer();
  const { client } = env;
  const handler = withService({
    do: (event, run, options) => client.do(event, run, { ...options }),
    policy: client.policy.bind(client),
  }, () => undefined);
  await simulateCrashes(env, 3, ["a"]);
  env.broker.send(["a"]);
  const { consumer } = env.start({ handler });
  await advanceSeconds(20);
  expect(consumer.stats()).toMatchObject({ applied: 0, parked: 1 });
});

test("crash detection follows the event ID that a wrapper claims", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["tenant/a"]);
  const inner = env.options.handler;
  const handle: MessageHandler["handle"] = (call) => inner.handle({ ...call, event: { ...call.event, id: "tenant/a" } });
  env.broker.send(["a"]);
  const { consumer } = env.start({ handler: { ...inner, handle } });
  await advanceSeconds(20);
  env.expectEffects([]);
  expect(consumer.stats().parked).toBe(1);
});

test("a last delivery is parked if its adapter throws while it is identified", async () => {
  const env = setupConsumer();
  env.broker.limit = env.broker.firstCount = 2; // the message arrives at the broker's delivery limit
  const entry = new LogEntry(1, "t");
  entry.stamp = () => {
    throw new Error("no stamp");
  };
  env.broker.send(["a"], { raw: entry });
  env.start({ id: ({ raw }) => String((raw as LogEntry).offset) });
  await advanceSeconds(10);
  expect(env.broker.forwards).toBe(1); // the parked copy
});
