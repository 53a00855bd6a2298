import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { withInbox, withService } from "../../src/consumer.js";
import { retryable } from "../../src/index.js";
import { attemptCounter } from "../../src/pg/attempts.js";
import type { ConnectionPool } from "../../src/pg/driver.js";
import type { Inbox } from "../../src/pg/inbox.js";
import { simulateCrashes, crashMarkerId, recordLastTry, parkedSuspectCopy } from "./crashes.js";
import { advanceSeconds, failingHandler, hang, numberedIds, setupConsumer } from "./setup.js";

// Tests crash-loop detection. A message that was running during a worker crash is a suspect, and runs alone.
// After three crashes it is parked until its last try, and a crash in that try dead-letters it. A worker holds the event's
// crash marker while a suspect runs, and shares its decisions in crash records. Parking moves a message to a retry queue.
// `parkedSuspectCopy("1f")` and `("2e")` are parked copies of two duplicates. `recordLastTry` with "1fx0" refers to the first.
beforeEach(() => void vi.useFakeTimers());

test.each([1, 2, 4])("events run alone after %i crashes", async (crashes) => {
  const env = setupConsumer();
  let running = 0;
  const suspects: unknown[] = [];
  const handler = withService(env.client, async ({ id }, grant) => {
    const before = running++;
    await sleep(100);
    running--;
    if (id.startsWith("s")) suspects.push([before, running, !grant.unprotected && grant.takeover]);
  });
  await simulateCrashes(env, crashes, numberedIds("s", 8));
  env.broker.expires = false;
  env.broker.send([...numberedIds("s", 8), ...numberedIds("z", 50)]);
  const { consumer } = env.start({ handler, retryPeriodMs: 1000 });
  await advanceSeconds(15);
  // No other handler was running at the start or at the end of any suspect's run. All 8 + 50 events are applied.
  expect(suspects).toEqual(numberedIds("s", 8).map(() => [0, 0, "LEASE_LAPSED"]));
  expect(consumer.stats()).toMatchObject({ applied: 58, failures: 0, parked: crashes === 4 ? 8 : 0 });
});

test("a crash after parking ends in a dead letter, which a replay runs", async () => {
  const env = setupConsumer();
  env.broker.settings = { warnings: [], replay: true };
  await recordLastTry(env, "a");
  await simulateCrashes(env, 4, ["a"]);
  env.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "parking");
  const { consumer } = env.start();
  await advanceSeconds(2);
  env.expectEffects([]);
  env.expectDeadLetters(["CRASHED"]);
  await Promise.all([consumer.replay(), advanceSeconds(5)]);
  env.expectEffects(["a"]);
});

test("restarts during an outage are not crashes", async () => {
  const fail = failingHandler("", 700, new Error("database down"));
  const env = setupConsumer((message) => sleep(3000).then(() => fail(message))); // outlasts the marker's lease
  env.broker.limit = 20;
  env.broker.expires = false;
  env.broker.send(numberedIds("e", 6));
  for (let n = 0; n < 4; n++) {
    const { consumer, stop } = env.start({ maxAttempts: 5 });
    await advanceSeconds(180);
    expect(await stop()).toBeUndefined();
    expect(consumer.stats().parked).toBe(0);
  }
  env.expectEffects(numberedIds("e", 6));
});

test("a replay skips a dead letter that crashed an earlier replay", async () => {
  const env = setupConsumer();
  env.broker.settings = { warnings: [], replay: true };
  env.broker.send(["注文", "b"], {}, "deadLetter");
  await simulateCrashes(env, 2, ["注文"]);
  await simulateCrashes(env, 1, ["注文", `${crashMarkerId("注文")}/replay`]);
  const [result] = await Promise.all([env.start().consumer.replay(), advanceSeconds(5)]);
  expect(result).toEqual({ replayed: 1, failed: 1, parked: 0, kept: 0 });
  env.expectDeadLetters(["CRASHED"]);
});

