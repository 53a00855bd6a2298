/** A shop whose stock is changed by events. */

import pg from "pg";
import { expect } from "vitest";
import type { Inbox, InboxConfig, InboxResult } from "../../src/pg.js";
import { createInbox, ddl } from "../../src/pg.js";
import { waitUntil } from "../time.js";
import type { Database, Place } from "./postgres.js";
import { change, event } from "./stock.js";

export const hour = 3_600_000;

/** An inbox with short times and many attempts. */
export function inbox(config: Partial<InboxConfig> = {}): Inbox {
  return createInbox({ redeliveryWindowMs: hour, attempts: 100, ...config });
}

/** Delivers as the consumer of a broker does. */
export function deliver(pool: pg.Pool, id: string, by: number, item = "item", box: Inbox = inbox()): Promise<InboxResult> {
  return box.run(pool, event(id, by), (tx) => change(tx, item, by));
}

/** What was stored, as text; undefined where nothing is shown. */
export function bodyOf(result: InboxResult): string | undefined {
  return "stored" in result ? new TextDecoder().decode(result.stored.body) : undefined;
}

/** A shop with 100 pieces of "item" and none of "snack". */
export class Shop {
  private constructor(
    readonly place: Place,
    readonly pool: pg.Pool,
    /** Connections that nothing else uses, to look from outside. */
    readonly other: pg.Pool,
  ) {}

  static async open(database: Database): Promise<Shop> {
    const place = await database.schema(`${ddl()}
      CREATE TABLE stock (item TEXT PRIMARY KEY, quantity BIGINT NOT NULL);
      INSERT INTO stock VALUES ('item', 100), ('snack', 0)`);
    return new Shop(place, new pg.Pool({ ...place, max: 8 }), new pg.Pool({ ...place, max: 2 }));
  }

  async close(): Promise<void> {
    await Promise.all([this.pool.end(), this.other.end()]);
  }

  /** The state, through connections that nothing else has used. */
  async state(item = "item"): Promise<readonly [quantity: number, records: number]> {
    const { rows } = await this.other.query<{ quantity: string; records: string }>(
      "SELECT quantity, (SELECT count(*) FROM warifu_inbox) AS records FROM stock WHERE item = $1",
      [item],
    );
    return [Number(rows[0]?.quantity), Number(rows[0]?.records)];
  }

  async want(quantity: number, records: number, item = "item"): Promise<void> {
    expect(await this.state(item)).toEqual([quantity, records]);
  }

  /** A client in a transaction that the test ends; given back when `use` returns. */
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
  async age(): Promise<void> {
    await this.other.query("UPDATE warifu_inbox SET expires_at = expires_at - INTERVAL '1 day'");
  }
}

/** Opens a shop that is closed after the test. */
export type OpenShop = () => Promise<Shop>;

/** Asks until the database says that somebody waits so. */
export async function untilWaits(shop: Shop, condition: string): Promise<void> {
  // pg_locks covers the whole server, which other test runs may share.
  const ours = "pid IN (SELECT pid FROM pg_stat_activity WHERE datname = current_database())";
  const waiting = `SELECT 1 FROM pg_locks WHERE NOT granted AND ${ours} AND ${condition}`;
  await waitUntil(async () => (await shop.other.query(waiting)).rows.length > 0);
}
