import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { withInbox, withService } from "../../src/consumer.js";
import { retryable } from "../../src/index.js";
import { attemptCounter } from "../../src/pg/attempts.js";
import type { ConnectionPool } from "../../src/pg/driver.js";
import type { Inbox } from "../../src/pg/inbox.js";
import { crash, marker, recordLastTry, suspectCopy } from "./crashes.js";
import { elapse, failing, never, numbered, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

test.each([1, 2, 4])("events run alone after %i crashes", async (crashes) => {
  const r = rig();
  let running = 0;
  const suspects: unknown[] = [];
  const handler = withService(r.client, async ({ id }, grant) => {
    const before = running++;
    await sleep(100);
    running--;
    if (id.startsWith("s")) suspects.push([before, running, !grant.unprotected && grant.takeover]);
  });
  await crash(r, crashes, numbered("s", 8));
  r.broker.expires = false;
  r.broker.send([...numbered("s", 8), ...numbered("z", 50)]);
  const { consumer } = r.start({ handler, retryPeriodMs: 1000 });
  await elapse(15);
  expect(suspects).toEqual(numbered("s", 8).map(() => [0, 0, "LEASE_LAPSED"]));
  expect(consumer.stats()).toMatchObject({ applied: 58, failures: 0, parked: crashes === 4 ? 8 : 0 });
});

test("a crash after parking ends in a dead letter, which a replay runs", async () => {
  const r = rig();
  r.broker.settings = { warnings: [], replay: true };
  await recordLastTry(r, "a");
  await crash(r, 4, ["a"]);
  r.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "parking");
  const { consumer } = r.start();
  await elapse(2);
  r.expectEffects([]);
  r.expectDead(["CRASHED"]);
  await Promise.all([consumer.replay(), elapse(5)]);
  r.expectEffects(["a"]);
});

test("restarts during an outage are not crashes", async () => {
  const fail = failing("", 700, new Error("database down"));
  const r = rig((message) => sleep(3000).then(() => fail(message))); // outlasts the marker's lease
  r.broker.limit = 20;
  r.broker.expires = false;
  r.broker.send(numbered("e", 6));
  for (let n = 0; n < 4; n++) {
    const { consumer, stop } = r.start({ maxAttempts: 5 });
    await elapse(180);
    expect(await stop()).toBeUndefined();
    expect(consumer.stats().parked).toBe(0);
  }
  r.expectEffects(numbered("e", 6));
});

test("a replay passes a dead letter that crashed it", async () => {
  const r = rig();
  r.broker.settings = { warnings: [], replay: true };
  r.broker.send(["注文", "b"], {}, "deadLetter");
  await crash(r, 2, ["注文"]);
  await crash(r, 1, ["注文", `${marker("注文")}/replay`]);
  const [result] = await Promise.all([r.start().consumer.replay(), elapse(5)]);
  expect(result).toEqual({ replayed: 1, failed: 1, parked: 0, kept: 0 });
  r.expectDead(["CRASHED"]);
});

// A worker would dead-letter a message that is published again, without a run, if it saw a replay's crash.
test("a replay has its own marker", async () => {
  const states: string[] = [];
  const r = rig(() => states.push(...["", "/replay"].map((suffix) => r.server.lookup("orders", marker("a") + suffix).state)));
  r.broker.settings = { warnings: [], replay: true };
  r.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "deadLetter");
  await Promise.all([r.start().consumer.replay(), elapse(5)]);
  expect(states).toEqual(["ABSENT", "IN_PROGRESS"]);
});

test("a move settles before the next isolated run", async () => {
  const r = rig();
  await crash(r, 3, ["a"]);
  await crash(r, 2, ["b"]);
  r.start({ maxAttempts: 5 });
  await elapse(1); // a new worker's first takeovers wait for the parked copies
  r.broker.send(["a", "b"], { key: "k" });
  await elapse(0.9);
  r.expectEffects([]);
  await elapse(1);
  r.expectEffects(["a", "b"]);
});

test("duplicates share the verdict", async () => {
  const r = rig();
  await recordLastTry(r, "a", "1fx0");
  await crash(r, 4, ["a"]);
  r.broker.send(["a"], suspectCopy("1f"), "parking"); // it caused the last crash
  r.start({ retryPeriodMs: 30_000 });
  await elapse(5);
  r.broker.send(["a"], suspectCopy("2e"), "parking");
  await elapse(60);
  r.expectEffects([]);
  r.expectDead(["CRASHED", "CRASHED"]);
});

