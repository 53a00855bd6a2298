/** Handlers that keep, release or close `tx`. */

import type pg from "pg";
import { expect, test } from "vitest";
import { deliver, newInbox, type OpenShop } from "./shop.js";
import { event } from "./stock.js";

const take = "UPDATE stock SET quantity = quantity - 1 WHERE item = 'item'";
const refused = { code: "2D000" };
const ignore = (): undefined => undefined;

export function handleTests(open: OpenShop): void {
  test.each([false, true])("tx fails after its handler, also while another delivery has the connection (throws: %s)", async (throws) => {
    const shop = await open();
    const late: (() => Promise<unknown>)[] = [];
    await newInbox().run(shop.pool, event("E1", 0), (tx) => {
      const query = tx.query.bind(tx);
      late.push(() => tx.query(take), () => query(take), () => { tx.release(); return tx.end(); });
      if (throws) throw new Error("failed");
    }).catch(ignore);
    const useLate = async (): Promise<void> => {
      for (const use of late) await expect(use()).rejects.toMatchObject(refused);
    };
    await useLate();
    await newInbox().run(shop.pool, event("E2", 0), useLate);
    expect(shop.pool.totalCount).toBe(1);
    await shop.expectQuantityAndRecords(100, throws ? 1 : 2);
  });

  test("tx of apply fails after its handler, and the caller's client still works", async () => {
    const shop = await open();
    await shop.inTransaction(async (client) => {
      let kept = client;
      await newInbox().apply(client, event("E1", 0), (tx) => { kept = tx; throw new Error("failed"); }).catch(ignore);
      await client.query("ROLLBACK");
      await expect(kept.query(take)).rejects.toMatchObject(refused);
    });
    await shop.expectQuantityAndRecords(100, 0);
  });

  test.each<[string, (tx: pg.PoolClient) => Promise<void> | void]>([
    ["a chain of writes that is not awaited", (tx) => { tx.query(take).then(() => tx.query(take)).catch(ignore); }],
    ["end()", (tx) => tx.query(take).then(() => tx.end()).catch(ignore)],
  ])("%s commits nothing", async (_, handler) => {
    const shop = await open();
    await expect(newInbox({ attempts: 2 }).run(shop.pool, event("E1", 0), handler)).rejects.toMatchObject(refused);
    await shop.expectQuantityAndRecords(100, 0);
  });

  test("a nested handler that outlives the outer one does not affect the next delivery", async () => {
    const shop = await open();
    await newInbox().run(shop.pool, event("E1", 0), (tx) => new Promise((_, fail) => {
      void newInbox().apply(tx, event("E2", 0), () => new Promise(() => { fail(new Error("failed")); }));
    })).catch(ignore);
    await deliver(shop.pool, "E3", -1);
    await shop.expectQuantityAndRecords(99, 1);
  });

  test("release(), which Kysely calls after each query, keeps the transaction", async () => {
    const shop = await open();
    const result = await newInbox().run(shop.pool, event("E1", -1), async (tx) => {
      await tx.query(take);
      tx.release();
      await deliver(shop.pool, "E2", 1, "snack");
      await shop.expectQuantityAndRecords(100, 1);
    });
    expect([result.decision, shop.pool.idleCount]).toEqual(["GRANTED", 2]);
    await shop.expectQuantityAndRecords(99, 2);
  });

  test("tx keeps a wrapper's class, methods and private fields", async () => {
    const shop = await open();
    await shop.inTransaction(async (client) => {
      class Wrapper {
        readonly #client = client;
        query(text: string, values?: unknown[]): Promise<pg.QueryResult> { return this.#client.query(text, values); }
        take(): Promise<unknown> { return this.#client.query(take); }
      }
      let kept = new Wrapper();
      await newInbox().apply(kept, event("E1", -1), async (tx) => { kept = tx; await tx.take(); });
      expect(kept).toBeInstanceOf(Wrapper);
      expect(() => kept.take()).toThrow();
      await client.query("COMMIT");
    });
    await shop.expectQuantityAndRecords(99, 1);
  });
}
