/** Implements `InboxAccess.lookUp`, with a handler that rolls back the records of new events. */

import type { WarifuEvent } from "../api/event.js";
import type { ConnectionPool } from "../pg/driver.js";
import type { Database } from "../pg/executor.js";
import type { BatchInbox, Inbox } from "../pg/inbox.js";
import type { Attempt } from "./handler-call.js";

const noRecord = "the event has no record";

export async function lookUp(
  inbox: Inbox,
  pool: ConnectionPool,
  event: WarifuEvent,
  signal: AbortSignal,
): Promise<Attempt | undefined> {
  const state = { absent: false };
  const rollBack = (): never => {
    state.absent = true;
    throw new Error(noRecord);
  };
  try {
    return { outcome: (await inbox.run(pool, event, rollBack, { signal })).decision };
  } catch (error) {
    return state.absent ? undefined : { outcome: "UNDECIDED", error };
  }
}

export async function lookUpAll(
  inbox: BatchInbox,
  db: Database,
  events: readonly WarifuEvent[],
  signal: AbortSignal,
): Promise<(Attempt | undefined)[]> {
  const absent = new Error(noRecord);
  const unordered = events.map((event) => ({ ...event, orderKey: "" }));
  const results = await inbox.runBatch(db, unordered, (items) => {
    for (const item of items) item.fail(absent);
  }, { signal });
  return results.map((result) => {
    if (result.decision !== "FAILED") return { outcome: result.decision };
    return result.error === absent ? undefined : { outcome: "UNDECIDED", error: result.error };
  });
}
