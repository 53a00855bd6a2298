/** A handler's failure affects only its own event. */

import pg from "pg";
import { expect, onTestFinished, test, vi } from "vitest";
import { dispositionOf } from "../../src/api/disposition.js";
import { WarifuError } from "../../src/api/error.js";
import { isRetryable } from "../../src/pg.js";
import type { Inbox } from "../../src/pg/inbox.js";
import { type HasSideRows, sideRowKey } from "../../src/pg/attempts.js";
import { deliver, newInbox, type OpenShop } from "./shop.js";
import { event } from "./stock.js";

const take = "UPDATE stock SET quantity = quantity - 1 WHERE item = 'item'";
const coded = (code: string): Error => Object.assign(new Error(code), { code });

export function failureTests(open: OpenShop): void {
  test("ten hung handlers keep no lock and no connection of a pool of four", async () => {
    const shop = await open();
    const pool = new pg.Pool({ ...shop.connection, max: 4 });
    onTestFinished(() => pool.end());
    const kept: pg.PoolClient[] = [];
    const ids = Array.from({ length: 10 }, (_, i) => `E${String(i)}`);
    await Promise.all(ids.map(async (id, i) => {
      const timeout = new AbortController();
      const hang = async (tx: pg.PoolClient): Promise<void> => {
        if (i < 2) await tx.query(take);
        kept.push(tx);
        timeout.abort();
        await (i % 2 === 0 ? tx.query("SELECT pg_sleep(3600)") : new Promise(() => undefined));
      };
      await expect(
        newInbox().run(pool, event(id, -1), hang, { signal: timeout.signal }),
      ).rejects.toMatchObject({ kind: "CANCELED" });
    }));
    for (const id of ids) expect((await deliver(pool, id, -1)).decision).toBe("GRANTED");
    for (const tx of kept) await expect(tx.query(take)).rejects.toMatchObject({ code: "2D000" });
    await shop.expectQuantityAndRecords(90, 10);
  });

  test.each([
    coded("ECONNREFUSED"),
    coded("57P01"),
    new Error("Connection terminated unexpectedly"),
    new WarifuError({ op: "inbox", kind: "UNAVAILABLE", cause: coded("40001") }),
    new WarifuError({ op: "inbox", kind: "INVALID" }),
  ])("a handler's %s is not read as the inbox's", async (error) => {
    const shop = await open();
    const handler = vi.fn(() => Promise.reject(error));
    await expect(newInbox({ attempts: 2 }).run(shop.pool, event("E1", 0), handler)).rejects.toBe(error);
    expect([handler.mock.calls.length, isRetryable(error), dispositionOf(error).kind]).toEqual([1, false, "NACK"]);
  });

  test("a deferred constraint fails the event once, with the database's error", async () => {
    const shop = await open();
    await shop.observer.query("CREATE TABLE seats (n INT UNIQUE DEFERRABLE INITIALLY DEFERRED)");
    const handler = vi.fn(async (tx: pg.PoolClient) => { await tx.query("INSERT INTO seats VALUES (1), (1)"); });
    await expect(newInbox({ attempts: 2 }).run(shop.pool, event("E1", 0), handler)).rejects.toMatchObject({ code: "23505" });
    expect(handler).toHaveBeenCalledOnce();
    await shop.expectQuantityAndRecords(100, 0);
  });

  test("the side row is atomic, separate from the event, and swept", async () => {
    const shop = await open();
    const { signal } = new AbortController();
    const rowOf = (box: Inbox & HasSideRows = newInbox()) => box[sideRowKey]!(shop.pool, { consumer: "stock", id: "e" });
    const crash = () => rowOf().update((row) => ({ ...row, crashes: row.crashes + 1, attempt: row.attempt + 1, note: "a b" }), signal);
    const rows = async () => (await shop.observer.query("SELECT consumer, metadata, content_type FROM warifu_inbox")).rows as unknown[];
    await rowOf().update(() => undefined, signal);
    expect(await rows()).toEqual([]);
    await Promise.all([crash(), crash(), crash()]);
    await rowOf(newInbox().forTenant("other")).delete(signal);
    expect(await rows()).toEqual([{ consumer: "stock#attempts", metadata: "3", content_type: "3.0.0.0 a b" }]);
    expect((await deliver(shop.pool, "e", -1)).decision).toBe("GRANTED");
    await rowOf().delete(signal);
    await shop.expectQuantityAndRecords(99, 1);
    await crash();
    await shop.ageRecordsByADay();
    expect(await newInbox().sweep(shop.pool)).toBe(2);
  });
}
