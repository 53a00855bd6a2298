import { beforeEach, expect, test, vi } from "vitest";
import type { MessageHandler } from "../../src/consumer.js";
import { Failure } from "../../src/transport/errors.js";
import { advanceSeconds, numberedIds, setupConsumer } from "./setup.js";

// After a store is restored, a provisional restore mark makes older events wait until an operator decides.
beforeEach(() => void vi.useFakeTimers());

/** Refuses the events whose IDs start with "old", as a server with a provisional mark does. */
function withRestoreMark(inner: MessageHandler) {
  const mark = { withdrawn: false, refusals: 0 };
  const error = Object.assign(new Failure("claim", "UNAVAILABLE"), { reason: "RESTORED", retryAfterMs: 30_000 }).error();
  const handle: MessageHandler["handle"] = (call) => {
    if (mark.withdrawn || !call.event.id.startsWith("old")) return inner.handle(call);
    mark.refusals++;
    return Promise.resolve({ outcome: "UNDECIDED", error });
  };
  return { mark, handler: { ...inner, handle } };
}

// Columns: name, the order key, the header space of a copy, and how many events are parked (moved to a retry queue).
test.each([
  ["parked", "", Infinity, 20],
  ["ordered", "k", Infinity, 0],
  ["too large to park", "", 40, 0],
])("events wait for a provisional mark while later ones run: %s", async (_, key, headerRoom, parked) => {
  const [env, old, created] = [setupConsumer(), numberedIds("old", 20), new Date()];
  const { mark, handler } = withRestoreMark(env.options.handler);
  env.broker.headerRoom = headerRoom;
  env.broker.send(old, { key });
  env.broker.send(["new"]);
  const { consumer } = env.start({ handler, time: () => created });
  await advanceSeconds(1);
  env.expectEffects(["new"]);
  await advanceSeconds(180);
  expect(consumer.stats().parked).toBe(parked);
  // Each of the 20 events is claimed at most every 30 s, which is 7 times in 181 s.
  expect(mark.refusals).toBeLessThanOrEqual(7 * 20);
  mark.withdrawn = true;
  await advanceSeconds(60);
  env.expectEffects(["new", ...old]);
  env.expectDeadLetters([]);
  if (key !== "") expect(env.effects).toEqual(["new", ...old]);
});

test("a mark pauses a consumer without event times", async () => {
  const env = setupConsumer();
  env.broker.send(numberedIds("old", 40));
  const { consumer } = env.start({ handler: withRestoreMark(env.options.handler).handler });
  await advanceSeconds(60);
  expect(consumer.stats()).toMatchObject({ parked: 0, paused: 16 }); // the default concurrency
});
