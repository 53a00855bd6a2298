/** Handlers that start or end a transaction on the inbox's connection. */

import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import type pg from "pg";
import { expect, test } from "vitest";
import { deliver, newInbox, type OpenShop } from "./shop.js";
import { changeStock, event } from "./stock.js";

const take = "UPDATE stock SET quantity = quantity - 1";
const refused = { code: "2D000" };
const ignore = (): undefined => undefined;

export function controlTests(open: OpenShop): void {
  test.each<[string, (tx: pg.PoolClient) => Promise<unknown>]>([
    ["a Drizzle transaction that fails", (tx) => drizzle(tx).transaction((t) => t.execute(sql`SELECT 1/0`))],
    ["a Drizzle transaction that succeeds", (tx) => drizzle(tx).transaction((t) => t.execute(take))],
    ["COMMIT", (tx) => tx.query("COMMIT")],
    ["ROLLBACK with a write queued behind it", (tx) => Promise.all([tx.query("ROLLBACK"), tx.query(take)])],
    ["a script", (tx) => tx.query(`ROLLBACK; ${take}`)],
    ["a callback", (tx) => new Promise((resolve) => { tx.query("END", resolve); })],
    ["a nested event", (tx) => newInbox().apply(tx, event("E2", 0), () => tx.query("COMMIT").then(ignore))],
  ])("%s commits nothing, even if the handler ignores errors", async (_, step) => {
    const shop = await open();
    const handler = async (tx: pg.PoolClient): Promise<void> => {
      await tx.query(take);
      await step(tx).catch(ignore);
      await drizzle(tx).execute(take).catch(ignore);
    };
    await expect(newInbox().run(shop.pool, event("E1", -3), handler)).rejects.toMatchObject(refused);
    await shop.inTransaction(async (tx) => {
      await expect(newInbox().apply(tx, event("E1", -3), () => handler(tx))).rejects.toMatchObject(refused);
      await tx.query("COMMIT");
    });
    await shop.expectQuantityAndRecords(100, 0);
    expect((await deliver(shop.pool, "E1", -3)).decision).toBe("GRANTED");
  });

  test("a nested Drizzle transaction works inside apply, where it is a savepoint", async () => {
    const shop = await open();
    const client = await shop.pool.connect();
    for (let i = 0; i < 5; i++) {
      await drizzle(client).transaction((db) =>
        newInbox().apply(client, event("E1", -1), async () => {
          await db.transaction((t) => t.execute(sql`SELECT 1/0`)).catch(ignore);
          await db.execute(take);
        }));
    }
    client.release();
    await shop.expectQuantityAndRecords(99, 1);
  });

  test.each([false, true])("a ROLLBACK that bypasses a wrapper puts the event in doubt (handler throws: %s)", async (throws) => {
    const shop = await open();
    await shop.inTransaction(async (tx) => {
      const wrapper = Object.freeze({ query: (text: string, values?: unknown[]) => tx.query(text, values) });
      await expect(newInbox().apply(wrapper, event("E1", -3), async () => {
        await tx.query("ROLLBACK; SELECT pg_sleep(0.002)");
        await changeStock(tx, "item", -3);
        if (throws) throw new Error("failed");
      })).rejects.toThrow();
    });
    expect((await deliver(shop.pool, "E1", -3)).decision).toBe("IN_DOUBT");
    await shop.expectQuantityAndRecords(97, 1);
  });
}
