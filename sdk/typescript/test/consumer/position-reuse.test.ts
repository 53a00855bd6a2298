import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, createConsumer, type Message } from "../../src/consumer.js";
import { advanceSeconds, LogEntry, failingHandler, setupConsumer } from "./setup.js";

// A recreated topic reuses offsets. If the event ID is the offset, the broker's timestamp tells the messages apart.
beforeEach(() => void vi.useFakeTimers());

const offsetAsId = ({ raw }: Message) => String((raw as LogEntry).offset);

/** Delivers messages at offset 0. Each is named after its stamp. */
async function deliver(env: ReturnType<typeof setupConsumer>, body: string, ...stamps: string[]) {
  for (const stamp of stamps) {
    env.broker.send([stamp], { body: new TextEncoder().encode(body), raw: new LogEntry(0, stamp) });
    await advanceSeconds(60);
  }
}

test.each<[string, Partial<ConsumerOptions>, boolean]>([
  ["the default settings", {}, false],
  ["no digests", { digests: () => [] }, false],
  ["eight digests", { digests: () => Array.from("abcdefgh", (scheme) => ({ scheme, value: Uint8Array.of(1) })) }, false],
  ["a policy under which any scheme matches", { digests: () => [] }, true],
])("a reused position is a new event with %s", async (_, options, acceptNoCommonScheme) => {
  const env = setupConsumer();
  env.server.consumer("orders", { acceptNoCommonScheme });
  env.start({ id: offsetAsId, ...options });
  await deliver(env, "", "t1", "t2", "t1", "t2", "t3");
  env.expectEffects(["t1", "t2", "t3"]);
  env.expectDeliveredAckedReleased(5, 5, 0);
  // A message at a reused position gets the ID "offset@hash". Go's test expects the same ID.
  expect(env.server.lookup("orders", "0@349b5e966bf52f9df5ee665d77df0efe").state).toBe("COMPLETED");
});

test("a reused position outlives the earlier record", async () => {
  const env = setupConsumer();
  env.server.consumer("orders", { windowMs: 3_600_000, retentionMs: 7_200_000 });
  env.start({ id: offsetAsId });
  // The record of t1 expires after 120 minutes, so the duplicate of t2, after 130, finds the position free.
  for (const [stamp, minutes] of [["t1", 100], ["t2", 30], ["t2", 0]] as const) {
    await deliver(env, "", stamp);
    env.server.clock.advance(minutes * 60_000);
  }
  env.expectEffects(["t1", "t2"]);
});

test.each([true, false])(
  "a position that the previous release recorded is still a duplicate (digests: %s)",
  async (hasDigests) => {
    const env = setupConsumer();
    const digests = hasDigests ? [{ scheme: "length", value: Uint8Array.of(3) }] : [];
    await Promise.all([env.client.record({ consumer: "orders", id: "0", digests }, {}), advanceSeconds(1)]);
    env.start({ id: offsetAsId, ...(!hasDigests && { digests: () => [] }) });
    await deliver(env, "old", "t1");
    if (hasDigests) await deliver(env, "longer", "t2");
    env.expectEffects(hasDigests ? ["t2"] : []);
    env.expectDeadLetters([]);
  },
);

test("a changed digest does not count as a reused position", async () => {
  const env = setupConsumer();
  let calls = 0;
  env.start({ id: offsetAsId, digests: () => [{ scheme: "count", value: Uint8Array.of(calls++) }] });
  await deliver(env, "", "t1", "t1");
  env.expectEffects(["t1"]);
});

test("a producer's ID from the raw message is not treated as a position", async () => {
  const env = setupConsumer();
  env.start({ id: ({ raw }) => (raw as LogEntry).time.charAt(0) });
  await deliver(env, "same", "t1", "t2");
  await deliver(env, "other", "t3");
  env.expectEffects(["t1"]);
  env.expectDeadLetters(["MISMATCH"]);
});

test("a reused position keeps its ID when it is parked", async () => {
  const env = setupConsumer(failingHandler("t2", 600));
  const { consumer } = env.start({ id: offsetAsId });
  await deliver(env, "", "t1", "t2", "t3");
  await advanceSeconds(1200);
  await deliver(env, "", "t2");
  env.expectEffects(["t1", "t2", "t3"]);
  expect(consumer.stats().parked).toBeGreaterThan(0);
});

test.each(["replay", "source"])(
  "a reused position that the previous release dead-lettered runs once (%s first)",
  async (first) => {
    const env = setupConsumer();
    const { stop } = env.start({ id: offsetAsId });
    await deliver(env, "old", "t1");
    if (first === "source") await deliver(env, "longer", "t2");
    await stop();
    env.broker.settings = { warnings: [], replay: true };
    const headers = { "warifu-reason": "MISMATCH", "warifu-identity": "id=0&digest=06.length&time=" };
    for (const offset of [7, 8]) {
      const raw = new LogEntry(offset, `copy${offset}`);
      env.broker.send(["t2"], { headers, body: new TextEncoder().encode("longer"), raw }, "deadLetter");
    }
    const [result] = await Promise.all([
      createConsumer({ ...env.options, id: offsetAsId }).replay({}, new AbortController().signal), advanceSeconds(60),
    ]);
    expect(result.replayed).toBe(2);
    env.expectEffects(["t1", "t2"]);
    env.start({ id: offsetAsId });
    await deliver(env, "longer", "t2"); // the group is reset
    env.expectEffects(["t1", "t2"]);
  },
);
