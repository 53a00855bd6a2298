/** Steps in the consumer loop. The Go SDK has the same scenarios. */

import { beforeEach, expect, test, vi } from "vitest";
import { permanent, unavailable, withService } from "../../src/consumer.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import { type Client, type StepContext, retryable, step } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { withFailingSaves } from "../steps/failing-saves.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());

/** Its handler has a held step "charge" and a step "mail". `during` runs in each step, and may fail it. */
function setupCheckout() {
  const env = setupConsumer();
  env.broker.expires = false;
  const handlerOf = (client: Client, during?: (name: string) => unknown, options?: Parameters<typeof withService>[2]) =>
    withService(client, async (_, grant) => {
      for (const name of ["charge", "mail"]) {
        const run = async () => {
          await during?.(name);
          env.effects.push(name);
          return name;
        };
        expect(await step(grant, name, run, { hold: name === "charge" })).toBe(name);
      }
    }, options);
  const expectDone = () => {
    expect([env.effects, env.server.lookup("orders", "a").state]).toEqual([["charge", "mail"], "COMPLETED"]);
    env.expectDeadLetters([]);
  };
  return { ...env, handlerOf, expectDone };
}

function failing(failed: string, error: Error, times = 1) {
  return (name: string) => {
    if (name === failed && times-- > 0) throw error;
  };
}

test.each([retryable("no effect"), new Error("unknown"), unavailable("down")])("a retry repeats no finished step: %s", async (error) => {
  const env = setupCheckout();
  env.broker.send(["a", "a"]);
  env.start({ handler: env.handlerOf(env.client, failing("mail", error)) });
  await advanceSeconds(300);
  env.expectDone();
});

test("steps continue in a third attempt on another worker, whose grant is a copy", async () => {
  const env = setupCheckout();
  env.broker.send(["a"]);
  const { stop } = env.start({ handler: env.handlerOf(env.client, failing("mail", retryable("failed"), 2)), maxAttempts: 2 });
  await advanceSeconds(60);
  await stop();
  env.server.resolveRetry("orders", "a");
  env.broker.queues.deadLetter.length = 0;
  env.broker.send(["a"]);
  env.start({ handler: env.handlerOf(env.server.client()) });
  await advanceSeconds(10);
  env.expectDone();
  expect(env.server.lookup("orders", "a").attempt).toBe(3);
});

test("a replayed dead letter keeps its finished steps", async () => {
  const env = setupCheckout();
  env.broker.settings = { warnings: [], replay: true };
  env.broker.send(["a"]);
  const { consumer } = env.start({ handler: env.handlerOf(env.client, failing("mail", permanent("failed"))) });
  await advanceSeconds(60);
  env.expectDeadLetters(["HANDLER_FAILED"]);
  expect((await Promise.all([consumer.replay(), advanceSeconds(60)]))[0]).toMatchObject({ replayed: 1 });
  env.expectDone();
});

// With one attempt, a failure that counted would be a dead letter.
test.each(["operator", "lookup"])("an open step parks its message and uses no attempt: %s", async (resolver) => {
  const env = setupCheckout();
  const lookup = (_doubt: unknown, _signal: unknown, { id }: { id: string }) => ({ found: id !== "a", value: "" });
  const options = resolver === "lookup" ? { stepRecovery: { charge: { delayMs: 600_000, lookup } } } : {};
  env.broker.send(["a"]);
  const handler = env.handlerOf(env.client, failing("charge", new Error("timeout")), options);
  const { consumer } = env.start({ handler, maxAttempts: 1 });
  await advanceSeconds(300);
  expect([env.server.lookup("orders", "a").state, env.effects]).toEqual(["IN_DOUBT", []]);
  expect(consumer.stats()).toMatchObject({ parked: 1, failures: 0 });
  if (resolver === "operator") env.server.resolveRetry("orders", "a");
  await advanceSeconds(600);
  env.expectDone();
});

const stops = ["charge", "mail"].flatMap((name) => [2, 120].flatMap((s) => [false, true].map((flaky) => [name, s, flaky] as const)))
  .flatMap((stop) => [false, true].map((hold) => [...stop, hold] as const));

test.each(stops)("a parked copy carries the unconfirmed step %s: stop after %i s, flaky saves %s, HOLD %s", async (cut, seconds, flaky, hold) => {
  const env = setupCheckout();
  env.server.consumer("orders", { hold });
  const link = env.server.newLink();
  const client = link.client();
  env.broker.send(["a"]);
  const { stop } = env.start({ handler: env.handlerOf(client, (name) => name === cut && link.unavailable(0)) });
  await advanceSeconds(seconds);
  await stop();
  await Promise.all([client.close(), advanceSeconds(60)]);
  expect(env.broker.queues.parking[0]?.headers["warifu-identity"]).toContain(`&step.${cut}=result.`);
  if (flaky) env.server.unavailable(6, "save"); // the next claim must wait for the save
  env.start({ handler: env.handlerOf(env.client) });
  await advanceSeconds(300);
  env.expectDone();
});

test("a held step waits out an outage of a consumer that fails open", async () => {
  const env = setupCheckout();
  env.server.consumer("orders", { onUnavailable: "FAIL_OPEN" });
  env.start({ handler: env.handlerOf(env.client), maxAttempts: 1 });
  await advanceSeconds(1);
  const outage = env.server.unavailable(0);
  env.broker.send(["a"]);
  await advanceSeconds(300);
  env.expectEffects([]);
  outage.end();
  await advanceSeconds(300);
  env.expectDone();
});

