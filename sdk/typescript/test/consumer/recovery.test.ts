import { createHash } from "node:crypto";
import { beforeEach, expect, test, vi } from "vitest";
import { withService } from "../../src/consumer.js";
import { advanceSeconds, hang, setupConsumer } from "./setup.js";

// Under the HOLD policy, an expired lease puts an event in doubt. Recovery resolves it with a lookup function that checks
// whether its effect happened. An event that stays in doubt is parked (moved to a retry queue).
beforeEach(() => void vi.useFakeTimers());

function setupRecovery() {
  const env = setupConsumer();
  env.server.consumer("orders", { hold: true });
  const ran: string[] = [];
  const handler = withService(env.client, ({ id }) => void ran.push(id), {
    recovery: {
      delayMs: 10_000,
      lookup: async (_doubt, _signal, { id }) => {
        if (id === "throws") throw new Error("the provider is down");
        if (id === "hangs") await hang();
        return { found: id === "charged" };
      },
    },
  });
  return { env, ran, start: () => env.start({ handler, handlerTimeoutMs: 1000 }).consumer };
}

test("lookups resolve in-doubt events, and only those whose lookup fails are parked", async () => {
  const { env, ran, start } = setupRecovery();
  const ids = ["charged", "uncharged", "throws", "hangs"];
  for (const id of ids) await env.claimElsewhere(id);
  env.broker.send(ids);
  const consumer = start();
  // The lookups start after 40 s: the lease of 30 s and the recovery's delay of 10 s.
  await advanceSeconds(39);
  expect(ran).toEqual([]);
  await advanceSeconds(20);
  expect(ran).toEqual(["uncharged"]);
  expect(consumer.stats()).toMatchObject({ duplicates: 1, failures: 0, parked: 2 });
});

// The event has crashed three workers. The last one held the crash marker, a record whose expired lease shows a crash.
test.each([["charged", 0], ["kills", 1]])(
  "recovering %s parks the event only if it must run again",
  async (id, parked) => {
    const { env, start } = setupRecovery();
    for (let n = 0; n < 2; n++) {
      await env.claimElsewhere(id);
      env.server.resolveRetry("orders", id);
    }
    const marker = `warifu/crash/${createHash("sha256").update(id).digest("hex")}`;
    await env.claimElsewhere(id);
    await env.claimElsewhere(marker);
    env.broker.send([id]);
    const consumer = start();
    await advanceSeconds(60);
    expect(consumer.stats().parked).toBe(parked);
    // Only a run reads the marker.
    expect(env.server.lookup("orders", marker).state).toBe(parked ? "RELEASED" : "IN_PROGRESS");
  },
);

test("a failed lookup is logged with its event", async () => {
  const { env, start } = setupRecovery();
  await env.claimElsewhere("throws");
  env.broker.send(["throws"]);
  start();
  await advanceSeconds(120);
  // The lookup fails after 40 s, and again when the parked copy returns a minute later.
  expect(env.logCount("lookup failed", '"event_id":"throws"')).toBe(2);
});
