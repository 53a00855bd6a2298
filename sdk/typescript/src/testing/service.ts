/** The in-memory server's implementation of the claim service. */

import { toBinary } from "@bufbuild/protobuf";
import type { HandlerContext, ServiceImpl } from "@connectrpc/connect";
import type * as pb from "../gen/warifu/v1/claim_pb.js";
import type { ClaimService } from "../gen/warifu/v1/claim_pb.js";
import type { ServerClock } from "./clock.js";
import { attemptEnded, canceled, invalid, keySeen, storeUnavailable, toServerError, unauthenticated } from "./errors.js";
import type { ActivePolicy } from "./policy.js";
import type { ClaimAnswer } from "./response.js";
import { claimReply, completeReply, extendAnswer, ownerAnswer, policyReply, protocolVersion, recordReply } from "./response.js";
import { type Answer, type ClaimInput, claim } from "./rules/claims.js";
import { save } from "./rules/progress.js";
import { needsFinding, reconcile } from "./rules/reconcile.js";
import { type Entry, type Micros, effectiveState, expired, live } from "./rules/record.js";
import { saveSteps } from "./rules/steps.js";
import { type Reply, abandon, transition } from "./rules/transitions.js";
import type { StepCrashes } from "./step-crashes.js";
import type { Store } from "./store.js";
import { abandonedAttemptOf, checkBatch, checkConsumer, checkEvent, leaseOf, parseClaim, parseCompletion, parseOwner, parseResentClaim, parseSave, resultBytesMax, runOf, waitOf, withinField } from "./validate.js";
import { parseSteps, tooManySteps } from "./validate-steps.js";
import {
  BatchClaimRequestSchema, BatchCompleteRequestSchema, ExtendRequestSchema, ReconcileRequestSchema, SaveRequestSchema,
  Evidence, OnUnavailable, Settlement, State,
} from "../gen/warifu/v1/claim_pb.js";

export interface ServiceContext {
  readonly apiKey: string;
  readonly clock: ServerClock;
  readonly store: Store;
  readonly crashes: StepCrashes;
  readonly policy: (consumer: string) => ActivePolicy;
  /** Aborts when the server restarts or crashes. */
  readonly stopping: AbortSignal;
  /** Returns a stable finding ID for an unprotected run. */
  readonly finding: (run: string) => string;
}

interface Call {
  readonly requestId: string;
  readonly startedAt: Micros;
  readonly signal: AbortSignal;
}

const replyBytesMax = 1 << 20;
/** How often a claim that waits for another attempt's lease is rechecked, unless the test clock is frozen. */
const pollMs = 250;

export function serviceOf(server: ServiceContext): ServiceImpl<typeof ClaimService> {
  const handle = middleware(server);
  return {
    claim: handle((m: pb.ClaimRequest, call) => claimOne(server, m, call)),
    batchClaim: handle((m: pb.BatchClaimRequest, call) => {
      checkBatch(m.items, toBinary(BatchClaimRequestSchema, m).length);
      return { results: claimMany(server, m.items, call) };
    }),
    complete: handle((m: pb.CompleteRequest) => completeReply(m, completeOne(server, m))),
    batchComplete: handle((m: pb.BatchCompleteRequest, call) => {
      checkBatch(m.items, toBinary(BatchCompleteRequestSchema, m).length);
      const results = m.items.map((item, i) => itemOf("complete", i, call, () => completeReply(item, completeOne(server, item))));
      return { results };
    }),
    extend: handle((m: pb.ExtendRequest, call) => {
      checkBatch(m.items, toBinary(ExtendRequestSchema, m).length);
      return { results: m.items.map((item, i) => itemOf("extend", i, call, () => extendOne(server, item))), protocolVersion };
    }),
    release: handle((m: pb.ReleaseRequest) => {
      checkEvent(m);
      const t = { kind: "RELEASE", ...ownerOf(server, m) } as const;
      const { reply } = server.store.change(m, (found, now) => transition(found, t, now));
      return { ...ownerAnswer(m, reply), protocolVersion };
    }),
    save: handle((m: pb.SaveRequest, call) => {
      checkBatch(m.items, toBinary(SaveRequestSchema, m).length);
      return { results: m.items.map((item, i) => itemOf("save", i, call, () => saveOne(server, item))), protocolVersion };
    }),
    reconcile: handle((m: pb.ReconcileRequest, call) => {
      checkBatch(m.items, toBinary(ReconcileRequestSchema, m).length);
      const results = m.items.map((item, i) => itemOf("reconcile", i, call, () => reconcileOne(server, item)));
      return { results, protocolVersion };
    }),
    lookup: handle((m: pb.LookupRequest) => {
      checkEvent(m);
      return { record: recordReply(m, server.store.read(m), server.store.now()), protocolVersion };
    }),
    getPolicy: handle((m: pb.GetPolicyRequest) => {
      checkConsumer(m.consumer);
      return policyReply(m.consumer, server.policy(m.consumer));
    }),
  };
}

