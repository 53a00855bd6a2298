import { beforeEach, expect, test, vi } from "vitest";
import { withService } from "../../src/consumer.js";
import { sleep } from "../../src/runtime/clock.js";
import { crash, marker, recordLastTry, suspectCopy } from "./crashes.js";
import { elapse, never, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

test("deploys during outages do not convict duplicates", async () => {
  const r = rig();
  r.broker.limit = 100;
  await crash(r, 3, ["a"]);
  const held: { headers: Readonly<Record<string, string>> }[] = [suspectCopy("1f"), suspectCopy("2e")];
  for (let n = 0; n < 2; n++) {
    const [client, outages] = [r.server.client(), [] as { end(): void }[]];
    const handler = withService(client, async (_message, _grant, signal) => {
      outages.push(r.server.storeOutage());
      await sleep(Infinity, signal);
      signal.throwIfAborted();
    });
    r.broker.send(["a"], held.shift(), "parking");
    const { stop } = r.start({ handler });
    await elapse(60);
    await stop();
    await Promise.all([client.close().catch(() => undefined), elapse(30)]);
    expect(outages).toHaveLength(1);
    outages[0]?.end();
    held.push(...r.broker.queues.parking.splice(0));
  }
  r.broker.send(["a"], held[0], "parking");
  r.start();
  await elapse(300);
  r.expectDead([]);
  r.expectEffects(["a"]);
});

test("a worker's own lost release does not convict a suspect", async () => {
  const r = rig();
  const outages: { end(): void }[] = [];
  // The outage must not open the breaker of r.client.
  const handler = withService(r.server.client(), async ({ id }, _, signal) => {
    if (outages.length === 0) {
      outages.push(r.server.storeOutage());
      await sleep(Infinity, signal);
    }
    signal.throwIfAborted();
    r.effects.push(id);
  });
  await crash(r, 3, ["a"]);
  r.broker.send(["a"], suspectCopy("1f"), "parking");
  r.start({ handler });
  await elapse(60);
  outages[0]?.end();
  await r.claimElsewhere(marker("a")); // as if the release did not arrive
  await elapse(300);
  r.expectDead([]);
  r.expectEffects(["a"]);
});

test("a deploy before the last try runs does not convict a suspect", async () => {
  const r = rig();
  r.broker.limit = 100;
  await crash(r, 3, ["a"]);
  await r.claimElsewhere(`${marker("a")}/tried1fx0`); // the worker gets no confirmation of its verdict
  r.broker.send(["a"], suspectCopy("1f"), "parking");
  const { stop } = r.start();
  await elapse(10);
  await stop();
  r.expectEffects([]);
  await crash(r, 1, ["a", marker("a")]); // as if its releases were lost
  await recordLastTry(r, "a", "1fx0");
  r.start();
  await elapse(60);
  r.expectEffects(["a"]);
});

// A neighbour's crash would count against the last try.
test.each([0, 1, 2])("a slow last try has no neighbour that was interrupted %i times", async (crashes) => {
  let running = 0;
  const company: number[] = [];
  const r = rig(async ({ id }) => {
    const before = running++;
    await sleep(120_000);
    running--;
    if (id === "a") company.push(before, running);
  });
  await crash(r, 3, ["a"]);
  await crash(r, crashes, ["early", "late"]);
  r.broker.send(["early"]);
  r.start();
  await elapse(10);
  r.broker.send(["a"], suspectCopy("1f"), "parking");
  await elapse(130);
  r.broker.send(["late"]);
  await elapse(300);
  expect(company).toEqual([0, 0]);
  r.expectEffects(["a", "early", "late"]);
});

test("a hung last try blocks others only for the stall timeout", async () => {
  const r = rig(({ id }) => id === "a" && never());
  r.broker.send(["a"], suspectCopy("1f"), "parking");
  r.start({ stallTimeoutMs: 60_000 });
  await elapse(5);
  r.broker.send(["b"]);
  await elapse(50);
  r.expectEffects([]);
  await elapse(10);
  r.expectEffects(["b"]);
});

test("a hung suspect blocks others briefly before its last try", async () => {
  const r = rig(({ id }) => id === "hung" && never());
  await crash(r, 2, ["hung"]);
  r.broker.send(["hung"]);
  r.start();
  await elapse(1);
  r.broker.send(["b"]);
  await elapse(31);
  r.expectEffects(["b"]);
});

test("a dead letter that is published again runs", async () => {
  const r = rig();
  await recordLastTry(r, "a");
  await crash(r, 4, ["a"]);
  r.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "parking");
  r.start();
  await elapse(10);
  r.expectDead(["CRASHED"]);
  r.broker.send(["a"]);
  await elapse(10);
  r.expectEffects(["a"]);
});

test("a crash marker that another worker holds postpones the run without pausing the worker", async () => {
  const r = rig();
  await crash(r, 2, ["a"]);
  await r.claimElsewhere(marker("a"));
  r.broker.send(["a"]);
  r.start();
  await elapse(10);
  r.expectEffects([]);
  expect(r.logged("fetching paused")).toBe(0);
  await elapse(60);
  expect(r.broker.counts.acked).toBeGreaterThan(0);
});