// A worker would dead-letter a message that is published again, without a run, if it saw a replay's crash.
test("a replay has its own marker", async () => {
  const states: string[] = [];
  const env = setupConsumer(
    () => states.push(...["", "/replay"].map((suffix) => env.server.lookup("orders", crashMarkerId("a") + suffix).state)),
  );
  env.broker.settings = { warnings: [], replay: true };
  env.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "deadLetter");
  await Promise.all([env.start().consumer.replay(), advanceSeconds(5)]);
  // During the replay, the worker's marker does not exist, and the replay's is held.
  expect(states).toEqual(["ABSENT", "IN_PROGRESS"]);
});

test("parking a suspect finishes before the next suspect runs", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["a"]);
  await simulateCrashes(env, 2, ["b"]);
  env.start({ maxAttempts: 5 });
  await advanceSeconds(1); // a new worker's first takeovers wait for the parked copies
  env.broker.send(["a", "b"], { key: "k" });
  await advanceSeconds(0.9);
  env.expectEffects([]);
  await advanceSeconds(1);
  env.expectEffects(["a", "b"]);
});

test("duplicates are dead-lettered too after a crash in the last try", async () => {
  const env = setupConsumer();
  await recordLastTry(env, "a", "1fx0");
  await simulateCrashes(env, 4, ["a"]);
  env.broker.send(["a"], parkedSuspectCopy("1f"), "parking"); // it caused the last crash
  env.start({ retryPeriodMs: 30_000 });
  await advanceSeconds(5);
  env.broker.send(["a"], parkedSuspectCopy("2e"), "parking");
  await advanceSeconds(60);
  env.expectEffects([]);
  env.expectDeadLetters(["CRASHED", "CRASHED"]);
});

// The worker that ran another copy's last try may have stopped in an outage, without releasing the marker.
test.each([true, false])("a duplicate gets its own last try (parked: %s)", async (isParked) => {
  const env = setupConsumer();
  await recordLastTry(env, "a");
  await recordLastTry(env, "a", "1fx0");
  await simulateCrashes(env, 4, ["a"]);
  if (isParked) env.broker.send(["a"], parkedSuspectCopy("2e"), "parking");
  else env.broker.send(["a"]);
  env.start({ retryPeriodMs: 30_000 });
  await advanceSeconds(120);
  env.expectEffects(["a"]);
  env.expectDeadLetters([]);
});

test("hung handlers do not prolong the isolation", async () => {
  const env = setupConsumer(({ id }) => id.startsWith("hung") && hang());
  await simulateCrashes(env, 1, ["a", ...numberedIds("hung", 4)]);
  env.broker.send(["hung", ...numberedIds("hung", 4), "a"]);
  env.start();
  await advanceSeconds(1);
  env.broker.send(["b"]);
  await advanceSeconds(15);
  env.expectEffects(["a", "b"]);
});

/** Returns a handler on an inbox that starts with `count` unfinished attempts. */
function fakeInbox(count: number) {
  const inbox = {
    run: () => sleep(100).then(() => ({ decision: "GRANTED" })),
    [attemptCounter]: (...call: [unknown, string, string, number]) => Promise.resolve((count += call[3])),
  } as unknown as Inbox;
  const pool = { connect: () => Promise.resolve({ release: () => undefined }) } as unknown as ConnectionPool;
  return { handler: withInbox(inbox, pool, () => undefined), count: () => count };
}

// An inbox counts unfinished attempts in its database, instead of using crash markers.
test.each([
  [1, { applied: 1, parked: 0 }],
  [3, { applied: 1, parked: 1 }],
  [4, { applied: 0, parked: 1, deadLettered: 1 }],
])("an inbox event with %i unfinished attempts runs alone, is parked or is dead-lettered", async (unfinished, stats) => {
  const env = setupConsumer();
  const { handler, count } = fakeInbox(unfinished);
  env.broker.firstCount = 2;
  env.broker.send(["a"]);
  const { consumer } = env.start({ handler, maxAttempts: 5 });
  await advanceSeconds(2);
  expect(consumer.stats()).toMatchObject(stats);
  expect(env.logCount("runs alone")).toBeGreaterThan(0);
  expect(count()).toBe(0);
});

