import { beforeEach, describe, expect, test, vi } from "vitest";
import type { ConsumerOptions } from "../../src/consumer.js";
import { sleep } from "../../src/runtime/clock.js";
import { fakeInbox, simulateCrashes } from "./crashes.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

// Tests how the loop holds back a suspect: a message that was running during repeated worker crashes.
// After three crashes it waits for the retry period, and then gets one last try. The event's record or an
// inbox's side row counts the crashes. A suspect normally waits in the parking queue.
beforeEach(() => void vi.useFakeTimers());

type Env = ReturnType<typeof setupConsumer>;

const retryPeriodMs = 600_000;
const parkedSuspect = { headers: { "warifu-reason": "CRASHED", "warifu-retry-at": "1" } };

/** Sends a redelivery whose copy has header space for a reason, but not for a schedule. */
function sendUnparkable(env: Env) {
  Object.assign(env.broker, { headerRoom: 25, limit: 100, firstCount: 2, settings: { warnings: [], topic: "orders" } });
  env.broker.send(["a"]);
}

async function runFor(env: Env, seconds: number, options: Partial<ConsumerOptions> = {}) {
  const { controller, ended } = env.start({ retryPeriodMs, ...options });
  await advanceSeconds(seconds);
  controller.abort();
  await Promise.all([ended, advanceSeconds(1)]);
}

/** Counts crashes as expired leases on the server. */
function serviceBackend(env: Env) {
  return { crashes: (times: number) => simulateCrashes(env, times, ["a"]), options: {} };
}

/** Counts crashes as unfinished attempts in a fake inbox. */
function inboxBackend(env: Env) {
  const { handler, crashes } = fakeInbox(env);
  return { crashes: (times: number) => Promise.resolve(times).then(crashes), options: { handler } };
}

describe.each([serviceBackend, inboxBackend])("a suspect that is too large to park: $name", (setUp) => {
  test("waits in place, and restarts neither shorten nor prolong its wait", async () => {
    const env = setupConsumer();
    const { crashes, options } = setUp(env);
    await crashes(3);
    sendUnparkable(env);
    // Three workers cover 540 s of the 600 s period. It ends during the fourth.
    for (let n = 0; n < 3; n++) await runFor(env, 180, options);
    env.expectEffects([]);
    await runFor(env, 120, options);
    env.expectEffects(["a"]);
    env.expectDeadLetters([]);
  });

  test("is dead-lettered after a crash in its last try", async () => {
    const env = setupConsumer();
    const { crashes, options } = setUp(env);
    await crashes(3);
    sendUnparkable(env);
    await runFor(env, 60, options);
    await advanceSeconds(600);
    await crashes(1);
    await runFor(env, 60, options);
    env.expectEffects([]);
    env.expectDeadLetters(["CRASHED"]);
  });
});

test("a redelivery of a parked suspect waits too", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["a"]);
  for (let n = 0; n < 2; n++) {
    env.broker.send(["a"]);
    await runFor(env, 10);
  }
  env.expectEffects([]);
  expect(env.logCount("message parked", "CRASHED")).toBe(2);
});

test("a suspect does not run unprotected", async () => {
  const env = setupConsumer();
  env.server.consumer("orders", { onUnavailable: "FAIL_OPEN" });
  env.start();
  await advanceSeconds(1);
  const outage = env.server.storeOutage();
  env.broker.send(["a"], parkedSuspect, "parking");
  await advanceSeconds(60);
  env.broker.send(["b"]);
  await advanceSeconds(60);
  env.expectEffects(["b"]);
  outage.end();
  await advanceSeconds(60);
  env.expectEffects(["a", "b"]);
});

test("a last try that outlasts its lease does not count as a crash", async () => {
  const env = setupConsumer(() => sleep(50_000));
  env.broker.send(["a"], parkedSuspect, "parking");
  env.start();
  await advanceSeconds(35);
  env.server.clock.advance(60_000);
  env.broker.send(["a"], parkedSuspect, "parking");
  await advanceSeconds(120);
  env.expectDeliveredAckedReleased(2, 2, 0);
  env.expectEffects(["a"]);
});

// A suspect must remain one if the worker ends while it waits for its turn.
test("a suspect still runs alone after a worker restart", async () => {
  const env = setupConsumer(() => sleep(5000));
  env.broker.limit = 100;
  await simulateCrashes(env, 2, ["a"]);
  env.broker.send(["busy"]);
  const { stop } = env.start();
  await advanceSeconds(1);
  env.broker.send(["a"]);
  await advanceSeconds(1);
  await stop();
  env.expectEffects(["busy"]);
  env.start();
  await advanceSeconds(2);
  expect(env.logCount("runs alone")).toBe(2);
  expect(env.server.lookup("orders", "a")).toMatchObject({ state: "IN_PROGRESS", attempt: 3 });
});

// Another worker took the parked copy, and its last try failed without a crash.
test("a worker does not park a suspect again from memory", async () => {
  const env = setupConsumer();
  const push = env.broker.push.bind(env.broker);
  env.broker.push = (to, message) => (to === "parking" ? undefined : push(to, message));
  await simulateCrashes(env, 3, ["a"]);
  env.broker.send(["a"]);
  env.start({ retryPeriodMs });
  await advanceSeconds(660);
  env.broker.send(["a"]);
  await advanceSeconds(10);
  env.expectEffects(["a"]);
});
