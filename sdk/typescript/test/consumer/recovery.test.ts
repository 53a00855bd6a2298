import { beforeEach, expect, test, vi } from "vitest";
import { withService } from "../../src/consumer.js";
import { simulateCrashes } from "./crashes.js";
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

// Each of the first three runs ends in a crash, and each lookup finds no effect of "kills".
test.each([["charged", 0], ["kills", 1]])(
  "recovering %s parks the event only if it must run again",
  async (id, parked) => {
    const { env, start } = setupRecovery();
    await simulateCrashes(env, 3, [id], { delayMs: 0, lookup: () => ({ found: false }) });
    env.broker.send([id]);
    const consumer = start();
    await advanceSeconds(60);
    expect(consumer.stats().parked).toBe(parked);
    expect(env.server.lookup("orders", id).state).toBe(parked ? "IN_DOUBT" : "COMPLETED");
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
