import { Decision } from "../gen/warifu/v1/claim_pb";
import { type Attempt, AttemptStatus, type Deliveries, type HistoryEntry, OperatorVerb } from "../gen/warifu/v1/history_pb";
import { formatCount } from "../format/numbers-and-bytes";

/** The heading of one timeline entry. */
interface Step {
  readonly title: string;
  readonly badge: string;
  /** A Mantine colour name. */
  readonly color: string;
  readonly note: string;
}

type Presentation = readonly [label: string, color: string, note: string];

const statuses: Readonly<Partial<Record<AttemptStatus, Presentation>>> = {
  [AttemptStatus.RUNNING]: ["Running", "blue", "The worker holds an active lease."],
  [AttemptStatus.SUCCEEDED]: ["Succeeded", "green", ""],
  [AttemptStatus.REJECTED]: ["Rejected", "orange", "The worker completed the event with a rejection."],
  [AttemptStatus.RELEASED]: ["Released", "cyan", "The worker released the claim without completing it."],
  [AttemptStatus.LEASE_EXPIRED]: ["Lease expired", "red", "The worker reported no outcome before its lease expired."],
  [AttemptStatus.INTERRUPTED]: ["Interrupted", "orange", "An operator ended the attempt while its lease was active."],
  [AttemptStatus.FAILED]: ["Failed", "orange", "The worker reported a failure, and left its lease to expire. This is not a crash."],
};

const decisions: Readonly<Partial<Record<Decision, Presentation>>> = {
  [Decision.DUPLICATE]: ["suppressed", "gray", "The event was already completed, so it did not run again."],
  [Decision.IN_PROGRESS]: ["deferred", "gray", "Another attempt held the lease."],
  [Decision.MISMATCH]: ["rejected", "red", "The event ID was reused with different content."],
  [Decision.TOO_OLD]: ["rejected", "red", "The event is older than the retained history, so it may have been processed before."],
  [Decision.IN_DOUBT]: ["blocked", "orange", "The claim was waiting for an operator."],
  [Decision.UNPROTECTED]: ["allowed without protection", "orange", "The store was unavailable and the consumer fails open."],
};

const verbs: Readonly<Partial<Record<OperatorVerb, string>>> = {
  [OperatorVerb.COMPLETE]: "Resolved as completed",
  [OperatorVerb.RETRY]: "Released for retry",
  [OperatorVerb.FORGET]: "Forgotten",
};

/** Describes entries[index]. Unknown enum values from a newer server get neutral labels. */
export function stepOf(entries: readonly HistoryEntry[], index: number): Step {
  const kind = entries[index]?.kind;
  switch (kind?.case) {
    case "attempt":
      return attemptStep(kind.value, entries.slice(0, index).findLast((e) => e.kind.case !== "deliveries"));
    case "operatorAction":
      return { title: verbs[kind.value.verb] ?? "Changed", badge: "Operator", color: "violet", note: "" };
    case "deliveries":
      return deliveriesStep(kind.value);
    default:
      return { title: "Unknown entry", badge: "Unknown", color: "gray", note: "Reload the console to see this entry." };
  }
}

function attemptStep(attempt: Attempt, previous: HistoryEntry | undefined): Step {
  const [badge, color, note] = statuses[attempt.status] ?? ["Unknown", "gray", ""];
  const before = previous?.kind.case === "attempt" ? previous.kind.value : undefined;
  // Attempt numbers are not consecutive if the server truncated the history.
  const tookOver = before?.status === AttemptStatus.LEASE_EXPIRED && before.number === attempt.number - 1;
  const takeover = tookOver ? `Took over from attempt ${before.number}. ` : "";
  return { title: `Attempt ${attempt.number}`, badge, color, note: (takeover + note).trim() };
}

function deliveriesStep({ decision, count, observedCount }: Deliveries): Step {
  const [verb, color, note] = decisions[decision] ?? ["not granted", "gray", ""];
  const badge = decision in Decision ? Decision[decision] : "Unknown";
  const deliveries = (n: bigint): string => `${formatCount(n)} ${n === 1n ? "delivery" : "deliveries"}`;
  const enforced = `${deliveries(count - observedCount)} ${verb}`;
  if (observedCount === 0n) return { title: enforced, badge, color, note };
  const observed = `${deliveries(observedCount)} would have been ${verb}`;
  const title = observedCount < count ? `${enforced}, and ${observed}` : observed;
  return { title, badge, color: "blue", note: "In observe mode, the handler ran anyway." };
}
