import { OnLeaseLoss, OnTooOld, OnUnavailable, type Policy } from "../gen/warifu/v1/claim_pb";
import { formatDuration } from "../format/time";
import { plural } from "../format/numbers-and-bytes";

/** Describes the guarantees and limits of a policy in plain sentences. */
export function describeGuarantees(p: Policy): string[] {
  const sentences: string[] = [
    `A completed event returns DUPLICATE for ${formatDuration(p.retention)}${p.sliding ? " after its latest duplicate" : " after it was first claimed"}. After that, it is treated as new.`,
  ];
  sentences.push(
    p.onLeaseLoss === OnLeaseLoss.HOLD
      ? "If a lease expires, the event is blocked until an operator resolves it. It takes effect at most once."
      : "If a lease expires, the event is granted again. It takes effect at least once, and an effect may happen twice unless it checks the fencing token.",
  );
  if (p.attemptsMax > 0)
    sentences.push(`After ${plural(p.attemptsMax, "attempt")} without an outcome, the event is blocked until an operator resolves it.`);
  sentences.push(
    p.onUnavailable === OnUnavailable.FAIL_OPEN
      ? "While Warifu is unavailable, work continues unprotected and is reconciled later, so duplicates may run."
      : "While Warifu is unavailable, nothing runs.",
  );
  sentences.push(
    p.digestRequired
      ? "The same event ID with different content returns MISMATCH."
      : "Digests are optional. Without one, the same event ID with different content counts as a duplicate.",
  );
  if (p.acceptNoCommonScheme) sentences.push("Digests without a common scheme are treated as equal.");
  sentences.push(
    p.onTooOld === OnTooOld.GRANT
      ? "Events older than the retention period are granted, so very late duplicates run again."
      : `Events older than the retention period are rejected as TOO_OLD${p.eventTimeRequired ? "" : ", if they have an event time"}.`,
  );
  return sentences;
}
