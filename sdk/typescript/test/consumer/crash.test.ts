import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { withService } from "../../src/consumer.js";
import { fakeInbox, parkedSuspectCopy, simulateCrashes } from "./crashes.js";
import { advanceSeconds, failingHandler, hang, numberedIds, setupConsumer } from "./setup.js";

// Tests crash-loop detection. A message that was running during a worker crash is a suspect, and runs alone.
// After three crashes it is parked until its last try, and a crash in that try dead-letters it. The event's record counts the
// crashes. Parking moves a message to a retry queue. `parkedSuspectCopy("1f")` and `("2e")` are copies of two duplicates.
beforeEach(() => void vi.useFakeTimers());

test.each([1, 2, 3])("events run alone after %i crashes", async (crashes) => {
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
  const { consumer } = env.start({ handler, retryPeriodMs: 8000 });
  await advanceSeconds(15);
  // No other handler was running at the start or at the end of any suspect's run. All 8 + 50 events are applied.
  expect(suspects).toEqual(numberedIds("s", 8).map(() => [0, 0, "LEASE_LAPSED"]));
  expect(consumer.stats()).toMatchObject({ applied: 58, failures: 0, parked: crashes === 3 ? 8 : 0 });
});

test("a crash after parking ends in a dead letter, which a replay runs", async () => {
  const env = setupConsumer();
  env.broker.settings = { warnings: [], replay: true };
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
  const env = setupConsumer((message) => sleep(3000).then(() => fail(message)));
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
  // The first replay has dropped the four crashes, and has added one under another attempt number.
  env.broker.send(["注文"], { headers: { "warifu-reason": "CRASHED", "warifu-identity": "id=%E6%B3%A8%E6%96%87&attempt=4" } }, "deadLetter");
  env.broker.send(["b"], {}, "deadLetter");
  await simulateCrashes(env, 1, ["注文"]);
  const [result] = await Promise.all([env.start().consumer.replay(), advanceSeconds(5)]);
  expect(result).toEqual({ replayed: 1, failed: 1, parked: 0, kept: 0 });
  env.expectDeadLetters(["CRASHED"]);
});

test("parking a suspect finishes before the next suspect runs", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["a"]);
  await simulateCrashes(env, 2, ["b"]);
  env.start();
  await advanceSeconds(1); // a new worker first waits for the parked copies
  env.broker.send(["a", "b"], { key: "k" });
  await advanceSeconds(0.9);
  env.expectEffects([]);
  await advanceSeconds(1);
  env.expectEffects(["b"]);
});

test("duplicates are dead-lettered too after a crash in the last try", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 4, ["a"]);
  env.broker.send(["a"], parkedSuspectCopy("1f"), "parking"); // it caused the last crash
  env.start({ retryPeriodMs: 30_000 });
  await advanceSeconds(5);
  env.broker.send(["a"], parkedSuspectCopy("2e"), "parking");
  await advanceSeconds(60);
  env.expectEffects([]);
  env.expectDeadLetters(["CRASHED", "CRASHED"]);
});

test("hung handlers do not prolong the isolation", async () => {
  const env = setupConsumer(({ id }) => id.startsWith("hung") && hang());
  await simulateCrashes(env, 1, ["a", ...numberedIds("hung", 4)]);
  env.start();
  await advanceSeconds(2); // a new worker first waits for the parked copies
  env.broker.send(["hung", ...numberedIds("hung", 4), "a"]);
  await advanceSeconds(1);
  env.broker.send(["b"]);
  await advanceSeconds(15);
  env.expectEffects(["a", "b"]);
});

// An inbox counts unfinished attempts in its side row.
test.each([
  [1, { applied: 1, parked: 0 }, undefined],
  [3, { applied: 0, parked: 1 }, 3],
  [4, { applied: 0, parked: 0, deadLettered: 1 }, 4],
])("an inbox event with %i unfinished attempts runs alone, is parked or is dead-lettered", async (unfinished, stats, left) => {
  const env = setupConsumer();
  const { handler, crashes, state } = fakeInbox(env);
  crashes(unfinished);
  env.broker.firstCount = 2;
  env.broker.send(["a"]);
  const { consumer } = env.start({ handler });
  await advanceSeconds(2);
  expect(consumer.stats()).toMatchObject(stats);
  expect(state.row?.crashes).toBe(left);
});

