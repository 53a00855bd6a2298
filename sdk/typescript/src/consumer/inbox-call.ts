/** One event's way through an inbox. The calls of a batch share each transaction, and a single message is a batch of one. */

import type { WarifuEvent } from "../api/event.js";
import type { Progress } from "../api/progress.js";
import type { SideRows } from "../pg/attempts.js";
import type { InboxBatchResult } from "../pg/batch-state.js";
import type { Attempt, HandlerCall } from "./handler-call.js";
import { notRun, type Supervisor } from "./supervisor.js";

/** Makes one run of the user's handler. */
export type Enter = <T>(run: () => Promise<T>) => Promise<T>;

/** How `withInbox` or `withInboxBatch` reaches its inbox. The results are in the order of the events. */
export interface InboxAccess {
  apply(calls: readonly HandlerCall[], signal: AbortSignal, enter: Enter): Promise<InboxBatchResult[]>;
  /** Gives undefined for an event without a record. It stores nothing, and waits for running attempts. */
  lookUp(events: readonly WarifuEvent[], signal: AbortSignal): Promise<(Attempt | undefined)[]>;
  readonly sideRows: ((events: readonly Pick<WarifuEvent, "consumer" | "id">[]) => SideRows) | undefined;
}

export interface InboxCall {
  readonly call: HandlerCall;
  readonly supervisor: Supervisor;
  /** Undefined while the call goes on. */
  result?: Attempt;
  /** Set once its gate has been applied to its side row. */
  sideRow?: { readonly state: "deferred" | "counted"; readonly found: Progress };
}

/** Returns the calls that can go on, and holds back those that would overtake an earlier one of their lane. */
export function pendingCalls(calls: readonly InboxCall[]): InboxCall[] {
  const stopped = new Set<string>();
  return calls.filter((each) => {
    const { lane = "" } = each.supervisor;
    if (stopped.has(lane)) each.result ??= notRun;
    if (each.result !== undefined && lane !== "") stopped.add(lane);
    return each.result === undefined;
  });
}
