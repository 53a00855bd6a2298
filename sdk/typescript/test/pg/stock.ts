/** Events that change a stock, and their handler. */

import type { Completion, WarifuEvent } from "../../src/api/event.js";
import type { Queryable } from "../../src/pg.js";
import { reject } from "../../src/do/handler-error.js";

/** An event whose digest is its change in quantity. */
export function event(id: string, by: number): WarifuEvent {
  const value = new TextEncoder().encode(String(by));
  return { consumer: "stock", id, digests: [{ scheme: "plain/change.v1", value }] };
}

export const outOfStock = "not enough in stock";

/**
 * Changes the item's quantity, or rejects the event if stock is short.
 * One statement checks and writes, so no isolation level allows a concurrent change between them.
 */
export async function changeStock(tx: Queryable, item: string, by: number): Promise<Completion> {
  const statement = "UPDATE stock SET quantity = quantity + $1 WHERE item = $2 AND quantity + $1 >= 0";
  const { rowCount } = await tx.query(statement, [by, item]);
  if (rowCount === 0) throw reject({ body: outOfStock });
  return { body: `changed by ${String(by)}`, contentType: "text/plain", metadata: { item } };
}