/** Returns a wrapper that assigns the request ID, checks the API key and converts errors. */
function middleware(
  server: ServiceContext,
): <I, O>(work: (m: I, call: Call) => O | Promise<O>) => (m: I, context: HandlerContext) => Promise<O> {
  let calls = 0;
  return (work) => async (m, context) => {
    const requestId = context.requestHeader.get("X-Request-Id") ?? `memory-${String(++calls)}`;
    context.responseHeader.set("X-Request-Id", requestId);
    try {
      if (context.requestHeader.get("Authorization")?.replace(/^bearer /i, "") !== server.apiKey) throw unauthenticated;
      return await work(m, { requestId, startedAt: server.clock.micros(), signal: context.signal });
    } catch (error) {
      throw toServerError(error).toConnectError(requestId);
    }
  };
}

/** Handles one batch item, so that its error does not fail the others. */
function itemOf<C extends string, V>(name: C, at: number, call: Call, work: () => V): Item<C, V> {
  try {
    return { result: { case: name, value: work() } };
  } catch (error) {
    return { result: { case: "error", value: toServerError(error).within(`items[${String(at)}]`).toItemError(call.requestId) } };
  }
}

interface Item<C extends string, V> {
  readonly result:
    | { readonly case: C; readonly value: V }
    | { readonly case: "error"; readonly value: ReturnType<ReturnType<typeof toServerError>["toItemError"]> };
}

async function claimOne(server: ServiceContext, m: pb.ClaimRequest, call: Call): Promise<ReturnType<typeof claimReply>> {
  const input = requestOf(server, m, call);
  const until = performance.now() + waitOf(m.wait);
  let held: Entry | undefined;
  for (;;) {
    const decidedAt = server.clock.micros();
    const answer = decide(server, m, input, held);
    if (answer.decision === "IN_PROGRESS" && server.store.available) held = server.store.read(m);
    const left = until - performance.now();
    if (answer.decision !== "IN_PROGRESS" || left <= 0 || server.stopping.aborted) {
      return claimReply(m, answer, Math.floor(decidedAt - call.startedAt));
    }
    const waitMs = server.clock.running() ? Math.min(left, pollMs) : left;
    await server.store.changed(waitMs, [call.signal, server.stopping]);
    if (call.signal.aborted) throw canceled; // do not grant to a caller that has gone
  }
}

function claimMany(
  server: ServiceContext,
  items: readonly pb.ClaimRequest[],
  call: Call,
): Item<"claim", ReturnType<typeof claimReply>>[] {
  let budget = replyBytesMax;
  return items.map((m, i) =>
    itemOf("claim", i, call, () => {
      if (m.wait !== undefined) throw invalid("wait", "unset in a batch");
      const answer = decide(server, m, requestOf(server, m, call));
      if (answer.decision === "GRANTED") {
        const steps = answer.steps?.map((step) => {
          if (step.result.length > budget) return { ...step, result: new Uint8Array(), omitted: "BATCH_BUDGET" as const };
          budget -= step.result.length;
          return step;
        });
        return claimReply(m, { ...answer, steps });
      }
      if (answer.decision !== "DUPLICATE" || answer.result === undefined) return claimReply(m, answer);
      const { result } = answer;
      if (result.body.length > budget) {
        return claimReply(m, { ...answer, result: { ...result, body: new Uint8Array(), omitted: "BATCH_BUDGET" } });
      }
      budget -= result.body.length;
      return claimReply(m, answer);
    }),
  );
}

function requestOf(server: ServiceContext, m: pb.ClaimRequest, call: Call): ClaimInput {
  checkEvent(m);
  const policy = server.policy(m.consumer);
  const now = Math.floor(call.startedAt);
  try {
    return parseClaim(m, policy, now);
  } catch (error) {
    const resend = parseResentClaim(m, policy, now, () => server.store.read(m));
    if (resend === undefined) throw error;
    return resend;
  }
}

