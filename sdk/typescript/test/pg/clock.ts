/** A database whose clock is wrong. */

import type pg from "pg";
import { expect, test } from "vitest";
import { hour, newInbox, type OpenShop, type Shop } from "./shop.js";
import { event } from "./stock.js";

/** Commits a transaction in which PostgreSQL's now() is off by an interval. */
async function shifted<T>(shop: Shop, interval: string, use: (tx: pg.PoolClient) => Promise<T>): Promise<T> {
  return shop.inTransaction(async (tx) => {
    await tx.query(`CREATE OR REPLACE FUNCTION now() RETURNS TIMESTAMPTZ LANGUAGE sql RETURN pg_catalog.now() + INTERVAL '${interval}';
      SELECT set_config('search_path', current_schema() || ',pg_catalog', true)`);
    return use(tx).finally(() => tx.query("COMMIT"));
  });
}

export function clockTests(open: OpenShop): void {
  test.each([["0", "1 day"], ["-1 day", "0"]])("a record written at %s and swept at %s keeps its retention", async (written, swept) => {
    const shop = await open();
    await shifted(shop, written, (tx) => newInbox().apply(tx, event("E1", 0), () => undefined));
    expect(await shifted(shop, swept, (tx) => newInbox().sweep(tx))).toBe(0);
    await shop.ageRecordsByADay();
    expect(await shifted(shop, swept, (tx) => newInbox().sweep(tx))).toBe(1);
  });

  test.each([
    ["1 day", 0, { kind: "UNAVAILABLE" }, 0],
    ["-10 minutes", 0, { kind: "UNAVAILABLE" }, 0],
    ["-1 day", -24, { kind: "UNAVAILABLE" }, 0],
    ["1 day", -24, { decision: "TOO_OLD" }, 0],
    ["-1 day", 24, { kind: "INVALID" }, 0],
    ["1 day", 24, { decision: "GRANTED" }, 1],
  ])("at %s, an event time of %d hours gives %o", async (clock, hours, want, records) => {
    const shop = await open();
    const timed = { ...event("E1", 0), time: new Date(Date.now() + hours * hour) };
    const applying = shifted(shop, clock, (tx) => newInbox().apply(tx, timed, () => undefined));
    expect(await applying.catch((error: unknown) => error)).toMatchObject(want);
    await shop.expectQuantityAndRecords(100, records);
  });
}
