import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, createConsumer, type Message } from "../../src/consumer.js";
import { elapse, Entry, failing, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

const id = ({ raw }: Message) => String((raw as Entry).offset);

/** Delivers messages at offset 0. Each is named after its stamp. */
async function deliver(r: ReturnType<typeof rig>, body: string, ...stamps: string[]) {
  for (const stamp of stamps) {
    r.broker.send([stamp], { body: new TextEncoder().encode(body), raw: new Entry(0, stamp) });
    await elapse(60);
  }
}

test.each<[string, Partial<ConsumerOptions>, boolean]>([
  ["the default settings", {}, false],
  ["no digests", { digests: () => [] }, false],
  ["eight digests", { digests: () => Array.from("abcdefgh", (scheme) => ({ scheme, value: Uint8Array.of(1) })) }, false],
  ["a policy under which any scheme matches", { digests: () => [] }, true],
])("a reused position is a new event with %s", async (_, options, acceptNoCommonScheme) => {
  const r = rig();
  r.server.consumer("orders", { acceptNoCommonScheme });
  r.start({ id, ...options });
  await deliver(r, "", "t1", "t2", "t1", "t2", "t3");
  r.expectEffects(["t1", "t2", "t3"]);
  r.expectBroker(5, 5, 0);
  // Go's test has the same ID.
  expect(r.server.lookup("orders", "0@349b5e966bf52f9df5ee665d77df0efe").state).toBe("COMPLETED");
});

test("a reused position outlives the earlier record", async () => {
  const r = rig();
  r.server.consumer("orders", { windowMs: 3_600_000, retentionMs: 7_200_000 });
  r.start({ id });
  for (const [stamp, minutes] of [["t1", 100], ["t2", 30], ["t2", 0]] as const) {
    await deliver(r, "", stamp);
    r.server.clock.advance(minutes * 60_000);
  }
  r.expectEffects(["t1", "t2"]);
});

test.each([true, false])("a position that a release stored stays valid (digests: %s)", async (hasDigests) => {
  const r = rig();
  const digests = hasDigests ? [{ scheme: "length", value: Uint8Array.of(3) }] : [];
  await Promise.all([r.client.record({ consumer: "orders", id: "0", digests }, {}), elapse(1)]);
  r.start({ id, ...(!hasDigests && { digests: () => [] }) });
  await deliver(r, "old", "t1");
  if (hasDigests) await deliver(r, "longer", "t2");
  r.expectEffects(hasDigests ? ["t2"] : []);
  r.expectDead([]);
});

test("a changed digest is no reused position", async () => {
  const r = rig();
  let calls = 0;
  r.start({ id, digests: () => [{ scheme: "count", value: Uint8Array.of(calls++) }] });
  await deliver(r, "", "t1", "t1");
  r.expectEffects(["t1"]);
});

test("a producer's ID from the raw message is no position", async () => {
  const r = rig();
  r.start({ id: ({ raw }) => (raw as Entry).time.charAt(0) });
  await deliver(r, "same", "t1", "t2");
  await deliver(r, "other", "t3");
  r.expectEffects(["t1"]);
  r.expectDead(["MISMATCH"]);
});

test("a reused position keeps its ID when it is parked", async () => {
  const r = rig(failing("t2", 600));
  const { consumer } = r.start({ id });
  await deliver(r, "", "t1", "t2", "t3");
  await elapse(1200);
  await deliver(r, "", "t2");
  r.expectEffects(["t1", "t2", "t3"]);
  expect(consumer.stats().parked).toBeGreaterThan(0);
});

test.each(["replay", "source"])("a reused position that a release dead-lettered runs once (%s first)", async (first) => {
  const r = rig();
  const { stop } = r.start({ id });
  await deliver(r, "old", "t1");
  if (first === "source") await deliver(r, "longer", "t2");
  await stop();
  r.broker.settings = { warnings: [], replay: true };
  const headers = { "warifu-reason": "MISMATCH", "warifu-identity": "id=0&digest=06.length&time=" };
  for (const offset of [7, 8]) {
    const raw = new Entry(offset, `copy${offset}`);
    r.broker.send(["t2"], { headers, body: new TextEncoder().encode("longer"), raw }, "deadLetter");
  }
  const [result] = await Promise.all([createConsumer({ ...r.options, id }).replay({}, new AbortController().signal), elapse(60)]);
  expect(result.replayed).toBe(2);
  r.expectEffects(["t1", "t2"]);
  r.start({ id });
  await deliver(r, "longer", "t2"); // the group is reset
  r.expectEffects(["t1", "t2"]);
});
