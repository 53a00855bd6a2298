/** A flag is a bookkeeping event whose record only has to exist. The loop can read one before it has a message. */

import type { WarifuEvent } from "../api/event.js";
import type { Client } from "../client.js";
import type { ConnectionPool } from "../pg/driver.js";
import type { Inbox } from "../pg/inbox.js";
import { recordsOf } from "./bookkeeping.js";
import { hasRecord } from "./qualified-record.js";

/** Stores the consumer loop's own flags beside a handler's events. */
export interface Flags {
  /** Stores nothing. It may reject instead of resolving to false. */
  has(event: WarifuEvent, signal: AbortSignal): Promise<boolean>;
  /** Does nothing if the flag is already set. */
  set(event: WarifuEvent, signal: AbortSignal): Promise<unknown>;
}

export function serviceFlags(client: Pick<Client, "do" | "observing"> & Partial<Pick<Client, "extend">>): Flags {
  return {
    has: async (event, signal) => (await hasRecord(client, event, signal).catch(() => false)) === true,
    set: (event, signal) => recordsOf(client)(event, {}, signal),
  };
}

export function inboxFlags(inbox: Inbox, pool: ConnectionPool): Flags {
  const rollBack = (): never => {
    throw new Error("the flag is not set");
  };
  return {
    has: async (event, signal) => (await inbox.run(pool, event, rollBack, { signal })).decision === "DUPLICATE",
    set: (event, signal) => inbox.run(pool, event, () => ({}), { signal }),
  };
}
