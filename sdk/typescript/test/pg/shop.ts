/** The inbox tests' sample application: a stock table that events change. */

import pg from "pg";
import { expect } from "vitest";
import type { Inbox, InboxConfig, InboxResult } from "../../src/pg.js";
import { createInbox, ddl } from "../../src/pg.js";
import { waitUntil } from "../time.js";
import type { Database, SchemaConnection } from "./postgres.js";
import { changeStock, event } from "./stock.js";

export const hour = 3_600_000;

/** Creates an inbox with a one-hour redelivery window and 100 transaction attempts. */
export function newInbox(config: Partial<InboxConfig> = {}): Inbox {
  return createInbox({ redeliveryWindowMs: hour, attempts: 100, ...config });
}

/** Delivers an event that changes the item's quantity by `by`. */
export function deliver(pool: pg.Pool, id: string, by: number, item = "item", inbox = newInbox()): Promise<InboxResult> {
  return inbox.run(pool, event(id, by), (tx) => changeStock(tx, item, by));
}

/** Returns the stored body as text, or undefined if the result has none. */
export function bodyOf(result: InboxResult): string | undefined {
  return "stored" in result ? new TextDecoder().decode(result.stored.body) : undefined;
}

/** A shop with 100 pieces of "item" and none of "snack". */
export class Shop {
  private constructor(
    readonly connection: SchemaConnection,
    readonly pool: pg.Pool,
    /** Separate connections, for observing the database from outside the test's transactions. */
    readonly observer: pg.Pool,
  ) {}

  static async open(database: Database): Promise<Shop> {
    const place = await database.schema(`${ddl()}
      CREATE TABLE stock (item TEXT PRIMARY KEY, quantity BIGINT NOT NULL);
      INSERT INTO stock VALUES ('item', 100), ('snack', 0)`);
    return new Shop(place, new pg.Pool({ ...place, max: 8 }), new pg.Pool({ ...place, max: 2 }));
  }

  async close(): Promise<void> {
    await Promise.all([this.pool.end(), this.observer.end()]);
  }

  /** Returns the item's committed quantity and the number of inbox records. */
  async state(item = "item"): Promise<readonly [quantity: number, records: number]> {
    const { rows } = await this.observer.query<{ quantity: string; records: string }>(
      "SELECT quantity, (SELECT count(*) FROM warifu_inbox) AS records FROM stock WHERE item = $1",
      [item],
    );
    return [Number(rows[0]?.quantity), Number(rows[0]?.records)];
  }

  async expectQuantityAndRecords(quantity: number, records: number, item = "item"): Promise<void> {
    expect(await this.state(item)).toEqual([quantity, records]);
  }

  /** Runs `use` in a transaction that the test must end. The connection is closed afterwards. */
  async inTransaction<T>(use: (tx: pg.PoolClient) => Promise<T>): Promise<T> {
    const tx = await this.pool.connect();
    tx.on("error", () => undefined);
    await tx.query("BEGIN");
    try {
      return await use(tx);
    } finally {
      tx.release(true);
    }
  }

  /** Makes every record a day older. */
  async ageRecordsByADay(): Promise<void> {
    await this.observer.query("UPDATE warifu_inbox SET expires_at = expires_at - INTERVAL '1 day'");
  }
}

/** Opens a shop that is closed after the test. */
export type OpenShop = () => Promise<Shop>;

/** Polls until a session is blocked on a lock that matches `condition`. */
export async function waitForBlockedLock(shop: Shop, condition: string): Promise<void> {
  // pg_locks covers the whole server, which other test runs may share.
  const ours = "pid IN (SELECT pid FROM pg_stat_activity WHERE datname = current_database())";
  const waiting = `SELECT 1 FROM pg_locks WHERE NOT granted AND ${ours} AND ${condition}`;
  await waitUntil(async () => (await shop.observer.query(waiting)).rows.length > 0);
}
