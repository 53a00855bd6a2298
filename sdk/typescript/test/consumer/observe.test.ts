import { beforeEach, expect, test, vi } from "vitest";
import { type Message, unavailable, withService } from "../../src/consumer.js";
import type { ClientOptions } from "../../src/index.js";
import { observe, observeStats } from "../../src/observe.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

// In observe mode every handler runs, and the client only reports what the server would have decided.
beforeEach(() => void vi.useFakeTimers());

function setupObserving(options: ClientOptions = {}, before: () => void = () => undefined) {
  const env = setupConsumer();
  const client = env.server.client({ observe, logger: { debug: vi.fn(), warn: vi.fn() }, ...options });
  const handler = withService(client, ({ id }) => {
    before();
    env.effects.push(id);
  });
  return { ...env, client, handler };
}

test("in observe mode every message runs, including duplicates and those without an ID or digest", async () => {
  const env = setupObserving();
  const digests = ({ id }: Message) => {
    if (id === "throws") throw new Error("no digest");
    if (id === "unavailable") throw unavailable("no schema");
    return [];
  };
  const ids = ["a", "a", "", "", "", "", "throws", "unavailable"];
  env.broker.send(ids);
  env.start({ handler: env.handler, digests });
  await advanceSeconds(1);
  env.expectEffects(ids);
  env.expectDeliveredAckedReleased(8, 8, 0);
  // "a", "throws" and "unavailable" are recorded. The 4 missing IDs and the 2 failed digests count as unusable.
  expect(observeStats(env.client)).toMatchObject({ recorded: 3, duplicates: 1, unusable: 6 });
});

test.each(["hung", "a bad key"])("in observe mode the loop handles messages despite the fault: %s", async (fault) => {
  const env = setupObserving(fault === "hung" ? {} : { apiKey: "wrong" });
  if (fault === "hung") env.server.slow(0, 3_600_000);
  env.broker.send(["a", "b"]);
  env.start({ handler: env.handler });
  await advanceSeconds(2);
  env.expectDeliveredAckedReleased(2, 2, 0);
});

test("in observe mode a failed handler is retried, even under HOLD", async () => {
  const untilMs = Date.now() + 1000;
  const env = setupObserving({}, () => {
    if (Date.now() < untilMs) throw new Error("failed");
  });
  // An enforcing client would not retry here: under HOLD, an unknown outcome waits for an operator.
  env.server.consumer("orders", { hold: true });
  env.broker.send(["a", ""]);
  env.start({ handler: env.handler });
  await advanceSeconds(600);
  env.expectEffects(["a", ""]);
  env.expectDeadLetters([]);
});

// Columns: what an enforcing worker has parked, its header fields, and the effects. Under HOLD, the grant would end in doubt.
test.each([
  ["a completion", (grant: string) => `done=${grant}.SUCCEEDED&of=orders+a&result=`, []],
  ["a failure", (grant: string) => `failed=${grant}.NONE&failed-of=orders+a`, ["a"]],
])("an observing worker records %s from a parked copy, after an outage", async (_, fields, effects) => {
  const env = setupObserving();
  env.server.consumer("orders", { hold: true });
  const enforcing = env.server.client();
  const digests = [{ scheme: "length", value: new Uint8Array(1) }];
  const [claim] = await Promise.all([enforcing.claim({ consumer: "orders", id: "a", digests }), advanceSeconds(1)]);
  if (claim.decision !== "GRANTED") throw new Error(`the claim was ${claim.decision}`);
  const identity = `id=a&digest=00.length&time=&copy=1f.1&${fields(`${claim.grant.attemptId}.${claim.grant.fence}`)}&due=1`;
  env.broker.send(["a"], { headers: { "warifu-reason": "UNRECORDED", "warifu-retry-at": "1", "warifu-identity": identity } }, "parking");
  const outage = env.server.storeOutage();
  env.start({ handler: env.handler });
  await advanceSeconds(15);
  outage.end();
  await advanceSeconds(120);
  env.expectEffects(effects);
  env.expectDeliveredAckedReleased(1, 1, 0);
  expect((await Promise.all([enforcing.lookup("orders", "a"), advanceSeconds(1)]))[0].state).toBe("COMPLETED");
});
