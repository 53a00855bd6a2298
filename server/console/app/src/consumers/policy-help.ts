import { type Draft } from "./policy-draft";

/** What each setting does, in a line. */
export const help: Readonly<Record<keyof Draft, string>> = {
  onLeaseLoss: "If a worker stops responding, REGRANT runs the event again, and HOLD waits for an operator.",
  onUnavailable: "If Warifu is down, FAIL_CLOSED runs nothing, and FAIL_OPEN runs events without deduplication.",
  redeliveryWindow: "How long after the first delivery a duplicate can still arrive, such as 36h or 7d.",
  retention: "How long an event is remembered. It must be at least the redelivery window.",
  leaseDefault: "How long a worker holds an event without renewing, unless it asks for another time.",
  attemptsMax: "After this many attempts, an expired lease puts the event in doubt.",
  onTooOld: "Such an event may already have run. REFUSE returns TOO_OLD, and GRANT runs it as new.",
  leaseMax: "The longest lease that a worker may ask for, up to 24h.",
  holdMax: "How long one attempt may hold an event, including renewals. It must be at least the maximum lease.",
  resultBytesMax: "The largest result that is stored for duplicates, up to 512 KiB.",
  digestRequired: "Rejects claims without a digest, so that an ID reused with other content is always noticed.",
  eventTimeRequired: "Rejects claims without an event time, so that an event older than retention is always noticed.",
  sliding: "Remembers a completed event for as long as duplicates keep arriving, which uses more storage.",
  acceptNoCommonScheme: "Counts digests that cannot be compared as a duplicate instead of a MISMATCH.",
  acceptHoldFailOpen: "Confirms that events may run twice during an outage, although HOLD otherwise prevents that.",
};
