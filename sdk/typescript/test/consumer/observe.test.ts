import { beforeEach, expect, test, vi } from "vitest";
import { type Message, unavailable, withService } from "../../src/consumer.js";
import type { ClientOptions } from "../../src/index.js";
import { observe, observeStats } from "../../src/observe.js";
import { elapse, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

function observing(options: ClientOptions = {}, before: () => void = () => undefined) {
  const r = rig();
  const client = r.server.client({ observe, logger: { debug: vi.fn(), warn: vi.fn() }, ...options });
  const handler = withService(client, ({ id }) => {
    before();
    r.effects.push(id);
  });
  return { ...r, client, handler };
}

test("every message runs", async () => {
  const r = observing();
  const digests = ({ id }: Message) => {
    if (id === "throws") throw new Error("no digest");
    if (id === "unavailable") throw unavailable("no schema");
    return [];
  };
  const ids = ["a", "a", "", "", "", "", "throws", "unavailable"];
  r.broker.send(ids);
  r.start({ handler: r.handler, digests });
  await elapse(1);
  r.expectEffects(ids);
  r.expectBroker(8, 8, 0);
  expect(observeStats(r.client)).toMatchObject({ recorded: 3, duplicates: 1, unusable: 6 });
});

test.each(["hung", "a bad key"])("the loop starts with %s", async (fault) => {
  const r = observing(fault === "hung" ? {} : { apiKey: "wrong" });
  if (fault === "hung") r.server.slow(0, 3_600_000);
  r.broker.send(["a", "b"]);
  r.start({ handler: r.handler });
  await elapse(2);
  r.expectBroker(2, 2, 0);
});

test("a failed handler is retried, and nothing is in doubt", async () => {
  const untilMs = Date.now() + 1000;
  const r = observing({}, () => {
    if (Date.now() < untilMs) throw new Error("failed");
  });
  r.server.consumer("orders", { hold: true });
  r.broker.send(["a", ""]);
  r.start({ handler: r.handler });
  await elapse(600);
  r.expectEffects(["a", ""]);
  r.expectDead([]);
});
