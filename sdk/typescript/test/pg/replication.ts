import pg from "pg";
import { expect, onTestFinished, test } from "vitest";
import { waitUntil } from "../time.js";
import { startPostgres } from "./postgres.js";
import { Shop, deliver, newInbox } from "./shop.js";

test("run does not accept an event whose commit the synchronous standby has not confirmed", async () => {
  const server = await startPostgres(["synchronous_standby_names=*"]);
  const shop = await Shop.open(server);
  // No standby ever connects, and only this pool waits for one. Its client_min_messages would hide the warning about a
  // canceled wait.
  const options = `${shop.connection.options} -c synchronous_commit=on -c client_min_messages=error`;
  const synchronousPool = new pg.Pool({ ...shop.connection, options });
  onTestFinished(async () => {
    await Promise.all([synchronousPool.end(), shop.close()]);
    await server.stop();
  });
  // Canceling the wait makes COMMIT succeed locally. Neither that delivery nor its duplicate may report success.
  for (const delivery of ["first", "duplicate"]) {
    const outcomes: unknown[] = [];
    const recordOutcome = (outcome: unknown): number => outcomes.push(outcome);
    const running = deliver(synchronousPool, "E1", -3, "item", newInbox({ attempts: 1 })).then(recordOutcome, recordOutcome);
    const cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    await waitUntil(async () => outcomes.length > 0 || (await shop.observer.query(cancel)).rowCount !== 0);
    await running;
    expect.soft(outcomes[0], delivery).toMatchObject({ kind: "UNAVAILABLE", notApplied: false });
  }
  // A connection that needs no standby sees the local commit, which took three of the 100 items.
  expect((await deliver(shop.pool, "E1", -3)).decision).toBe("DUPLICATE");
  await shop.expectQuantityAndRecords(97, 1);
});
