import { beforeEach, describe, expect, test, vi } from "vitest";
import { withInbox } from "../../src/consumer.js";
import type { ConsumerOptions } from "../../src/consumer.js";
import type { Completion } from "../../src/index.js";
import { attemptCounter } from "../../src/pg/attempts.js";
import type { ConnectionPool } from "../../src/pg/driver.js";
import type { Inbox } from "../../src/pg/inbox.js";
import { sleep } from "../../src/runtime/clock.js";
import { crash, marker, recordLastTry } from "./crashes.js";
import { elapse, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

type Rig = ReturnType<typeof rig>;

const retryPeriodMs = 600_000;
const parkedSuspect = { headers: { "warifu-reason": "CRASHED", "warifu-retry-at": "1" } };

/** Sends a redelivery whose copy has room for a reason, but not for a schedule. */
function sendUnparkable(r: Rig) {
  Object.assign(r.broker, { headerRoom: 25, limit: 100, firstCount: 2, settings: { warnings: [], topic: "orders" } });
  r.broker.send(["a"]);
}

async function runFor(r: Rig, seconds: number, options: Partial<ConsumerOptions> = {}) {
  const { controller, ended } = r.start({ retryPeriodMs, ...options });
  await elapse(seconds);
  controller.abort();
  await Promise.all([ended, elapse(1)]);
}

function service(r: Rig) {
  const crashes = async (times: number) => {
    await crash(r, times - 1, ["a"]);
    await crash(r, 1, ["a", marker("a")]);
  };
  return { crashes, options: {} };
}

function inbox(r: Rig) {
  const [stored, state] = [new Map<string, Completion>(), { unfinished: 0 }];
  const run = async (_: unknown, { id }: { id: string }, handler: () => Promise<Completion>) => {
    if (stored.has(id)) return { decision: "DUPLICATE", stored: stored.get(id) };
    stored.set(id, await handler());
    return { decision: "GRANTED" };
  };
  const count = (...call: [unknown, string, string, number]) => Promise.resolve((state.unfinished += call[3]));
  const pool = { connect: () => Promise.resolve({ release: () => undefined }) } as unknown as ConnectionPool;
  const handler = withInbox({ run, [attemptCounter]: count } as unknown as Inbox, pool, ({ id }) => void r.effects.push(id));
  return { crashes: (times: number) => Promise.resolve(void (state.unfinished += times)), options: { handler } };
}

describe.each([service, inbox])("a suspect that is too large to park: $name", (setUp) => {
  test("waits in place, and restarts neither shorten nor prolong its wait", async () => {
    const r = rig();
    const { crashes, options } = setUp(r);
    await crashes(3);
    sendUnparkable(r);
    for (let n = 0; n < 3; n++) await runFor(r, 180, options);
    r.expectEffects([]);
    await runFor(r, 120, options);
    r.expectEffects(["a"]);
    r.expectDead([]);
  });

  test("is dead-lettered after a crash in its last try", async () => {
    const r = rig();
    const { crashes, options } = setUp(r);
    await crashes(3);
    sendUnparkable(r);
    await runFor(r, 60, options);
    await elapse(600);
    await recordLastTry(r, "a");
    await crashes(1);
    await runFor(r, 60, options);
    r.expectEffects([]);
    r.expectDead(["CRASHED"]);
  });
});

test("a last try is recorded before it starts", async () => {
  const states: unknown[] = [];
  const r = rig(() => states.push(...["/tried", ""].map((suffix) => r.server.lookup("orders", marker("a") + suffix).state)));
  await crash(r, 3, ["a"]);
  sendUnparkable(r);
  await runFor(r, 60);
  await crash(r, 1, [marker("a")]); // as if its release was lost, which is no further crash
  await runFor(r, 600);
  expect(states).toEqual(["COMPLETED", "IN_PROGRESS"]);
});

test("a last try waits until it can be recorded", async () => {
  const r = rig();
  await crash(r, 3, ["a"]);
  await r.claimElsewhere(`${marker("a")}/tried`); // the server refuses the worker's claim until this lease ends
  r.broker.send(["a"], parkedSuspect, "parking");
  r.start();
  await elapse(25);
  r.expectEffects([]);
  await elapse(30);
  r.expectEffects(["a"]);
});

test.each([
  ["the copy finds the marker", false],
  ["the duplicate finds it", true],
])("a crash of a duplicate does not use up the last try: %s", async (_, isDetected) => {
  const r = rig();
  await crash(r, 4, ["a"]);
  r.start();
  if (isDetected) r.broker.send(["a"]);
  await elapse(10);
  r.broker.send(["a"], parkedSuspect, "parking");
  await elapse(10);
  r.expectEffects(["a"]);
  r.expectDead([]);
});

test("a redelivery of a parked suspect waits too", async () => {
  const r = rig();
  await crash(r, 3, ["a"]);
  for (let n = 0; n < 2; n++) {
    r.broker.send(["a"]);
    await runFor(r, 10);
  }
  r.expectEffects([]);
  expect(r.logged("message parked", "CRASHED")).toBe(2);
});

test("a suspect does not run unprotected", async () => {
  const r = rig();
  r.server.consumer("orders", { onUnavailable: "FAIL_OPEN" });
  r.start();
  await elapse(1);
  const outage = r.server.storeOutage();
  r.broker.send(["a"], parkedSuspect, "parking");
  await elapse(60);
  r.broker.send(["b"]);
  await elapse(60);
  r.expectEffects(["b"]);
  outage.end();
  await elapse(60);
  r.expectEffects(["a", "b"]);
});

test("a last try that outlasts its lease is no crash", async () => {
  const r = rig(() => sleep(50_000));
  r.broker.send(["a"], parkedSuspect, "parking");
  r.start();
  await elapse(35);
  r.server.clock.advance(60_000);
  r.broker.send(["a"], parkedSuspect, "parking");
  await elapse(120);
  r.expectBroker(2, 2, 0);
  r.expectEffects(["a"]);
});

test("a marker is released after an outage", async () => {
  const r = rig(() => sleep(5000));
  r.broker.send(["a"], parkedSuspect, "parking");
  r.start();
  await elapse(3);
  const outage = r.server.storeOutage();
  await elapse(60);
  outage.end();
  await elapse(60);
  expect(r.server.lookup("orders", marker("a")).state).toBe("RELEASED");
});

// A suspect releases its grant while it waits for its turn. Another suspect's crash must not clear it.
test("a suspicion outlasts the worker", async () => {
  const r = rig(() => sleep(5000));
  r.broker.limit = 100;
  await crash(r, 2, ["a"]);
  r.broker.send(["busy"]);
  const { stop } = r.start();
  await elapse(1);
  r.broker.send(["a"]);
  await elapse(1);
  await stop();
  r.expectEffects(["busy"]);
  r.start();
  await elapse(2);
  expect(r.server.lookup("orders", marker("a")).state).toBe("IN_PROGRESS");
});

test("a verdict on other content does not stop a last try", async () => {
  const r = rig();
  const earlier = { consumer: "orders", id: `${marker("a")}/tried`, digests: [{ scheme: "length", value: Uint8Array.of(9) }] };
  await Promise.all([r.client.do(earlier, () => undefined), elapse(1)]);
  r.broker.send(["a"], parkedSuspect, "parking");
  r.start();
  await elapse(10);
  r.expectEffects(["a"]);
});

// Another worker took the parked copy, and its last try failed without a crash.
test("a worker does not park a suspect again from memory", async () => {
  const r = rig();
  const push = r.broker.push.bind(r.broker);
  r.broker.push = (to, message) => (to === "parking" ? undefined : push(to, message));
  await crash(r, 3, ["a"]);
  r.broker.send(["a"]);
  r.start({ retryPeriodMs });
  await elapse(660);
  r.broker.send(["a"]);
  await elapse(10);
  r.expectEffects(["a"]);
});