// The worker that ran another copy's last try may have stopped in an outage, without releasing the marker.
test.each([true, false])("a duplicate gets its own last try (parked: %s)", async (isParked) => {
  const r = rig();
  await recordLastTry(r, "a");
  await recordLastTry(r, "a", "1fx0");
  await crash(r, 4, ["a"]);
  if (isParked) r.broker.send(["a"], suspectCopy("2e"), "parking");
  else r.broker.send(["a"]);
  r.start({ retryPeriodMs: 30_000 });
  await elapse(120);
  r.expectEffects(["a"]);
  r.expectDead([]);
});

test("hung handlers do not prolong the isolation", async () => {
  const r = rig(({ id }) => id.startsWith("hung") && never());
  await crash(r, 1, ["a", ...numbered("hung", 4)]);
  r.broker.send(["hung", ...numbered("hung", 4), "a"]);
  r.start();
  await elapse(1);
  r.broker.send(["b"]);
  await elapse(15);
  r.expectEffects(["a", "b"]);
});

function fakeInbox(count: number) {
  const inbox = {
    run: () => sleep(100).then(() => ({ decision: "GRANTED" })),
    [attemptCounter]: (...call: [unknown, string, string, number]) => Promise.resolve((count += call[3])),
  } as unknown as Inbox;
  const pool = { connect: () => Promise.resolve({ release: () => undefined }) } as unknown as ConnectionPool;
  return { handler: withInbox(inbox, pool, () => undefined), count: () => count };
}

test.each([
  [1, { applied: 1, parked: 0 }],
  [3, { applied: 1, parked: 1 }],
  [4, { applied: 0, parked: 1, deadLettered: 1 }],
])("an inbox event with %i unfinished attempts", async (unfinished, stats) => {
  const r = rig();
  const { handler, count } = fakeInbox(unfinished);
  r.broker.firstCount = 2;
  r.broker.send(["a"]);
  const { consumer } = r.start({ handler, maxAttempts: 5 });
  await elapse(2);
  expect(consumer.stats()).toMatchObject(stats);
  expect(r.logged("runs alone")).toBeGreaterThan(0);
  expect(count()).toBe(0);
});

test("duplicates in an inbox are not crashes", async () => {
  const r = rig();
  r.broker.firstCount = 2;
  r.broker.send(["a", "a", "a"]);
  r.start({ handler: fakeInbox(0).handler });
  await elapse(5);
  r.expectBroker(3, 3, 0);
  expect(r.logged("runs alone")).toBe(0);
});

// A record keeps the policy of its first claim, so an event and its marker can differ.
test("a crash loop is detected after a switch to HOLD", async () => {
  const r = rig();
  await crash(r, 2, ["a"]);
  r.server.consumer("orders", { hold: true });
  await crash(r, 1, ["a", marker("a")]);
  r.broker.send(["a"]);
  r.start();
  await elapse(60);
  r.expectEffects([]);
  expect(r.logged("message parked", "CRASHED")).toBe(1);
});

test("a suspect does not run while the store has no room for its marker", async () => {
  const r = rig();
  await crash(r, 2, ["a"]);
  let full = true;
  const claim = r.client.claim.bind(r.client); // the loop claims only markers this way
  r.client.claim = (...args) => (full ? Promise.reject(new Error("the store is full")) : claim(...args));
  r.broker.send(["a"]);
  r.start();
  await elapse(60);
  r.expectEffects([]);
  full = false;
  await elapse(60);
  r.expectEffects(["a"]);
  r.expectDead([]);
});

test("a suspect runs again after the retry period", async () => {
  const r = rig();
  await crash(r, 3, ["a"]);
  r.broker.expires = false;
  r.broker.send(["a"]);
  r.start({ retryPeriodMs: 600_000 });
  await elapse(540);
  r.expectEffects([]);
  await elapse(120);
  r.expectEffects(["a"]);
});

test("a marker that expired before the parking is no further crash", async () => {
  const r = rig();
  await crash(r, 3, ["a"]);
  r.broker.send(["a"]);
  r.start({ retryPeriodMs: 120_000 });
  await elapse(10);
  await r.claimElsewhere(marker("a")); // as if its release was lost
  await elapse(120);
  r.expectEffects(["a"]);
});

test("a duplicate of a parked suspect gets no run on another worker", async () => {
  const r = rig();
  await recordLastTry(r, "a");
  await crash(r, 4, ["a"]);
  for (let n = 0; n < 2; n++) {
    r.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "parking");
    const { stop } = r.start();
    await elapse(10);
    await stop();
  }
  r.expectEffects([]);
  r.expectDead(["CRASHED", "CRASHED"]);
});

