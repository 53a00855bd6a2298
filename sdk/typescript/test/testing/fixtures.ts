/** Fixtures of the contract tests: policies, attempt IDs, and helpers that put an event into a state. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { expect } from "vitest";
import type { ClaimRequestSchema, Grant } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, Outcome, State, Status } from "../../src/gen/warifu/v1/claim_pb.js";
import type { Subject } from "./subject.js";

/** Declares a test twice: for the memory server and for the real one. */
export type OnBoth = (name: string, test: (s: Subject) => Promise<void>) => void;

/** Longer than any test, so that a lease on the real server expires only where a test asks for a short one. */
const leaseMs = 600_000;

/** The consumers that are declared on both servers. With `hold`, an expired lease puts the event in doubt. */
export const policies = {
  plain: { leaseMs },
  hold: { leaseMs, hold: true },
  capped: { leaseMs, attemptsMax: 1 },
  short: { leaseMs: 1000, leaseMaxMs: 2_000_000, holdMaxMs: 2_000_000, resultBytesMax: 10 },
  brief: { leaseMs, leaseMaxMs: leaseMs, holdMaxMs: leaseMs },
  lenient: { leaseMs, acceptNoCommonScheme: true },
  strict: { digestRequired: true, eventTimeRequired: true, windowMs: 60_000 },
  hourly: { windowMs: 3_600_000 },
  "too-old-granted": { grantTooOld: true },
} as const;

export const attemptUuid = (n: number): string => `0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a${n.toString(16).padStart(2, "0")}`;
export const ownAttemptId = attemptUuid(1);
export const otherAttemptId = attemptUuid(2);
export const bytes = (text: string): Uint8Array<ArrayBuffer> => new TextEncoder().encode(text);
export const seconds = (n: number): { seconds: bigint; nanos: number } => ({ seconds: BigInt(n), nanos: 0 });
export const doneCompletion = {
  outcome: Outcome.SUCCEEDED, result: bytes("done"), contentType: "text/plain", metadata: { order: "1" },
};
export const digest = (value: string, scheme = "raw-sha256"): { scheme: string; value: Uint8Array<ArrayBuffer> } => ({ scheme, value: bytes(value) });

export interface Event {
  readonly consumer: string;
  readonly eventId: string;
}

export interface ArrangedEvent extends Event {
  readonly fence: bigint;
}

export async function expectGrant(s: Subject, request: MessageInitShape<typeof ClaimRequestSchema>): Promise<Grant> {
  const reply = await s.rpc.claim(request);
  if (reply.grant === undefined) throw new Error(`not granted: ${Decision[reply.decision]}`);
  return reply.grant;
}

/** Puts an event into a state under `ownAttemptId`, and returns the grant's fencing token. */
export type Arrange = (s: Subject, event: Event) => Promise<bigint>;

export const claimWithLongLease: Arrange = async (s, event) =>
  (await expectGrant(s, { ...event, attemptId: ownAttemptId })).fence;
export const claimWithShortLease: Arrange = async (s, event) =>
  (await expectGrant(s, { ...event, attemptId: ownAttemptId, lease: seconds(1) })).fence;
export const claimAndRelease: Arrange = async (s, event) => {
  const fence = await claimWithLongLease(s, event);
  expect((await s.rpc.release({ ...event, attemptId: ownAttemptId, fence })).status).toBe(Status.OK);
  return fence;
};
export const claimAndComplete: Arrange = async (s, event) => {
  const fence = await claimWithLongLease(s, event);
  const reply = await s.rpc.complete({ ...event, attemptId: ownAttemptId, fence, completion: doneCompletion });
  expect([reply.status, reply.state, reply.accepted]).toEqual([Status.OK, State.COMPLETED, true]);
  return fence;
};
export const completeAndForget: Arrange = async (s, event) => {
  const fence = await claimAndComplete(s, event);
  await s.forget(event.consumer, event.eventId);
  return fence;
};
