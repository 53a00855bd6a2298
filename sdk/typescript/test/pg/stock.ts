/** A stock whose changes are events. */

import type { Completion, WarifuEvent } from "../../src/api/event.js";
import type { Queryable } from "../../src/pg.js";
import { reject } from "../../src/do/handler-error.js";

/** An event that changes the stock; its content is the change. */
export function event(id: string, change: number): WarifuEvent {
  const value = new TextEncoder().encode(String(change));
  return { consumer: "stock", id, digests: [{ scheme: "plain/change.v1", value }] };
}

export const short = "not enough in stock";

/**
 * Makes the effect, and rejects what is not in stock. Once it has read the stock nobody
 * else may change it, as the level of isolation would otherwise allow.
 */
export async function change(tx: Queryable, item: string, by: number): Promise<Completion> {
  const statement = "UPDATE stock SET quantity = quantity + $1 WHERE item = $2 AND quantity + $1 >= 0";
  const { rowCount } = await tx.query(statement, [by, item]);
  if (rowCount === 0) throw reject({ body: short });
  return { body: `changed by ${String(by)}`, contentType: "text/plain", metadata: { item } };
}