test.each([2000, 20_000])("no step starts after the handler's timeout: the running one takes %i ms", async (ms) => {
  const env = setupCheckout();
  const started: [string, number][] = [];
  const during = (name: string) => {
    started.push([name, env.server.lookup("orders", "a").attempt]);
    return name === "charge" && sleep(ms);
  };
  env.broker.send(["a"]);
  env.start({ handler: env.handlerOf(env.client, during), handlerTimeoutMs: 1000 });
  await advanceSeconds(300);
  expect(started).toEqual([["charge", 1], ["mail", 2]]);
  env.expectDone();
});

// With one attempt, a failure that counted would be a dead letter.
test.each([40, 300])("an outage of %i s at a save needs no person, and uses no attempt", async (seconds) => {
  const env = setupCheckout();
  env.server.consumer("orders", { hold: true });
  const during = (name: string) => {
    if (name !== "mail") return;
    const outage = env.server.unavailable(0);
    void sleep(seconds * 1000).then(() => outage.end());
  };
  env.broker.send(["a"]);
  env.start({ handler: env.handlerOf(env.client, during), maxAttempts: 1 });
  await advanceSeconds(seconds + 300);
  env.expectDone();
});

test.each([false, true])("a failure report does not release a grant whose step is refused: before the report %s", async (early) => {
  const env = setupCheckout();
  env.server.consumer("orders", { hold: true });
  const { client, saves } = withFailingSaves(env.server, Reason.STORE_FULL);
  const handler = withService(client, async (_, grant) => {
    await step(grant, "mail", () => env.effects.push("mail")).finally(async () => {
      saves.reason = Reason.INVALID_FIELD;
      if (early) await sleep(5000);
    });
  });
  env.broker.send(["a"]);
  env.start({ handler });
  await advanceSeconds(300);
  expect([env.effects, env.server.lookup("orders", "a").state]).toEqual([["mail"], "IN_DOUBT"]);
});

/** Stops the loop and then closes the client. Returns how many seconds each took. */
async function shutDown({ controller, ended }: { controller: AbortController; ended: Promise<unknown> }, client: Client) {
  const secondsOf = async (work: Promise<unknown>) => {
    const began = Date.now();
    await work;
    return (Date.now() - began) / 1000;
  };
  controller.abort();
  const both = (async () => ({ run: await secondsOf(ended), close: await secondsOf(client.close()) }))();
  await advanceSeconds(120);
  return both;
}

test.each([1, 7, 13, 19, 22, 25, 28])("a silent save does not delay a shutdown: the step takes %i s", async (seconds) => {
  const env = setupCheckout();
  const link = env.server.newLink();
  const client = link.client();
  env.broker.send(["a"]);
  const loop = env.start({ handler: env.handlerOf(client, () => sleep(seconds * 1000).then(() => link.slow(0, 60_000))) });
  await advanceSeconds(1);
  const took = await shutDown(loop, client);
  expect(took.run).toBeLessThan(30);
  expect(took.close).toBeLessThanOrEqual(5.25); // closeTimeoutMs
  expect(env.broker.queues.parking[0]?.headers["warifu-identity"]).toContain("&step.charge=result.");
});

// The loop abandons the handler 28 s after the stop, and ends its calls 0.25 s later.
test.each([27.5, 28.1, 29])("a step's last save ends at the shutdown deadline: the step ends after %d s", async (seconds) => {
  const env = setupCheckout();
  env.server.consumer("orders", { leaseMs: 60_000 });
  const link = env.server.newLink();
  const client = link.client();
  const stepEnded = vi.fn();
  const handler = withService(client, async (_, grant) => {
    await step(grant, "mail", () => sleep(1000 + seconds * 1000)).finally(stepEnded);
  });
  env.broker.send(["a"]);
  const { controller } = env.start({ handler });
  await advanceSeconds(1);
  link.slow(0, 60_000);
  controller.abort();
  await advanceSeconds(Math.max(seconds, 28.25) + 0.1);
  expect(stepEnded).toHaveBeenCalled();
});

test.each(["works", "saves"])("a failed handler's step that still %s does not delay a shutdown, and is canceled", async (phase) => {
  const env = setupCheckout();
  env.server.consumer("orders", { leaseMs: 600_000 });
  const link = env.server.newLink();
  const [stepEnded, stopped] = [vi.fn(), vi.fn()];
  const handler = withService(link.client(), async (_, grant) => {
    const work = ({ signal }: StepContext) => (phase === "works" ? sleep(1e6, signal) : void link.slow(0, 60_000));
    void step(grant, "mail", work).then(stepEnded, stepEnded);
    await sleep(10_000);
    throw retryable("failed");
  });
  env.broker.send(["a"]);
  const { controller, ended } = env.start({ handler, handlerTimeoutMs: 300_000 });
  await advanceSeconds(1);
  controller.abort();
  void ended.then(stopped);
  await advanceSeconds(29);
  expect({ stopped: stopped.mock.calls, steps: stepEnded.mock.calls.length }).toEqual({ stopped: [[undefined]], steps: 1 });
});
