/** The calls, as the server answers them. */

import { toBinary } from "@bufbuild/protobuf";
import type { HandlerContext, ServiceImpl } from "@connectrpc/connect";
import type * as pb from "../gen/warifu/v1/claim_pb.js";
import type { ClaimService } from "../gen/warifu/v1/claim_pb.js";
import {
  BatchClaimRequestSchema, BatchCompleteRequestSchema, ExtendRequestSchema, ReconcileRequestSchema,
  OnUnavailable, Settlement, State, Status,
} from "../gen/warifu/v1/claim_pb.js";
import type { ServerClock } from "./clock.js";
import { asked, checkBatch, checkConsumer, checkEvent, completion, leaseOf, owner, resent, resultBytesMax, runOf, waitOf } from "./validate.js";
import type { InForce } from "./policy.js";
import { attemptEnded, callerGone, invalid, keySeen, refusalOf, storeUnavailable, unauthenticated } from "./errors.js";
import type { ClaimAnswer } from "./response.js";
import { claimReply, completeReply, extendAnswer, policyReply, protocolVersion, recordReply } from "./response.js";
import type { Answer, Asked } from "./rules/claims.js";
import { claim } from "./rules/claims.js";
import type { Entry, Micros } from "./rules/record.js";
import { effective, expired, live } from "./rules/record.js";
import { doubtful, reconcile } from "./rules/reconcile.js";
import type { Reply } from "./rules/transitions.js";
import { transition } from "./rules/transitions.js";
import type { Store } from "./store.js";

/** What the calls need. */
export interface Served {
  readonly apiKey: string;
  readonly clock: ServerClock;
  readonly store: Store;
  readonly policy: (consumer: string) => InForce;
  /** Aborted when this start of the server ends. */
  readonly stopping: AbortSignal;
  /** The ID of the finding that a run makes, the same for the same run. */
  readonly finding: (run: string) => string;
}

/** One call under way. */
interface Call {
  readonly requestId: string;
  readonly began: Micros;
  readonly signal: AbortSignal;
}

const replyBytesMax = 1 << 20;
/** How often who waits looks while the clock goes on by itself. */
const pollMs = 250;

export function serviceOf(served: Served): ServiceImpl<typeof ClaimService> {
  const one = onCall(served);
  return {
    claim: one((m: pb.ClaimRequest, call) => claimOne(served, m, call)),
    batchClaim: one((m: pb.BatchClaimRequest, call) => {
      checkBatch(m.items, toBinary(BatchClaimRequestSchema, m).length);
      return { results: claimMany(served, m.items, call) };
    }),
    complete: one((m: pb.CompleteRequest) => completeReply(m, completeOne(served, m))),
    batchComplete: one((m: pb.BatchCompleteRequest, call) => {
      checkBatch(m.items, toBinary(BatchCompleteRequestSchema, m).length);
      const results = m.items.map((item, i) => itemOf("complete", i, call, () => completeReply(item, completeOne(served, item))));
      return { results };
    }),
    extend: one((m: pb.ExtendRequest, call) => {
      checkBatch(m.items, toBinary(ExtendRequestSchema, m).length);
      return { results: m.items.map((item, i) => itemOf("extend", i, call, () => extendOne(served, item))), protocolVersion };
    }),
    release: one((m: pb.ReleaseRequest) => {
      checkEvent(m);
      const t = { kind: "RELEASE", ...owner(m) } as const;
      const { reply } = served.store.change(m, (found, now) => transition(found, t, now));
      const { consumer, eventId } = m;
      return { status: Status[reply.status], state: State[reply.state], consumer, eventId, protocolVersion };
    }),
    reconcile: one((m: pb.ReconcileRequest, call) => {
      checkBatch(m.items, toBinary(ReconcileRequestSchema, m).length);
      const results = m.items.map((item, i) => itemOf("reconcile", i, call, () => reconcileOne(served, item)));
      return { results, protocolVersion };
    }),
    lookup: one((m: pb.LookupRequest) => {
      checkEvent(m);
      return { record: recordReply(m, served.store.read(m), served.store.now()), protocolVersion };
    }),
    getPolicy: one((m: pb.GetPolicyRequest) => {
      checkConsumer(m.consumer);
      return policyReply(m.consumer, served.policy(m.consumer));
    }),
  };
}

/** What all calls have in common: the request ID, the credential, and the shape of errors. */
function onCall(
  served: Served,
): <I, O>(work: (m: I, call: Call) => O | Promise<O>) => (m: I, context: HandlerContext) => Promise<O> {
  let calls = 0;
  return (work) => async (m, context) => {
    const requestId = context.requestHeader.get("X-Request-Id") ?? `memory-${String(++calls)}`;
    context.responseHeader.set("X-Request-Id", requestId);
    try {
      if (context.requestHeader.get("Authorization")?.replace(/^bearer /i, "") !== served.apiKey) throw unauthenticated;
      return await work(m, { requestId, began: served.clock.micros(), signal: context.signal });
    } catch (error) {
      throw refusalOf(error).wire(requestId);
    }
  };
}

