import { beforeEach, expect, test, vi } from "vitest";
import type { MessageHandler } from "../../src/consumer.js";
import { Failure } from "../../src/transport/errors.js";
import { elapse, numbered, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

/** Refuses the events whose IDs start with "old", as a server with a provisional mark does. */
function marked(inner: MessageHandler) {
  const mark = { withdrawn: false, refusals: 0 };
  const error = Object.assign(new Failure("claim", "UNAVAILABLE"), { reason: "RESTORED", retryAfterMs: 30_000 }).error();
  const handle: MessageHandler["handle"] = (call) => {
    if (mark.withdrawn || !call.event.id.startsWith("old")) return inner.handle(call);
    mark.refusals++;
    return Promise.resolve({ outcome: "UNDECIDED", error });
  };
  return { mark, handler: { ...inner, handle } };
}

test.each([
  ["parked", "", Infinity, 20],
  ["ordered", "k", Infinity, 0],
  ["too large to park", "", 40, 0],
])("events wait for a provisional mark while later ones run: %s", async (_, key, headerRoom, parked) => {
  const [r, old, created] = [rig(), numbered("old", 20), new Date()];
  const { mark, handler } = marked(r.options.handler);
  r.broker.headerRoom = headerRoom;
  r.broker.send(old, { key });
  r.broker.send(["new"]);
  const { consumer } = r.start({ handler, time: () => created });
  await elapse(1);
  r.expectEffects(["new"]);
  await elapse(180);
  expect(consumer.stats().parked).toBe(parked);
  expect(mark.refusals).toBeLessThanOrEqual(7 * 20);
  mark.withdrawn = true;
  await elapse(60);
  r.expectEffects(["new", ...old]);
  r.expectDead([]);
  if (key !== "") expect(r.effects).toEqual(["new", ...old]);
});

test("a mark pauses a consumer without event times", async () => {
  const r = rig();
  r.broker.send(numbered("old", 40));
  const { consumer } = r.start({ handler: marked(r.options.handler).handler });
  await elapse(60);
  expect(consumer.stats()).toMatchObject({ parked: 0, paused: 16 });
});
