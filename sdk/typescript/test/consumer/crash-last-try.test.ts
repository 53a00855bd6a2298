import { beforeEach, expect, test, vi } from "vitest";
import { withService } from "../../src/consumer.js";
import { sleep } from "../../src/runtime/clock.js";
import { parkedSuspectCopy, simulateCrashes } from "./crashes.js";
import { advanceSeconds, hang, setupConsumer } from "./setup.js";

// A suspect is a message that was running during repeated worker crashes. It is parked, and then gets one last try alone.
// It is dead-lettered only if that try crashes too. `parkedSuspectCopy("1f")` is a parked copy of one delivery, and "2e" is
// that of a duplicate.
beforeEach(() => void vi.useFakeTimers());

/** It has passed when `simulateCrashes` returns. */
const retryPeriodMs = 500;

test("deploys during outages do not dead-letter duplicates of a suspect", async () => {
  const env = setupConsumer();
  env.broker.limit = 100;
  await simulateCrashes(env, 3, ["a"]);
  // Each worker starts the last try, and is stopped during an outage, so it cannot report the cancelled run.
  for (const root of ["1f", "2e"]) {
    const [client, outages] = [env.server.client(), [] as { end(): void }[]];
    const handler = withService(client, async (_message, _grant, signal) => {
      outages.push(env.server.storeOutage());
      await sleep(Infinity, signal);
      signal.throwIfAborted();
    });
    env.broker.send(["a"], parkedSuspectCopy(root), "parking");
    env.broker.queues.parking.reverse(); // the duplicate comes before the copy with the report
    const { stop } = env.start({ handler, retryPeriodMs });
    await advanceSeconds(60);
    await stop();
    await Promise.all([client.close().catch(() => undefined), advanceSeconds(30)]);
    expect(outages).toHaveLength(1);
    outages[0]?.end();
  }
  env.start({ retryPeriodMs });
  await advanceSeconds(300);
  env.expectDeadLetters([]);
  env.expectEffects(["a"]);
});

test("a worker's own lost lease does not count as a crash of the last try", async () => {
  const env = setupConsumer();
  const outages: { end(): void }[] = [];
  // The handler has its own client, because the outage must not open the circuit breaker of env.client.
  const handler = withService(env.server.client(), async ({ id }, _, signal) => {
    if (outages.length === 0) {
      outages.push(env.server.storeOutage());
      await sleep(Infinity, signal);
    }
    signal.throwIfAborted();
    env.effects.push(id);
  });
  await simulateCrashes(env, 3, ["a"]);
  env.broker.send(["a"], parkedSuspectCopy("1f"), "parking");
  env.start({ handler, retryPeriodMs });
  await advanceSeconds(60);
  outages[0]?.end();
  await advanceSeconds(300);
  env.expectDeadLetters([]);
  env.expectEffects(["a"]);
});

test("a deploy before the last try runs does not use it up", async () => {
  const env = setupConsumer(({ id }) => id === "busy" && sleep(15_000));
  env.broker.limit = 100;
  await simulateCrashes(env, 3, ["a"]);
  env.broker.send(["busy"]);
  const { stop } = env.start({ retryPeriodMs });
  await advanceSeconds(2);
  env.broker.send(["a"], parkedSuspectCopy("1f"), "parking"); // it waits for the running handler
  await advanceSeconds(8);
  await stop();
  expect(env.effects.splice(0)).toEqual(["busy"]);
  env.start({ retryPeriodMs });
  await advanceSeconds(60);
  env.expectEffects(["a"]);
});

// Another message's crash would count against the last try.
test.each([0, 1, 2])("a slow last try never overlaps with messages that were interrupted %i times", async (crashes) => {
  let running = 0;
  const concurrentRuns: number[] = [];
  const env = setupConsumer(async ({ id }) => {
    const before = running++;
    await sleep(120_000);
    running--;
    if (id === "a") concurrentRuns.push(before, running);
  });
  await simulateCrashes(env, 3, ["a"]);
  await simulateCrashes(env, crashes, ["early", "late"]);
  env.broker.send(["early"]);
  env.start({ retryPeriodMs });
  await advanceSeconds(10);
  env.broker.send(["a"], parkedSuspectCopy("1f"), "parking");
  await advanceSeconds(130);
  env.broker.send(["late"]);
  await advanceSeconds(300);
  // No other handler was running at the start or at the end of the last try.
  expect(concurrentRuns).toEqual([0, 0]);
  env.expectEffects(["a", "early", "late"]);
});

test("a hung last try blocks others only for the stall timeout", async () => {
  const env = setupConsumer(({ id }) => id === "a" && hang());
  env.broker.send(["a"], parkedSuspectCopy("1f"), "parking");
  env.start({ stallTimeoutMs: 60_000 });
  await advanceSeconds(5);
  env.broker.send(["b"]);
  await advanceSeconds(50);
  env.expectEffects([]);
  await advanceSeconds(10);
  env.expectEffects(["b"]);
});

test("a hung suspect blocks others briefly before its last try", async () => {
  const env = setupConsumer(({ id }) => id === "hung" && hang());
  await simulateCrashes(env, 2, ["hung"]);
  env.broker.send(["hung"]);
  env.start();
  await advanceSeconds(1);
  env.broker.send(["b"]);
  await advanceSeconds(31);
  env.expectEffects(["b"]);
});

test("a dead letter that is published again runs", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 4, ["a"]);
  env.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "parking");
  env.start();
  await advanceSeconds(10);
  env.expectDeadLetters(["CRASHED"]);
  env.broker.send(["a"]);
  await advanceSeconds(10);
  env.expectEffects(["a"]);
});
