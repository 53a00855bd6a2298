import { expect, onTestFinished, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { createMemoryServer } from "../../src/testing.js";

// Two long-polling claims time out together, which could look like an outage and let the events run without a grant.
// The retry of the first claim waits again, so no response shows that the server is healthy.
test("waiting claims on one dead connection do not fail open", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const server = createMemoryServer();
  server.clock.run();
  server.consumer("orders", { onUnavailable: "FAIL_OPEN", leaseMs: 3_600_000 });
  const [holder, client] = [server.client(), server.client({ failurePolicy: "FAIL_OPEN" })];
  const events = ["a", "b"].map((id) => ({ consumer: "orders", id }));
  await Promise.all([...events.map((event) => holder.claim(event)), vi.advanceTimersByTimeAsync(100)]);
  server.slow(events.length, 60_000, "claim");
  const claims = events.map((event, n) => sleep(2000 * n).then(() => client.claim(event, { waitMs: 10_000 })));
  await vi.advanceTimersByTimeAsync(90_000);
  expect((await Promise.all(claims)).map(({ decision }) => decision)).toEqual(["IN_PROGRESS", "IN_PROGRESS"]);
});
