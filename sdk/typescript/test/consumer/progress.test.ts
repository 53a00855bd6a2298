import { beforeEach, expect, test, vi } from "vitest";
import { withService } from "../../src/consumer.js";
import { retryable } from "../../src/index.js";
import { fakeInbox } from "./crashes.js";
import { advanceSeconds, failingHandler, handlerFailedReasons, numberedIds, setupConsumer } from "./setup.js";

// The loop reports each failure to the event's record, or to an inbox's side row. All deliveries share what that holds.
beforeEach(() => void vi.useFakeTimers());

const retryPeriodMs = 600_000;
/** The runs of an event that fails with an unknown outcome, in seconds, within the default period. */
const costlyRuns = [0, 56, 225, 900, 3600];

test("a healthy message makes only a claim and a completion", async () => {
  const env = setupConsumer();
  for (const [n, id] of numberedIds("e", 3).entries()) {
    env.broker.send([id]);
    if (n === 0) env.start();
    await advanceSeconds(1);
  }
  expect([env.server.requests("claim"), env.server.requests("complete"), env.server.requests("save", "release", "extend")]).toEqual([3, 3, 0]);
});

test("duplicates share one schedule, and are dead-lettered without a further run", async () => {
  const [start, times] = [Date.now(), [] as number[]];
  const env = setupConsumer(() => {
    times.push(Math.round((Date.now() - start) / 1000));
    throw new Error("bad");
  });
  env.broker.expires = false;
  env.broker.send(["a", "a", "a"]);
  env.start();
  env.start();
  await advanceSeconds(3700);
  expect(times).toEqual(costlyRuns);
  env.expectDeadLetters(handlerFailedReasons(3));
});

test("duplicates in an inbox share one schedule, and its last failure ends them all", async () => {
  const env = setupConsumer();
  const { handler } = fakeInbox(env, () => Promise.reject(new Error("bad")));
  env.broker.firstCount = 2;
  env.broker.send(["a", "a", "a"]);
  const { consumer } = env.start({ handler, maxAttempts: 4 });
  await advanceSeconds(120);
  expect(consumer.stats()).toMatchObject({ failures: 4, deadLettered: 3 });
});

test.each([retryable("bad"), new Error("bad")])("failures leave no bookkeeping record: $name", async (error) => {
  const env = setupConsumer(failingHandler("", Infinity, error));
  const claims = [vi.spyOn(env.client, "do"), vi.spyOn(env.client, "claim"), vi.spyOn(env.client, "record")];
  env.broker.expires = false;
  env.broker.send(["parked"]);
  env.broker.send(["ordered"], { key: "k" });
  env.start({ retryPeriodMs });
  await advanceSeconds(700);
  env.expectDeadLetters(handlerFailedReasons(2));
  expect(new Set(claims.flatMap(({ mock }) => mock.calls.map(([{ id }]) => id)))).toEqual(new Set(["parked", "ordered"]));
  expect(env.server.requests("release")).toBe(0);
});

test.each([["parked", ""], ["in place", "k"]])("an operator's retry takes effect within parkDelayMs: %s", async (_, key) => {
  const env = setupConsumer(failingHandler("", 250, new Error("bad")));
  env.broker.expires = false;
  env.broker.send(["a"], { key });
  env.start({ parkDelayMs: 20_000 });
  await advanceSeconds(400); // the next run is due at 900 s
  env.expectEffects([]);
  env.server.resolveRetry("orders", "a");
  await advanceSeconds(20.1);
  env.expectEffects(["a"]);
});

test("a report that the record lacks is resent before the next claim", async () => {
  const env = setupConsumer(failingHandler("", 1, new Error("bad")));
  const fault = env.server.unavailable(Infinity, "save");
  env.broker.send(["a"], { key: "k" });
  env.start();
  await advanceSeconds(200);
  env.expectEffects([]); // the record shows a crash, which the worker knows to be none
  fault.end();
  await advanceSeconds(20);
  env.expectEffects(["a"]);
});

test("the client resends a report in the background", async () => {
  const env = setupConsumer(failingHandler(""));
  const fault = env.server.unavailable(Infinity, "save");
  env.broker.send(["a"]);
  const { controller, ended } = env.start();
  await advanceSeconds(1);
  controller.abort();
  await Promise.all([ended, advanceSeconds(10)]);
  fault.end();
  await advanceSeconds(10);
  expect(env.server.lookup("orders", "a").state).toBe("RELEASED");
});

// Under HOLD, a lease that expires without a report leaves the event in doubt. Otherwise four of them would dead-letter it.
test.each([true, false])("a carried report is no crash (HOLD: %s)", async (hold) => {
  const env = setupConsumer();
  env.server.consumer("orders", { hold });
  env.broker.limit = 100;
  env.broker.send(["a"]);
  for (let n = 0; n < 4; n++) {
    const link = env.server.newLink();
    const runs: unknown[] = [];
    const handler = withService(link.client(), () => {
      runs.push(link.unavailable(Infinity));
      throw retryable("bad");
    });
    const { stop } = env.start({ handler });
    await advanceSeconds(10);
    await stop();
    expect(runs).toHaveLength(1);
    expect(env.broker.queues.parking.map(({ headers }) => headers["warifu-identity"])).toEqual([expect.stringMatching(/&failed=.*\.NONE&/)]);
  }
  env.start();
  await advanceSeconds(10);
  env.expectEffects(["a"]);
  expect(env.logCount("runs alone")).toBe(0);
});

test("a copy of release 0.2.0 keeps its schedule, which the record takes over", async () => {
  const [start, times] = [Date.now(), [] as number[]];
  const env = setupConsumer(() => {
    times.push(Math.round((Date.now() - start) / 1000));
    throw new Error("bad");
  });
  // It has had three costly failures, the first 800 s ago, and its next run is due in 100 s.
  const identity = `id=a&retry=${start - 800_000}.${start + 100_000}.3.3.3.0&copy=1f.1&due=${start}`;
  const headers = { "warifu-reason": "HANDLER_FAILED", "warifu-identity": identity, "warifu-retry-at": String(start) };
  env.broker.expires = false;
  env.broker.send(["a"], { headers }, "parking");
  env.start();
  await advanceSeconds(200);
  env.broker.send(["a"]);
  await advanceSeconds(2700);
  expect(times).toEqual([100, 2800]);
  env.expectDeadLetters(handlerFailedReasons(2));
});
