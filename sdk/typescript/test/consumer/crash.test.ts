import { beforeEach, expect, test, vi } from "vitest";
import { sleep } from "../../src/clock.js";
import { withInbox, withService } from "../../src/consumer.js";
import { attemptCounter } from "../../src/pg/attempts.js";
import type { ConnectionPool } from "../../src/pg/client.js";
import type { Inbox } from "../../src/pg/inbox.js";
import { elapse, never, numbered, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

/** Leaves the events as a worker does that dies while it handles them. */
async function crash(r: ReturnType<typeof rig>, times: number, ids: string[]) {
  for (let n = 0; n < times; n++) {
    for (const id of ids) await r.claimElsewhere(id);
    await elapse(31);
  }
}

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
  r.broker.send([...numbered("s", 8), ...numbered("z", 50)]);
  const { consumer } = r.start({ handler });
  await elapse(5);
  expect(suspects).toEqual(numbered("s", 8).map(() => [0, 0, "LEASE_LAPSED"]));
  expect(consumer.stats()).toMatchObject({ applied: 58, failures: 0, parked: crashes === 4 ? 8 : 0 });
});

test("a crash after parking ends in a dead letter, which a replay runs", async () => {
  const r = rig();
  r.broker.settings = { warnings: [], replay: true };
  await crash(r, 1, ["a"]);
  r.broker.send(["a"], { headers: { "warifu-reason": "CRASHED" } }, "parking");
  const { consumer } = r.start();
  await elapse(1);
  r.expectEffects([]);
  r.expectDead(["CRASHED"]);
  await Promise.all([consumer.replay(), elapse(1)]);
  r.expectEffects(["a"]);
});

test("duplicates share the verdict", async () => {
  const r = rig();
  await crash(r, 4, ["a"]);
  r.broker.send(["a", "a"], { key: "k" });
  r.start();
  await elapse(0.5);
  r.broker.send(["a"], { headers: { "warifu-reason": "CRASHED", "warifu-retry-at": "1" } }, "parking"); // it caused the last crash
  await elapse(60);
  r.expectEffects([]);
  r.expectDead(["CRASHED", "CRASHED", "CRASHED"]);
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

test.each([
  [1, { applied: 1, parked: 0 }],
  [3, { applied: 1, parked: 1 }],
  [4, { applied: 0, parked: 1, deadLettered: 1 }],
])("an inbox event with %i unfinished attempts", async (unfinished, stats) => {
  const r = rig();
  let count = unfinished;
  const inbox = {
    run: () => Promise.resolve({ decision: "GRANTED" }),
    [attemptCounter]: (...call: [unknown, string, string, number]) => Promise.resolve((count += call[3])),
  } as unknown as Inbox;
  const pool = { connect: () => Promise.resolve({ release: () => undefined }) } as unknown as ConnectionPool;
  r.broker.firstCount = 2;
  r.broker.send(["a"]);
  const { consumer } = r.start({ handler: withInbox(inbox, pool, () => undefined) });
  await elapse(2);
  expect(consumer.stats()).toMatchObject(stats);
  expect(r.logged("runs alone")).toBeGreaterThan(0);
  expect(count).toBe(0);
});
