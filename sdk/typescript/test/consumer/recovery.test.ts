import { createHash } from "node:crypto";
import { beforeEach, expect, test, vi } from "vitest";
import { withService } from "../../src/consumer.js";
import { elapse, never, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

function recovering() {
  const r = rig();
  r.server.consumer("orders", { hold: true });
  const ran: string[] = [];
  const handler = withService(r.client, ({ id }) => void ran.push(id), {
    recovery: {
      delayMs: 10_000,
      lookup: async (_doubt, _signal, { id }) => {
        if (id === "throws") throw new Error("the provider is down");
        if (id === "hangs") await never();
        return { found: id === "charged" };
      },
    },
  });
  return { r, ran, start: () => r.start({ handler, handlerTimeoutMs: 1000 }).consumer };
}

test("only failed lookups are parked", async () => {
  const { r, ran, start } = recovering();
  const ids = ["charged", "uncharged", "throws", "hangs"];
  for (const id of ids) await r.claimElsewhere(id);
  r.broker.send(ids);
  const consumer = start();
  await elapse(39);
  expect(ran).toEqual([]);
  await elapse(20);
  expect(ran).toEqual(["uncharged"]);
  expect(consumer.stats()).toMatchObject({ duplicates: 1, failures: 0, parked: 2 });
});

test.each([["charged", 0], ["kills", 1]])("the crash marker of %s is read and cleared", async (id, parked) => {
  const { r, start } = recovering();
  for (let n = 0; n < 2; n++) {
    await r.claimElsewhere(id);
    r.server.resolveRetry("orders", id);
  }
  const marker = `warifu/crash/${createHash("sha256").update(id).digest("hex")}`;
  await r.claimElsewhere(id);
  await r.claimElsewhere(marker);
  r.broker.send([id]);
  const consumer = start();
  await elapse(60);
  expect(consumer.stats().parked).toBe(parked);
  expect(r.server.lookup("orders", marker).state).toBe("RELEASED");
});

test("a failed lookup is logged with its event", async () => {
  const { r, start } = recovering();
  await r.claimElsewhere("throws");
  r.broker.send(["throws"]);
  start();
  await elapse(120);
  expect(r.logged("lookup failed", '"event_id":"throws"')).toBe(2);
});
