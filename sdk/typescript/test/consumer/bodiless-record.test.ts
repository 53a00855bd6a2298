import { test, vi } from "vitest";
import { simulateCrashes, crashMarkerId } from "./crashes.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

// After three crashes, a message waits for the retry period before its last try. A crash record normally stores when the wait
// ends. Here the message is too large to park, and the record is replayed without its body.
test("restarts do not prolong the wait for a last try if a full store has dropped the record's body", async () => {
  vi.useFakeTimers();
  const env = setupConsumer();
  await simulateCrashes(env, 2, ["a"]);
  await simulateCrashes(env, 1, ["a", crashMarkerId("a")]);
  const run = env.client.do.bind(env.client);
  vi.spyOn(env.client, "do").mockImplementation(async (...args) => {
    const result = await run(...args);
    return result.decision === "DUPLICATE" ? { ...result, stored: { ...result.stored, body: new Uint8Array() } } : result;
  });
  // The message is a redelivery, and its copy has too little header space to be parked (moved to a retry queue).
  Object.assign(env.broker, { headerRoom: 25, limit: 100, firstCount: 2, settings: { warnings: [], topic: "orders" } });
  env.broker.send(["a"]);
  // Each worker runs for 3 minutes, so only the fourth passes the 10-minute period.
  for (let n = 0; n < 4; n++) {
    env.expectEffects([]);
    const { controller, ended } = env.start({ retryPeriodMs: 600_000 });
    await advanceSeconds(180);
    controller.abort();
    await Promise.all([ended, advanceSeconds(1)]);
  }
  env.expectEffects(["a"]);
});
