import { test, vi } from "vitest";
import { crash, marker } from "./crashes.js";
import { elapse, rig } from "./rig.js";

test("restarts do not prolong the wait for a last try if a full store has dropped the record's body", async () => {
  vi.useFakeTimers();
  const r = rig();
  await crash(r, 2, ["a"]);
  await crash(r, 1, ["a", marker("a")]);
  const run = r.client.do.bind(r.client);
  vi.spyOn(r.client, "do").mockImplementation(async (...args) => {
    const result = await run(...args);
    return result.decision === "DUPLICATE" ? { ...result, stored: { ...result.stored, body: new Uint8Array() } } : result;
  });
  Object.assign(r.broker, { headerRoom: 25, limit: 100, firstCount: 2, settings: { warnings: [], topic: "orders" } });
  r.broker.send(["a"]);
  for (let n = 0; n < 4; n++) {
    r.expectEffects([]);
    const { controller, ended } = r.start({ retryPeriodMs: 600_000 });
    await elapse(180);
    controller.abort();
    await Promise.all([ended, elapse(1)]);
  }
  r.expectEffects(["a"]);
});