test("duplicates in an inbox are not crashes", async () => {
  const env = setupConsumer();
  env.broker.firstCount = 2;
  env.broker.send(["a", "a", "a"]);
  env.start({ handler: fakeInbox(0).handler });
  await advanceSeconds(5);
  env.expectDeliveredAckedReleased(3, 3, 0);
  expect(env.logCount("runs alone")).toBe(0);
});

// A record keeps the policy of its first claim, so an event and its marker can differ.
test("a crash loop is detected after a switch to HOLD", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 2, ["a"]);
  env.server.consumer("orders", { hold: true });
  await simulateCrashes(env, 1, ["a", crashMarkerId("a")]);
  env.broker.send(["a"]);
  env.start();
  await advanceSeconds(60);
  env.expectEffects([]);
  expect(env.logCount("message parked", "CRASHED")).toBe(1);
});

test("a suspect does not run while the store is too full for its marker", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 2, ["a"]);
  let full = true;
  const claim = env.client.claim.bind(env.client); // the loop claims only markers this way
  env.client.claim = (...args) => (full ? Promise.reject(new Error("the store is full")) : claim(...args));
  env.broker.send(["a"]);
  env.start();
  await advanceSeconds(60);
  env.expectEffects([]);
  full = false;
  await advanceSeconds(60);
  env.expectEffects(["a"]);
  env.expectDeadLetters([]);
});

test("a suspect runs again after the retry period", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["a"]);
  env.broker.expires = false;
  env.broker.send(["a"]);
  env.start({ retryPeriodMs: 600_000 });
  await advanceSeconds(540);
  env.expectEffects([]);
  await advanceSeconds(120);
  env.expectEffects(["a"]);
});

test("a marker that expired before the parking does not count as another crash", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["a"]);
  env.broker.send(["a"]);
  env.start({ retryPeriodMs: 120_000 });
  await advanceSeconds(10);
  await env.claimElsewhere(crashMarkerId("a")); // as if its release was lost
  await advanceSeconds(120);
  env.expectEffects(["a"]);
});

test("a duplicate of a dead-lettered suspect is dead-lettered on another worker, without a run", async () => {
  const env = setupConsumer();
  await recordLastTry(env, "a");
  await simulateCrashes(env, 4, ["a"]);
  for (let n = 0; n < 2; n++) {
    env.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "parking");
    const { stop } = env.start();
    await advanceSeconds(10);
    await stop();
  }
  env.expectEffects([]);
  env.expectDeadLetters(["CRASHED", "CRASHED"]);
});

test("a duplicate of a waiting suspect waits too", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["a"]);
  env.broker.send(["a"]);
  for (let n = 0; n < 2; n++) {
    const { stop } = env.start();
    await advanceSeconds(10);
    await stop();
    env.broker.send(["a"], { headers: { "warifu-reason": "DELIVERY_LIMIT" } }, "parking");
  }
  env.expectEffects([]);
  expect(env.broker.counts.acked).toBe(2);
});

test("a duplicate of a parked suspect runs once the retry period has passed", async () => {
  const env = setupConsumer();
  env.server.clock.advance(86_400_000); // the store's clock must not matter
  await simulateCrashes(env, 3, ["a"]);
  env.broker.send(["a"]);
  const { stop } = env.start({ retryPeriodMs: 120_000 });
  await advanceSeconds(10);
  await stop();
  await advanceSeconds(120);
  env.broker.queues.parking.length = 0; // only the duplicate may run the event
  env.broker.send(["a"], { headers: { "warifu-reason": "DELIVERY_LIMIT" } }, "parking");
  env.start({ retryPeriodMs: 120_000 });
  await advanceSeconds(10);
  env.expectEffects(["a"]);
});

