import { type Client } from "@connectrpc/connect";
import { type ClaimService, Decision, Outcome, Status } from "../gen/warifu/v1/claim_pb";

type Claims = Client<typeof ClaimService>;

/** An attempt granted to a simulated worker. */
export interface Attempt {
  readonly worker: string;
  readonly attemptId: string;
  readonly fence: bigint;
}

/** One entry in the playground's timeline. */
export interface Step {
  readonly action: string;
  readonly response: string;
  readonly explanation: string;
}

export interface Scenario {
  readonly consumer: string;
  readonly eventId: string;
  readonly leaseSeconds: number;
}

async function digest(content: string): Promise<{ scheme: string; value: Uint8Array<ArrayBuffer> }> {
  const sum = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(content));
  return { scheme: "raw-sha256", value: new Uint8Array(sum) };
}

/** Claims the event as `worker`. Returns the timeline entry, and the attempt if the claim was granted. */
export async function claim(
  claims: Claims,
  scenario: Scenario,
  worker: string,
  content: string,
): Promise<{ step: Step; attempt: Attempt | undefined }> {
  const attemptId = crypto.randomUUID();
  const { consumer, eventId, leaseSeconds } = scenario;
  const response = await claims.claim({
    consumer,
    eventId,
    attemptId,
    historyWorker: worker,
    digests: [await digest(content)],
    lease: { seconds: BigInt(leaseSeconds) },
  });
  const stored = response.result === undefined ? "" : `, with the result “${new TextDecoder().decode(response.result.result)}”`;
  return {
    step: {
      action: `${worker} claims the event with the content “${content}”`,
      response: `${Decision[response.decision]}${response.grant === undefined ? "" : `, fence ${response.grant.fence}`}${stored}`,
      explanation: explainDecision(response.decision),
    },
    attempt:
      response.decision === Decision.GRANTED && response.grant !== undefined
        ? { worker, attemptId, fence: response.grant.fence }
        : undefined,
  };
}

/** Completes an attempt, which may have lost its lease. Returns the timeline entry. */
export async function complete(claims: Claims, scenario: Scenario, attempt: Attempt, result: string): Promise<Step> {
  const { consumer, eventId } = scenario;
  const completion = { outcome: Outcome.SUCCEEDED, result: new TextEncoder().encode(result), contentType: "text/plain" };
  const response = await claims.complete({ consumer, eventId, attemptId: attempt.attemptId, fence: attempt.fence, completion });
  return {
    action: `${attempt.worker} completes it with “${result}”`,
    response: Status[response.status],
    explanation:
      response.status === Status.OK
        ? "The result is stored, and later claims get it."
        : "Another attempt took over or completed the event, so this result is ignored.",
  };
}

function explainDecision(d: Decision): string {
  switch (d) {
    case Decision.GRANTED:
      return "No other worker holds the event. This worker may process it until its lease expires.";
    case Decision.DUPLICATE:
      return "The event is already completed. The worker skips it and uses the stored result.";
    case Decision.IN_PROGRESS:
      return "Another worker holds an active lease.";
    case Decision.MISMATCH:
      return "The ID was reused with different content: two events share an ID, or one changed in transit.";
    case Decision.IN_DOUBT:
      return "A lease expired under the HOLD policy, so an operator must resolve the claim.";
    case Decision.TOO_OLD:
      return "The event is older than the retention period, so it may have been processed before.";
    case Decision.UNPROTECTED:
      return "The store is unavailable and the consumer is FAIL_OPEN, so the work may run unprotected.";
    case Decision.DEFERRED:
      return "The event's next run is not due, or it has more crashes than the claim accepts.";
    case Decision.UNSPECIFIED:
      return "The server returned a decision that this console does not recognize.";
  }
}
