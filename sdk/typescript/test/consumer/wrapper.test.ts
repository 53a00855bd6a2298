import { beforeEach, expect, test, vi } from "vitest";
import { type MessageHandler, withService } from "../../src/consumer.js";
import { sleep } from "../../src/runtime/clock.js";
import { crash, marker } from "./crashes.js";
import { elapse, Entry, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

test.each([1, 2])("a wrapper runs two events of a message at once after %i crashes", async (crashes) => {
  const r = rig();
  await crash(r, crashes, ["a"]);
  const inner = r.options.handler;
  const handle: MessageHandler["handle"] = async (call) => {
    if (call.event.id === "slow") return sleep(2000).then(() => ({ outcome: "GRANTED" }));
    const [first] = await Promise.all([inner.handle(call), inner.handle({ ...call, event: { ...call.event, id: "receipt" } })]);
    return first;
  };
  r.broker.send(["slow", "a"]);
  r.start({ handler: { ...inner, handle } });
  await elapse(60);
  expect(["a", "receipt"].map((id) => r.server.lookup("orders", id).state)).toEqual(["COMPLETED", "COMPLETED"]);
  r.expectEffects(["a", "a"]);
});

test("a call that outlives its wrapper learns of an expired lease", async () => {
  const r = rig();
  await crash(r, 1, ["a"]);
  const digests = [{ scheme: "length", value: Uint8Array.of(0) }];
  const [second] = await Promise.all([r.client.claim({ consumer: "orders", id: "a", digests }), elapse(0.1)]);
  if (second.decision === "GRANTED") await Promise.all([r.client.release(second.grant), elapse(0.1)]);
  const seen: unknown[] = [];
  const inner = withService(r.client, (_, grant) => void seen.push(grant));
  const handle = vi.fn<MessageHandler["handle"]>((call) => inner.handle(call));
  handle.mockImplementationOnce((call) => {
    void sleep(1).then(() => inner.handle(call));
    return Promise.resolve({ outcome: "IN_PROGRESS" });
  });
  r.broker.send(["a"]);
  r.start({ handler: { ...inner, handle } });
  await elapse(1);
  expect(seen).toMatchObject([{ attempt: 3, takeover: "LEASE_LAPSED" }]);
});

test("a wrapper that returns during the claim of the crash marker leaves it released", async () => {
  const r = rig();
  await crash(r, 2, ["a"]);
  const claim = r.client.claim.bind(r.client);
  vi.spyOn(r.client, "claim").mockImplementationOnce((...args) => sleep(1500).then(() => claim(...args)));
  const inner = r.options.handler;
  const handle: MessageHandler["handle"] = (call) =>
    Promise.race([inner.handle(call), sleep(1000).then(() => ({ outcome: "IN_PROGRESS" as const }))]);
  r.start({ handler: { ...inner, handle } });
  await elapse(1); // a new worker's first takeovers wait for the parked copies
  r.broker.send(["a"]);
  await elapse(120);
  r.expectEffects(["a"]);
  expect(r.server.lookup("orders", marker("a")).state).toBe("RELEASED");
});

test("crash detection follows the event ID that a wrapper claims", async () => {
  const r = rig();
  await crash(r, 3, ["tenant/a"]);
  const inner = r.options.handler;
  const handle: MessageHandler["handle"] = (call) => inner.handle({ ...call, event: { ...call.event, id: "tenant/a" } });
  r.broker.send(["a"]);
  const { consumer } = r.start({ handler: { ...inner, handle } });
  await elapse(20);
  r.expectEffects([]);
  expect(consumer.stats().parked).toBe(1);
});

test("a last delivery is parked if its adapter throws while it is identified", async () => {
  const r = rig();
  r.broker.limit = r.broker.firstCount = 3;
  const entry = new Entry(1, "t");
  entry.stamp = () => {
    throw new Error("no stamp");
  };
  r.broker.send(["a"], { raw: entry });
  r.start({ id: ({ raw }) => String((raw as Entry).offset) });
  await elapse(10);
  expect(r.broker.forwards).toBe(1);
});