/**
 * Decides a claim from the store, or during an outage by the consumer's fail-open or fail-closed policy. If the claim
 * has been waiting for another attempt to finish, `held` is the record that it last read.
 */
function decide(server: ServiceContext, m: pb.ClaimRequest, input: ClaimInput, held?: Entry): ClaimAnswer {
  const lastSeen = server.store.available ? undefined : held;
  if (lastSeen !== undefined && !live(lastSeen, server.store.now())) throw keySeen;
  let answer: Answer;
  try {
    ({ answer } = lastSeen === undefined
      ? server.store.change(m, (found, now) => claim(found, input, now))
      : claim(lastSeen, input, server.store.now()));
  } catch (error) {
    const opens = server.policy(m.consumer).onUnavailable === "FAIL_OPEN" && m.onUnavailable !== OnUnavailable.FAIL_CLOSED && m.recoverFence === 0n;
    if (error !== storeUnavailable || !opens) throw error;
    return { decision: "UNPROTECTED" };
  }
  if (answer.decision === "ATTEMPT_ENDED") throw attemptEnded;
  return answer;
}

function completeOne(server: ServiceContext, m: pb.CompleteRequest): Reply {
  checkEvent(m);
  const owner = ownerOf(server, m);
  const policy = server.policy(m.consumer);
  const size = m.completion?.result.length ?? 0;
  let bytesMax = policy.terms.resultBytesMax;
  if (size > bytesMax && size <= resultBytesMax) bytesMax = Math.max(bytesMax, server.store.read(m)?.terms.resultBytesMax ?? 0);
  const result = withinField("completion", () => parseCompletion(m.completion, policy, bytesMax));
  return server.store.change(m, (found, now) => transition(found, { kind: "COMPLETE", ...owner, result }, now)).reply;
}

function extendOne(server: ServiceContext, m: pb.ExtendItem): ReturnType<typeof extendAnswer> {
  checkEvent(m);
  const owner = ownerOf(server, m);
  const policy = server.policy(m.consumer);
  const lease = Math.min(leaseOf(m.lease, policy), policy.leaseMax);
  return extendAnswer(m, server.store.change(m, (found, now) => transition(found, { kind: "EXTEND", ...owner, lease }, now)).reply);
}

function saveOne(server: ServiceContext, m: pb.SaveItem): ReturnType<typeof ownerAnswer> {
  checkEvent(m);
  const owner = ownerOf(server, m);
  if (m.failure !== undefined || m.steps.length === 0) {
    const parsed = { ...parseSave(m), ...owner };
    return ownerAnswer(m, server.store.change(m, (found, now) => save(found, parsed, now)).reply);
  }
  const change = parseSteps(m.steps, "WORKER", server.policy(m.consumer));
  const { status, state } = server.store.change(m, (found, now) => saveSteps(found, owner, change, now));
  if (status === "TOO_MANY_STEPS") throw tooManySteps("steps");
  const dies = status === "OK" && server.crashes.hit(owner.attemptId, change.reports);
  return ownerAnswer(m, { status: dies ? "STALE" : status, state });
}

function ownerOf(server: ServiceContext, m: Parameters<typeof parseOwner>[0]): ReturnType<typeof parseOwner> {
  const { attemptId, fence } = parseOwner(m);
  return { attemptId: server.crashes.mask(attemptId), fence };
}

function reconcileOne(server: ServiceContext, m: pb.ReconcileItem): {
  settlement: Settlement; consumer: string; eventId: string; attemptId: string; state: State; findingId: string;
} {
  checkEvent(m);
  const abandoned = m.evidence === Evidence.NOT_STARTED;
  const run = abandoned ? undefined : runOf(m, server.policy(m.consumer), Math.floor(server.clock.micros()));
  const id = run?.claim.attemptId ?? abandonedAttemptOf(m);
  const { entry, settlement } = server.store.change(m, (found, now) =>
    run === undefined ? abandon(found, server.crashes.mask(id), now) : reconcile(found, run, now),
  );
  const now = server.store.now();
  const { consumer, eventId, attemptId } = m;
  const state = entry !== undefined && expired(entry, now) ? "ABSENT" : effectiveState(entry, now);
  const findingKey = JSON.stringify([settlement, consumer, eventId, id]);
  const findingId = settlement !== "RELEASED" && needsFinding(settlement) ? server.finding(findingKey) : "";
  return { settlement: Settlement[settlement], consumer, eventId, attemptId, state: State[state], findingId };
}
