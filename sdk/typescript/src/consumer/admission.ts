/** A grant that a `withService` handler asks the loop about, before it runs. */

import type { Doer } from "../api/call.js";
import type { Grant, WarifuEvent } from "../api/event.js";
import { utf8 } from "../encoding/text.js";
import { doBookkeeping, type RecordStore } from "./bookkeeping.js";
import type { Marker, MarkerClient } from "./crash-marker.js";

export interface Admission {
  readonly client: Doer & MarkerClient;
  readonly event: WarifuEvent;
  readonly grant: Grant;
  readonly lease: AbortSignal;
  /** The handler must release it after the run. */
  marker?: Marker | undefined;
  /** Set if the run must wait, because a crash would go unnoticed. */
  postponed?: boolean;
  /** Why the crash marker or the record of a last try could not be stored. */
  error?: unknown;
}

/** A crash record's body is the worker's time. The store's time replaces a body that was not kept. */
export function crashRecordsOf({ client, event }: Admission): RecordStore {
  return async (id, body, signal) => {
    const stored = await doBookkeeping(client, { ...event, id }, body && { body }, signal);
    return stored?.body.length === 0 ? utf8(String(stored.completedAt?.getTime() ?? "")) : stored?.body;
  };
}