test("duplicates in an inbox are not crashes", async () => {
  const env = setupConsumer();
  env.broker.firstCount = 2;
  env.broker.send(["a", "a", "a"]);
  env.start({ handler: fakeInbox(env, () => sleep(100)).handler });
  await advanceSeconds(5);
  env.expectDeliveredAckedReleased(3, 3, 0);
  env.expectEffects(["a"]);
  expect(env.logCount("runs alone")).toBe(0);
});

test("a third crash takes no grant", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 3, ["a"]);
  const before = env.server.lookup("orders", "a");
  env.broker.send(["a"]);
  const { consumer } = env.start();
  await advanceSeconds(200);
  expect(consumer.stats().parked).toBe(1);
  expect(env.server.lookup("orders", "a")).toEqual(before);
});

test("duplicates share one last try", async () => {
  const [start, runs] = [Date.now(), [] as number[]];
  const env = setupConsumer();
  const first = env.server.newLink();
  // The worker loses Warifu and its messages in the last try, as in a crash.
  const handler = withService(first.client(), () => {
    runs.push(Date.now() - start);
    first.unavailable(Infinity);
    return hang();
  });
  await simulateCrashes(env, 3, ["a"]);
  env.broker.limit = 100;
  env.broker.send(["a", "a", "a"]);
  const { stop } = env.start({ handler, retryPeriodMs: 120_000 });
  await advanceSeconds(125);
  expect(runs).toEqual([expect.closeTo(212_000, -3)]); // a period after the third lease's end
  const copies = env.broker.queues.parking;
  await stop();
  for (const copy of copies.splice(0)) {
    const identity = copy.headers["warifu-identity"]?.replace(/&failed(-of)?=[^&]*/g, "") ?? ""; // a crash leaves no report
    copies.push({ ...copy, headers: { ...copy.headers, "warifu-identity": identity } });
  }
  env.start({ retryPeriodMs: 120_000 });
  await advanceSeconds(120);
  env.expectEffects([]);
  env.expectDeadLetters(["CRASHED", "CRASHED", "CRASHED"]);
  expect(env.broker.queues.deadLetter[0]?.headers["warifu-identity"]).toMatch(/&attempt=4$/);
});

test("a suspect that release 0.2.0 has parked gets one last try, although its record has no count", async () => {
  const env = setupConsumer();
  const [claim] = await Promise.all([env.client.claim({ consumer: "orders", id: "a", digests: [{ scheme: "length", value: Uint8Array.of(0) }] }), advanceSeconds(1)]);
  if (claim.decision === "GRANTED") await Promise.all([env.client.release(claim.grant), advanceSeconds(1)]); // as that release declined it
  env.broker.send(["a"], parkedSuspectCopy("1f"), "parking");
  env.start();
  await advanceSeconds(5);
  env.expectEffects(["a"]);
  expect(env.logCount("runs alone")).toBe(1);
});

test("a suspect that release 0.2.0 has parked is dead-lettered after one more crash", async () => {
  const env = setupConsumer();
  await simulateCrashes(env, 1, ["a"]);
  env.broker.send(["a"], parkedSuspectCopy("1f"), "parking");
  env.start();
  await advanceSeconds(5);
  env.expectEffects([]);
  env.expectDeadLetters(["CRASHED"]);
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

test("a duplicate of a dead-lettered suspect is dead-lettered on another worker, without a run", async () => {
  const env = setupConsumer();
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

// An unfinished record outlasts the retention, so its event is granted although a new one of its age is not.
test("a crash loop of an old event is detected", async () => {
  const env = setupConsumer();
  const sent = new Date();
  env.server.consumer("orders", { windowMs: 3_600_000, retentionMs: 7_200_000 });
  // Three crashes, 50 minutes apart, make the event older than the retention of 2 hours.
  for (let n = 0; n < 3; n++) {
    await simulateCrashes(env, 1, ["a"]);
    await advanceSeconds(3000);
  }
  env.broker.send(["a"]);
  env.start({ time: () => sent });
  await advanceSeconds(10);
  expect(env.logCount("message parked", "CRASHED")).toBe(1);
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