/** One item of a batch: its answer, or an error of its own. */
function itemOf<C extends string, V>(name: C, at: number, call: Call, work: () => V): Item<C, V> {
  try {
    return { result: { case: name, value: work() } };
  } catch (error) {
    return { result: { case: "error", value: refusalOf(error).within(`items[${String(at)}]`).item(call.requestId) } };
  }
}

interface Item<C extends string, V> {
  readonly result:
    | { readonly case: C; readonly value: V }
    | { readonly case: "error"; readonly value: ReturnType<ReturnType<typeof refusalOf>["item"]> };
}

async function claimOne(served: Served, m: pb.ClaimRequest, call: Call): Promise<ReturnType<typeof claimReply>> {
  const r = askedOf(served, m, call);
  const until = performance.now() + waitOf(m.wait);
  let held: Entry | undefined;
  for (;;) {
    const asking = served.clock.micros();
    const answer = answerOf(served, m, r, held);
    if (answer.decision === "IN_PROGRESS" && served.store.available) held = served.store.read(m);
    const left = until - performance.now();
    if (answer.decision !== "IN_PROGRESS" || left <= 0 || served.stopping.aborted) {
      return claimReply(m, answer, Math.floor(asking - call.began));
    }
    const lookAgain = served.clock.running() ? Math.min(left, pollMs) : left;
    await served.store.changed(lookAgain, [call.signal, served.stopping]);
    if (call.signal.aborted) throw callerGone; // before granting: nobody is there
  }
}

function claimMany(
  served: Served,
  items: readonly pb.ClaimRequest[],
  call: Call,
): Item<"claim", ReturnType<typeof claimReply>>[] {
  let budget = replyBytesMax;
  return items.map((m, i) =>
    itemOf("claim", i, call, () => {
      if (m.wait !== undefined) throw invalid("wait", "unset in a batch");
      const answer = answerOf(served, m, askedOf(served, m, call));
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

function askedOf(served: Served, m: pb.ClaimRequest, call: Call): Asked {
  checkEvent(m);
  const policy = served.policy(m.consumer);
  const now = Math.floor(call.began);
  try {
    return asked(m, policy, now);
  } catch (error) {
    const again = resent(m, policy, now, () => served.store.read(m));
    if (again === undefined) throw error;
    return again;
  }
}

/** What the store answers, or the consumer's failure policy. `held` is the lease that a long poll last saw. */
function answerOf(served: Served, m: pb.ClaimRequest, r: Asked, held?: Entry): ClaimAnswer {
  const lastSeen = served.store.available ? undefined : held;
  if (lastSeen !== undefined && !live(lastSeen, served.store.now())) throw keySeen;
  let answer: Answer;
  try {
    ({ answer } = lastSeen === undefined
      ? served.store.change(m, (found, now) => claim(found, r, now))
      : claim(lastSeen, r, served.store.now()));
  } catch (error) {
    const opens = served.policy(m.consumer).onUnavailable === "FAIL_OPEN" && m.onUnavailable !== OnUnavailable.FAIL_CLOSED;
    if (error !== storeUnavailable || !opens) throw error;
    return { decision: "UNPROTECTED" };
  }
  if (answer.decision === "ATTEMPT_ENDED") throw attemptEnded;
  return answer;
}

function completeOne(served: Served, m: pb.CompleteRequest): Reply {
  checkEvent(m);
  const own = owner(m);
  const policy = served.policy(m.consumer);
  const size = m.completion?.result.length ?? 0;
  let most = policy.terms.resultBytesMax;
  if (size > most && size <= resultBytesMax) most = Math.max(most, served.store.read(m)?.terms.resultBytesMax ?? 0);
  const result = withinCompletion(() => completion(m.completion, policy, most));
  return served.store.change(m, (found, now) => transition(found, { kind: "COMPLETE", ...own, result }, now)).reply;
}

function withinCompletion<T>(check: () => T): T {
  try {
    return check();
  } catch (error) {
    throw refusalOf(error).within("completion");
  }
}

function extendOne(served: Served, m: pb.ExtendItem): ReturnType<typeof extendAnswer> {
  checkEvent(m);
  const own = owner(m);
  const policy = served.policy(m.consumer);
  const lease = Math.min(leaseOf(m.lease, policy), policy.leaseMax);
  return extendAnswer(m, served.store.change(m, (found, now) => transition(found, { kind: "EXTEND", ...own, lease }, now)).reply);
}

function reconcileOne(served: Served, m: pb.ReconcileItem): {
  settlement: Settlement; consumer: string; eventId: string; attemptId: string; state: State; findingId: string;
} {
  checkEvent(m);
  const run = runOf(m, served.policy(m.consumer), Math.floor(served.clock.micros()));
  const { entry, settlement } = served.store.change(m, (found, now) => reconcile(found, run, now));
  const now = served.store.now();
  const { consumer, eventId, attemptId } = m;
  const state = entry !== undefined && expired(entry, now) ? "ABSENT" : effective(entry, now);
  const known = JSON.stringify([settlement, consumer, eventId, run.claim.attemptId]);
  const findingId = doubtful(settlement) ? served.finding(known) : "";
  return { settlement: Settlement[settlement], consumer, eventId, attemptId, state: State[state], findingId };
}