test("a duplicate of a waiting suspect waits too", async () => {
  const r = rig();
  await crash(r, 3, ["a"]);
  r.broker.send(["a"]);
  for (let n = 0; n < 2; n++) {
    const { stop } = r.start();
    await elapse(10);
    await stop();
    r.broker.send(["a"], { headers: { "warifu-reason": "DELIVERY_LIMIT" } }, "parking");
  }
  r.expectEffects([]);
  expect(r.broker.counts.acked).toBe(2);
});

test("the verdict on a suspect ends with the period", async () => {
  const r = rig();
  r.server.clock.advance(86_400_000); // the store's clock must not matter
  await crash(r, 3, ["a"]);
  r.broker.send(["a"]);
  const { stop } = r.start({ retryPeriodMs: 120_000 });
  await elapse(10);
  await stop();
  await elapse(120);
  r.broker.queues.parking.length = 0; // only the duplicate may run the event
  r.broker.send(["a"], { headers: { "warifu-reason": "DELIVERY_LIMIT" } }, "parking");
  r.start({ retryPeriodMs: 120_000 });
  await elapse(10);
  r.expectEffects(["a"]);
});

test("a verdict in doubt needs no operator", async () => {
  const r = rig();
  const verdict = `${marker("a")}/parked`;
  await crash(r, 3, ["a"]);
  r.server.consumer("orders", { hold: true });
  await crash(r, 1, [verdict]);
  r.broker.send(["a"]);
  r.start();
  await elapse(10);
  expect(r.server.lookup("orders", verdict).state).toBe("COMPLETED");
});

// An unfinished record outlasts the retention, so its event is granted although a new one of its age is not.
test.each([
  ["the worker's clock is behind", false, 86_400_000],
  ["a time is required", true, 0],
])("a crash loop of an old event is detected: %s", async (_, eventTimeRequired, clockLagMs) => {
  const states: unknown[] = [];
  const r = rig(() => {
    states.push(r.server.lookup("orders", marker("a")).state);
    throw retryable("failed");
  });
  r.server.clock.advance(clockLagMs);
  const sent = new Date(Date.now() + clockLagMs);
  r.server.consumer("orders", { windowMs: 3_600_000, retentionMs: 7_200_000 });
  for (let n = 0; n < 5; n++) {
    await r.claimElsewhere("a");
    await elapse(1800);
  }
  r.server.consumer("orders", { windowMs: 3_600_000, retentionMs: 7_200_000, eventTimeRequired });
  const { controller } = r.start({ time: () => sent });
  await elapse(1);
  r.broker.send(["a"]);
  await elapse(0.4);
  controller.abort();
  await elapse(1);
  expect(states).toEqual(["IN_PROGRESS"]);
  const digests = [{ scheme: "length", value: Uint8Array.of(0) }];
  const claims = ["a", marker("a")].map((id) => r.client.claim({ consumer: "orders", id, digests, time: new Date() }));
  await Promise.all([...claims, elapse(31)]);
  r.broker.send(["a"]);
  r.start({ time: () => sent });
  await elapse(10);
  expect(r.server.lookup("orders", `${marker("a")}/parked`).state).toBe("COMPLETED");
});

test.each([
  ["finished", false, { retryPeriodMs: 60_000 }],
  ["cancelled", true, { retryPeriodMs: 60_000 }],
  ["cancelled, without a period", true, { maxAttempts: 5 }],
])("a deploy during an outage does not convict a suspect: %s", async (_, losesLease, options) => {
  const r = rig();
  const first = r.server.client();
  const outages: { end(): void }[] = [];
  const handler = withService(first, async (_message, _grant, signal) => {
    outages.push(r.server.storeOutage());
    if (losesLease) await sleep(Infinity, signal);
    signal.throwIfAborted();
  });
  r.broker.limit = 100;
  await crash(r, 3, ["a"]);
  r.broker.send(["a"]);
  const { stop } = r.start({ handler, ...options });
  await elapse(130);
  await stop();
  await Promise.all([first.close().catch(() => undefined), elapse(30)]);
  expect(outages).toHaveLength(1);
  outages[0]?.end();
  r.start(options);
  await elapse(300);
  r.expectDead([]);
  expect((await Promise.all([r.client.lookup("orders", "a"), elapse(1)]))[0].state).toBe("COMPLETED");
  if (losesLease) r.expectEffects(["a"]); // or else the first run's completion may have been carried
});