test("a crash record in doubt is completed without an operator", async () => {
  const env = setupConsumer();
  const crashRecordId = `${crashMarkerId("a")}/parked`;
  await simulateCrashes(env, 3, ["a"]);
  // Under HOLD, the crash record's expired lease leaves it in doubt.
  env.server.consumer("orders", { hold: true });
  await simulateCrashes(env, 1, [crashRecordId]);
  env.broker.send(["a"]);
  env.start();
  await advanceSeconds(10);
  expect(env.server.lookup("orders", crashRecordId).state).toBe("COMPLETED");
});

// An unfinished record outlasts the retention, so its event is granted although a new one of its age is not.
// The marker and the crash records are new, so they must not be refused as too old.
test.each([
  ["the worker's clock is behind", false, 86_400_000],
  ["a time is required", true, 0],
])("a crash loop of an old event is detected: %s", async (_, eventTimeRequired, clockLagMs) => {
  const states: unknown[] = [];
  const env = setupConsumer(() => {
    states.push(env.server.lookup("orders", crashMarkerId("a")).state);
    throw retryable("failed");
  });
  env.server.clock.advance(clockLagMs);
  const sent = new Date(Date.now() + clockLagMs);
  env.server.consumer("orders", { windowMs: 3_600_000, retentionMs: 7_200_000 });
  // Five crashes, 30 minutes apart, make the event older than the retention of 2 hours.
  for (let n = 0; n < 5; n++) {
    await env.claimElsewhere("a");
    await advanceSeconds(1800);
  }
  env.server.consumer("orders", { windowMs: 3_600_000, retentionMs: 7_200_000, eventTimeRequired });
  const { controller } = env.start({ time: () => sent });
  await advanceSeconds(1);
  env.broker.send(["a"]);
  await advanceSeconds(0.4);
  controller.abort();
  await advanceSeconds(1);
  // The event ran with its marker held. Next, both leases expire as in a crash, and the next worker must park it.
  expect(states).toEqual(["IN_PROGRESS"]);
  const digests = [{ scheme: "length", value: Uint8Array.of(0) }];
  const claims = ["a", crashMarkerId("a")].map((id) => env.client.claim({ consumer: "orders", id, digests, time: new Date() }));
  await Promise.all([...claims, advanceSeconds(31)]);
  env.broker.send(["a"]);
  env.start({ time: () => sent });
  await advanceSeconds(10);
  expect(env.server.lookup("orders", `${crashMarkerId("a")}/parked`).state).toBe("COMPLETED");
});

// Columns: name, whether the last try runs until it loses its lease, and the consumer's options.
test.each([
  ["finished", false, { retryPeriodMs: 60_000 }],
  ["cancelled", true, { retryPeriodMs: 60_000 }],
  ["cancelled, without a period", true, { maxAttempts: 5 }],
])("a deploy during an outage does not dead-letter a suspect: %s", async (_, losesLease, options) => {
  const env = setupConsumer();
  const first = env.server.client();
  const outages: { end(): void }[] = [];
  const handler = withService(first, async (_message, _grant, signal) => {
    outages.push(env.server.storeOutage());
    if (losesLease) await sleep(Infinity, signal);
    signal.throwIfAborted();
  });
  env.broker.limit = 100;
  await simulateCrashes(env, 3, ["a"]);
  env.broker.send(["a"]);
  const { stop } = env.start({ handler, ...options });
  await advanceSeconds(130);
  await stop();
  await Promise.all([first.close().catch(() => undefined), advanceSeconds(30)]);
  expect(outages).toHaveLength(1);
  outages[0]?.end();
  env.start(options);
  await advanceSeconds(300);
  env.expectDeadLetters([]);
  expect((await Promise.all([env.client.lookup("orders", "a"), advanceSeconds(1)]))[0].state).toBe("COMPLETED");
  if (losesLease) env.expectEffects(["a"]); // otherwise the first worker's run may have completed it
});
