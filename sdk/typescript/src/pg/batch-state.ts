/** What an inbox batch knows about its events between transactions. It does no I/O. */

import type { Failed } from "../api/batch.js";
import type { Completion, WarifuEvent } from "../api/event.js";
import { Blockers, type Position, orderKeyOf } from "../batch-call/order.js";
import { type Decision, type Entry, entryOf } from "./admission.js";
import type { InboxResult } from "./apply.js";
import type { Objection } from "./batch-review.js";

/** The result of an event for which `inbox.run` would have thrown. */
export interface InboxFailed extends Failed {
  /**
   * Which run of the handler has failed.
   *
   * - OWN: the handler failed this event or did not report on it, or the event was alone in a run that failed.
   * - SHARED: a run with other events, which was not split because of an outage, a cancellation or repeated conflicts.
   * - NONE: none. The event was invalid or blocked, or is a later copy, or the batch ended before its run.
   */
  readonly run: "OWN" | "SHARED" | "NONE";
}

/** The result of one event of `inbox.runBatch`. Switch on `decision`, or pass it to `disposition`. */
export type InboxBatchResult = InboxResult | InboxFailed;

export interface Member<E extends WarifuEvent = WarifuEvent> extends Entry, Position {
  readonly event: E;
  /** Found by a run that was rolled back. The next transaction stores it, without passing the event to the handler. */
  rejection: Completion | undefined;
}

export class BatchState<E extends WarifuEvent> {
  /** The valid events. */
  readonly members: Member<E>[] = [];
  /** An event's element is empty until its result is final. */
  readonly results: InboxBatchResult[];
  readonly #blockers = new Blockers();

  constructor(tenant: string, events: readonly E[]) {
    this.results = new Array<InboxBatchResult>(events.length);
    for (const [index, event] of events.entries()) {
      try {
        const { key, digests } = entryOf(tenant, event);
        const orderKey = orderKeyOf(event.orderKey);
        this.members.push({ event, key, digests, index, identity: key, orderKey, rejection: undefined });
      } catch (error) {
        this.results[index] = { decision: "FAILED", accepted: false, error, run: "NONE" };
      }
    }
  }

  /** Returns the members that still need a transaction, and ends those that an earlier failure blocks. */
  open(part: readonly Member<E>[]): Member<E>[] {
    return part.filter((member) => {
      if (member.index in this.results) return false;
      const blocked = this.#blockers.resultFor(member);
      if (blocked !== undefined) this.end(member, blocked);
      return blocked === undefined;
    });
  }

  end(member: Member<E>, decision: Decision, run: InboxFailed["run"] = "NONE"): void {
    this.results[member.index] = decision.decision === "FAILED" ? { ...decision, run } : decision;
    this.#blockers.note(member, decision, run !== "NONE");
  }

  /** Applies the objections of a run of `part`, which was rolled back. Returns the parts to run next. */
  object(part: readonly Member<E>[], objections: ReadonlyMap<Member<E>, Objection>): (readonly Member<E>[])[] {
    const undoneAt = new Map<string | undefined, number>();
    const followsUndone = ({ orderKey, index }: Member<E>): boolean => (undoneAt.get(orderKey) ?? index) < index;
    for (const [member, objection] of objections) {
      if (followsUndone(member)) continue; // its report may depend on writes that are now undone
      if (member.orderKey !== undefined) undoneAt.set(member.orderKey, member.index);
      if (objection.kind === "rejected") member.rejection = objection.completion;
      else this.end(member, { decision: "FAILED", accepted: false, error: objection.error }, "OWN");
    }
    const stale = this.members.filter((member) => member.rejection !== undefined && followsUndone(member));
    for (const member of stale) member.rejection = undefined;
    // The events before a dropped rejection commit first. A handler that always rejects its last item could otherwise
    // find and lose the same rejections for 2ⁿ runs.
    return splitBefore(part, stale[0]);
  }
}

export function splitBefore<T>(part: readonly T[], first: T | undefined): (readonly T[])[] {
  const at = first === undefined ? -1 : part.indexOf(first);
  return at <= 0 ? [part] : [part.slice(0, at), part.slice(at)];
}
