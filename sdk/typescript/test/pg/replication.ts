import pg from "pg";
import { expect, onTestFinished, test } from "vitest";
import { waitUntil } from "../time.js";
import { startPostgres } from "./postgres.js";
import { Shop, deliver, inbox } from "./shop.js";

test("run accepts nothing that the synchronous standby lacks", async () => {
  const server = await startPostgres(["synchronous_standby_names=*"]);
  const shop = await Shop.open(server);
  // Only this pool waits for the standby. Its setting would hide the warning.
  const options = `${shop.place.options} -c synchronous_commit=on -c client_min_messages=error`;
  const waiting = new pg.Pool({ ...shop.place, options });
  onTestFinished(async () => {
    await Promise.all([waiting.end(), shop.close()]);
    await server.stop();
  });
  for (const delivery of ["first", "duplicate"]) {
    const ended: unknown[] = [];
    const keep = (outcome: unknown): number => ended.push(outcome);
    const running = deliver(waiting, "E1", -3, "item", inbox({ attempts: 1 })).then(keep, keep);
    const cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    await waitUntil(async () => ended.length > 0 || (await shop.other.query(cancel)).rowCount !== 0);
    await running;
    expect.soft(ended[0], delivery).toMatchObject({ kind: "UNAVAILABLE", notApplied: false });
  }
  expect((await deliver(shop.pool, "E1", -3)).decision).toBe("DUPLICATE");
  await shop.want(97, 1);
});
