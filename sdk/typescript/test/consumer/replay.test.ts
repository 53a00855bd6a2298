import { beforeEach, expect, test, vi } from "vitest";
import { deadline, sleep } from "../../src/runtime/clock.js";
import { ConfigError, type Consumer, ReplayInterruptedError, type ReplayOptions, type ReplayResult, unavailable } from "../../src/consumer.js";
import { elapse, failing, numbered, rig, sequence } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

function replayRig(before?: Parameters<typeof rig>[0]) {
  const r = rig(before);
  r.broker.settings = { warnings: [], replay: true };
  return r;
}

async function replay(consumer: Consumer, options?: ReplayOptions, signal?: AbortSignal) {
  return (await Promise.all([consumer.replay(options, signal).catch((error: unknown) => error), elapse(60)]))[0];
}

const counts = (some: Partial<ReplayResult>) => ({ replayed: 0, failed: 0, parked: 0, kept: 0, ...some });

test("a replay is filtered and bounded", async () => {
  const r = replayRig(failing("e", 110));
  r.broker.expires = false;
  r.broker.send([...numbered("e", 30), ""]);
  const { consumer } = r.start({ maxPauseMs: 0 });
  await elapse(60);
  expect(await replay(consumer)).toEqual(counts({ failed: 31 }));
  expect(await replay(consumer, { reasons: ["HANDLER_FAILED"], limit: 10 })).toEqual(counts({ replayed: 10, kept: 1 }));
  expect(await replay(consumer, { reasons: ["HANDLER_FAILED"] })).toEqual(counts({ replayed: 20, kept: 1 }));
  r.expectEffects(numbered("e", 30));
  r.expectDead(["NO_ID"]);
});

test("an interrupted replay loses nothing", async () => {
  const r = replayRig(() => sleep(1000));
  r.broker.send(numbered("e", 10), { key: "k", headers: { "warifu-identity": "id=forged&time=" } }, "deadLetter");
  const { consumer } = r.start();
  expect(await replay(consumer, {}, deadline(2500).signal)).toMatchObject({ result: { replayed: 3 }, cause: { name: "TimeoutError" } });
  r.broker.failing.fetch = true;
  expect(await replay(consumer)).toBeInstanceOf(ReplayInterruptedError);
  r.broker.failing.fetch = false;
  expect(await replay(consumer)).toEqual(counts({ replayed: 7 }));
  expect(r.effects).toEqual(numbered("e", 10));
});

test("a replay restarts the delivery count", async () => {
  const r = replayRig();
  r.broker.limit = 5;
  r.broker.firstCount = 4;
  r.broker.send(["a"], {}, "deadLetter");
  const { consumer } = r.start();
  expect(await replay(consumer)).toEqual(counts({ kept: 1 }));
  expect(r.logged("put back")).toBe(1);
  r.broker.firstCount = 1;
  expect(await replay(consumer)).toEqual(counts({ replayed: 1 }));
});

test.each([1, 2, 5])("interrupted replays stay within a delivery limit of %i", async (limit) => {
  const r = replayRig(failing("", Infinity, unavailable("down")));
  r.broker.limit = limit;
  r.broker.send(["a", "b"], { key: "k" }, "deadLetter");
  const { consumer } = r.start();
  for (let n = 0; n < 7; n++) await replay(consumer, {}, deadline(2500).signal);
  expect(r.broker.queues.deadLetter.map(({ id }) => id)).toEqual(["a", "b"]);
});

test.each([
  ["in the header", Infinity, { parked: 1 }],
  ["lost", 0, { failed: 1 }],
])("a replay does not repeat an in-doubt event whose broker-assigned ID is %s", async (_, room, want) => {
  const r = replayRig(failing("", 1, new Error("timeout after the charge")));
  r.server.consumer("orders", { hold: true });
  r.broker.headerRoom = room;
  r.broker.send(["a"], { raw: "1" });
  const { consumer } = r.start({ id: sequence, maxAttempts: 1 });
  await elapse(60);
  expect(await replay(consumer)).toEqual(counts(want));
  r.expectEffects([]);
});

test("a replay never runs a copy that lost its ID", async () => {
  const r = replayRig();
  r.broker.send(["a"], { raw: "2" }, "deadLetter");
  const { consumer } = r.start({ id: sequence });
  for (let n = 0; n < 3; n++) expect(await replay(consumer)).toEqual(counts({ failed: 1 }));
  r.expectEffects([]);
});

test("a replay needs an adapter that supports it", async () => {
  expect(await replay(rig().start().consumer)).toBeInstanceOf(ConfigError);
});

test.each([{ limit: 0 }, { limit: NaN }, { limit: 1.5 }, { reasons: "NO_ID" }])("%o is invalid", async (options) => {
  expect(await replay(replayRig().start().consumer, options as ReplayOptions)).toBeInstanceOf(ConfigError);
});
