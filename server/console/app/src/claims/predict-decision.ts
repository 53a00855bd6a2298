import { OnLeaseLoss, Outcome, ResultOmitted, State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { omittedLabel } from "../format/claim";
import { toMillis, formatDuration, formatMillis } from "../format/time";
import { plural } from "../format/numbers-and-bytes";
import { splitInvisible } from "../format/invisible-characters";
import { isHeld } from "./progress";
import { finishedSteps, openSteps } from "./steps";

/** The decision that the next claim of an event would get, and why. */
interface Explanation {
  /** The decision's name, such as "DUPLICATE". */
  readonly decision: string;
  readonly sentences: readonly string[];
  /** Steps for the operator. Empty if no action is needed. */
  readonly advice: readonly string[];
}

/** Predicts the decision for an event's next claim, using only the event's record. */
export function explain(r: ClaimRecord, now: number): Explanation {
  switch (r.state) {
    case State.COMPLETED:
      if (r.expiresAt === undefined || now < toMillis(r.expiresAt)) return completed(r, now);
      return granted("The record has expired, although no sweep has deleted it yet. A claim with an event time returns TOO_OLD.");
    case State.IN_PROGRESS:
      return inProgress(r, now);
    case State.IN_DOUBT:
      return inDoubt(r);
    case State.RELEASED:
      return regranted(r, now, ["The claim was released without being completed. The next attempt gets a higher fencing token."]);
    case State.FORGOTTEN:
      return granted("The digests and result were forgotten. The next attempt gets a higher fencing token.");
    case State.ABSENT:
    case State.UNSPECIFIED:
      return granted("No record is stored for this event. A claim with an event time before the retention period returns TOO_OLD.");
  }
}

function granted(why: string): Explanation {
  return { decision: "GRANTED", sentences: [why], advice: [] };
}

const givenUpAdvice = ["Fix the cause of the failure.", "Replay the dead-lettered message, or allow a retry so that the next delivery runs."];

/** Describes the event's crashes and its next run. It is empty if they do not hold the event back. */
function progressSentences({ progress }: ClaimRecord): string[] {
  if (progress === undefined) return [];
  if (progress.givenUp) return ["Its consumer has given the event up."];
  if (progress.dueIn !== undefined) return [`The next run is due in ${formatDuration(progress.dueIn)}.`];
  if (progress.crashes === 0) return [];
  return [`The event has had ${progress.crashes} ${progress.crashes === 1 ? "crash" : "consecutive crashes"}.`];
}

function grantedUnlessDeferred(r: ClaimRecord, why: readonly string[]): Explanation {
  const progress = progressSentences(r);
  if (progress.length === 0) return { decision: "GRANTED", sentences: why, advice: [] };
  return {
    decision: "DEFERRED",
    sentences: [...why, ...progress, "The consumer loop decides when it runs again. A claim from other code is granted."],
    advice: r.progress?.givenUp === true ? givenUpAdvice : [],
  };
}

const halfDoneAdvice = [
  "Check the downstream system for the effect of the first step that has not finished.",
  "If it did not happen or may repeat, allow a retry and deliver the event again. Otherwise run 'warifu claims resolve --step'.",
];

/** An event with finished steps goes into doubt in place of its expiry. */
function regranted(r: ClaimRecord, now: number, why: readonly string[]): Explanation {
  if (finishedSteps(r).length === 0) return grantedUnlessDeferred(r, why);
  if (r.expiresAt === undefined || now < toMillis(r.expiresAt)) return grantedUnlessDeferred(r, [...why, "It skips the finished steps."]);
  return { decision: "IN_DOUBT", sentences: ["The event has reached its expiry half done."], advice: halfDoneAdvice };
}

function stepsInDoubt(open: readonly string[]): Explanation {
  const names = open.map((name) => `“${splitInvisible(name).map((part) => part.text).join("")}”`).join(", ");
  return {
    decision: "IN_DOUBT",
    sentences: [`${open.length === 1 ? "Step" : "Steps"} ${names} may or may not have taken effect.`],
    advice: [
      "Check the downstream system to see whether the step took effect.",
      "If it did, resolve the step with its result. If not, retry the step. The next delivery then runs the remaining steps.",
    ],
  };
}

function digests(r: ClaimRecord): string {
  return r.digestSchemes.length === 0
    ? "The claim has no digest, so different content is not detected."
    : `Different content returns MISMATCH (${r.digestSchemes.join(", ")}).`;
}

function completed(r: ClaimRecord, now: number): Explanation {
  const omitted = omittedLabel(r.result?.resultOmitted ?? ResultOmitted.UNSPECIFIED);
  const stored = r.result?.outcome === Outcome.REJECTED ? "rejection" : "result";
  const sentences = [
    omitted === undefined ? `Duplicates get the stored ${stored}.` : `Duplicates get no ${stored}: ${omitted}.`,
    digests(r),
  ];
  if (r.expiresAt !== undefined) sentences.push(`The record expires in ${formatMillis(toMillis(r.expiresAt) - now)}.`);
  return { decision: "DUPLICATE", sentences, advice: [] };
}

const resolveAdvice = [
  "Check the downstream system to see whether the event took effect.",
  "If it did, mark the claim as completed, with the result that duplicates should get. If not, allow a retry.",
];

function leasePolicy(r: ClaimRecord): string {
  if (openSteps(r).length > 0) return "While a step is open, an expired lease leaves the claim in doubt.";
  return r.onLeaseLoss === OnLeaseLoss.HOLD
    ? "Under the HOLD policy, an expired lease leaves the claim in doubt until an operator resolves it."
    : "Under the REGRANT policy, the next claim takes over an expired lease with a higher fencing token.";
}

function inProgress(r: ClaimRecord, now: number): Explanation {
  const remainingMs = r.leaseUntil === undefined ? 0 : toMillis(r.leaseUntil) - now;
  const holds = isHeld(r);
  const policy = leasePolicy(r);
  if (remainingMs > 0) {
    const lease = r.failed
      ? `Attempt ${r.attempt} has failed. Its lease is left to expire in ${formatMillis(remainingMs)}.`
      : `Attempt ${r.attempt} holds the lease for ${formatMillis(remainingMs)} more.`;
    return { decision: "IN_PROGRESS", sentences: [lease, ...(holds ? [] : progressSentences(r)), policy, digests(r)], advice: [] };
  }
  const expired = r.failed
    ? `Attempt ${r.attempt} has failed, and its lease expired ${formatMillis(-remainingMs)} ago.`
    : `The lease of attempt ${r.attempt} expired ${formatMillis(-remainingMs)} ago without an outcome.`;
  if (holds) return { decision: "IN_DOUBT", sentences: [expired, policy], advice: inDoubt(r).advice };
  return regranted(r, now, [expired, policy]);
}

function inDoubt(r: ClaimRecord): Explanation {
  if (openSteps(r).length > 0) return stepsInDoubt(openSteps(r));
  if (finishedSteps(r).length > 0) {
    // The record does not show whether its lease, its attempts or its expiry is the cause. The history's summary does.
    const sentences = ["The event is half done, and blocked until an operator decides. Completing it skips the remaining steps."];
    return { decision: "IN_DOUBT", sentences, advice: halfDoneAdvice };
  }
  const why =
    r.onLeaseLoss === OnLeaseLoss.HOLD
      ? `Attempt ${r.attempt} may or may not have taken effect. The HOLD policy blocks the event until an operator resolves it.`
      : `The event is blocked after ${plural(r.attempt, "attempt")}, the consumer's limit, until an operator resolves it.`;
  return { decision: "IN_DOUBT", sentences: [why], advice: resolveAdvice };
}
