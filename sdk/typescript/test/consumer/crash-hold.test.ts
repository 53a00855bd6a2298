import { beforeEach, describe, expect, test, vi } from "vitest";
import { withInbox } from "../../src/consumer.js";
import type { ConsumerOptions } from "../../src/consumer.js";
import type { Completion } from "../../src/index.js";
import { attemptCounter } from "../../src/pg/attempts.js";
import type { ConnectionPool } from "../../src/pg/driver.js";
import type { Inbox } from "../../src/pg/inbox.js";
import { sleep } from "../../src/runtime/clock.js";
import { simulateCrashes, crashMarkerId, recordLastTry } from "./crashes.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

// Tests how the loop holds back a suspect: a message that was running during repeated worker crashes.
// After three crashes it waits for the retry period, and then gets one last try. Workers share this state in crash records,
// whose IDs start with the event's crash marker ID. The marker is a record that a worker claims while the suspect runs, so an
// expired marker shows a crash. A suspect normally waits in the parking queue.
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
  const crashes = async (times: number) => {
    await simulateCrashes(env, times - 1, ["a"]);
    await simulateCrashes(env, 1, ["a", crashMarkerId("a")]);
  };
  return { crashes, options: {} };
}

/** Counts crashes as unfinished attempts in a fake inbox. */
function inboxBackend(env: Env) {
  const [stored, state] = [new Map<string, Completion>(), { unfinished: 0 }];
  const run = async (_: unknown, { id }: { id: string }, handler: () => Promise<Completion>) => {
    if (stored.has(id)) return { decision: "DUPLICATE", stored: stored.get(id) };
    stored.set(id, await handler());
    return { decision: "GRANTED" };
  };
  const count = (...call: [unknown, string, string, number]) => Promise.resolve((state.unfinished += call[3]));
  const pool = { connect: () => Promise.resolve({ release: () => undefined }) } as unknown as ConnectionPool;
  const handler = withInbox({ run, [attemptCounter]: count } as unknown as Inbox, pool, ({ id }) => void env.effects.push(id));
  return { crashes: (times: number) => Promise.resolve(void (state.unfinished += times)), options: { handler } };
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
    await recordLastTry(env, "a");
    await crashes(1);
    await runFor(env, 60, options);
    env.expectEffects([]);
    env.expectDeadLetters(["CRASHED"]);
  });
});

test("a last try is recorded before it starts", async () => {
  const states: unknown[] = [];
  const env = setupConsumer(
    () => states.push(...["/tried", ""].map((suffix) => env.server.lookup("orders", crashMarkerId("a") + suffix).state)),
  );
  await simulateCrashes(env, 3, ["a"]);
  sendUnparkable(env);
  await runFor(env, 60);
  await simulateCrashes(env, 1, [crashMarkerId("a")]); // as if its release was lost, which does not count as another crash
  await runFor(env, 600);
  // During the run, the record of the last try is already complete, and the marker is held.
  expect(states).toEqual(["COMPLETED", "IN_PROGRESS"]);
});

test("a last try waits until it can be recorded", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["a"]);
  await env.claimElsewhere(`${crashMarkerId("a")}/tried`); // the server refuses the worker's claim until this lease ends
  env.broker.send(["a"], parkedSuspect, "parking");
  env.start();
  await advanceSeconds(25);
  env.expectEffects([]);
  await advanceSeconds(30);
  env.expectEffects(["a"]);
});

test.each([
  ["the parked copy finds the expired marker", false],
  ["the duplicate finds it", true],
])("a crash of a duplicate does not use up the last try: %s", async (_, isDetected) => {
  const env = setupConsumer();
  await simulateCrashes(env, 4, ["a"]);
  env.start();
  if (isDetected) env.broker.send(["a"]);
  await advanceSeconds(10);
  env.broker.send(["a"], parkedSuspect, "parking");
  await advanceSeconds(10);
  env.expectEffects(["a"]);
  env.expectDeadLetters([]);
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

test("a marker is released after an outage", async () => {
  const env = setupConsumer(() => sleep(5000));
  env.broker.send(["a"], parkedSuspect, "parking");
  env.start();
  await advanceSeconds(3);
  const outage = env.server.storeOutage();
  await advanceSeconds(60);
  outage.end();
  await advanceSeconds(60);
  expect(env.server.lookup("orders", crashMarkerId("a")).state).toBe("RELEASED");
});

// A suspect releases its grant while it waits for its turn, so the next worker sees no expired lease.
// It must remain a suspect if the worker ends meanwhile, as it does when another suspect crashes it.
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
  // A held marker shows that the suspect is running alone.
  expect(env.server.lookup("orders", crashMarkerId("a")).state).toBe("IN_PROGRESS");
});

test("a crash record for other content does not prevent a last try", async () => {
  const env = setupConsumer();
  const earlier = {
    consumer: "orders", id: `${crashMarkerId("a")}/tried`, digests: [{ scheme: "length", value: Uint8Array.of(9) }],
  };
  await Promise.all([env.client.do(earlier, () => undefined), advanceSeconds(1)]);
  env.broker.send(["a"], parkedSuspect, "parking");
  env.start();
  await advanceSeconds(10);
  env.expectEffects(["a"]);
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
