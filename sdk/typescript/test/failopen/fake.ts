/** A minimal fake server with fault hooks, and clients for it. It implements only what failing open depends on. */

import { clone, create } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import type { Transport } from "@connectrpc/connect";
import { vi } from "vitest";
import type { Client } from "../../src/client.js";
import { createClient } from "../../src/client.js";
import { connectCaller } from "../../src/transport/connect.js";
import type { Digest, WarifuEvent } from "../../src/api/event.js";
import * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import type { ItemError } from "../../src/gen/warifu/v1/error_pb.js";
import { ErrorInfoSchema, ItemErrorSchema, type Reason } from "../../src/gen/warifu/v1/error_pb.js";
import type { ClientOptions } from "../../src/api/options.js";
import { useConnect } from "../../src/transport/rpc.js";

export const leaseMs = 30_000;
export const refreshMs = 20_000;
export const windowMs = 4 * 3_600_000;

interface FakeRecord {
  state: pb.State;
  attemptId: string;
  fence: bigint;
  untilMs: number;
  digest: string;
  done: pb.Completion | undefined;
}

type Fault = (rpc: string, signal: AbortSignal) => void | Promise<void>;

export class FakeServer {
  /** Runs before an RPC. If it throws, nothing is applied. */
  before: Fault = () => undefined;
  /** Runs after an RPC is applied. If it throws, the response is lost. */
  after: Fault = () => undefined;
  /** Fails one item of a batch. */
  claimItemError: (eventId: string) => ItemError | undefined = () => undefined;
  /** Fails one item of a Reconcile request. */
  reconcileItemError: (item: pb.ReconcileItem) => ItemError | undefined = () => undefined;
  editClaim: (r: pb.ClaimResponse) => void = () => undefined;
  editReconcile: (r: pb.ReconcileResponse) => void = () => undefined;
  /** Responds to GetPolicy, which the hooks above do not affect. */
  policy: () => pb.OnUnavailable | Promise<pb.OnUnavailable> = () => pb.OnUnavailable.FAIL_CLOSED;

  /** The policy's result size limit. 0 leaves it unset. */
  resultBytesMax = 0;

  readonly records = new Map<string, FakeRecord>();
  readonly rpcs = new Map<string, number>();
  /** The events whose last claim requested FAIL_CLOSED. */
  readonly failClosedClaims = new Set<string>();
  readonly reconciledRuns: pb.ReconcileItem[] = [];
  /** The number of items in each Reconcile request that was applied. */
  readonly reconcileBatchSizes: number[] = [];
  private fence = 0n;

  get transport(): Transport {
    useConnect(connectCaller); // preload it, because a dynamic import would not finish under fake timers
    return createRouterTransport((router) => {
      router.service(pb.ClaimService, {
        claim: (r, { signal }) => this.serve("Claim", signal, () => this.claim(r)),
        batchClaim: (r, { signal }) =>
          this.serve("BatchClaim", signal, () =>
            create(pb.BatchClaimResponseSchema, {
              results: r.items.map((i) => {
                const value = this.claimItemError(i.eventId);
                return { result: value === undefined ? { case: "claim" as const, value: this.claim(i) } : { case: "error" as const, value } };
              }),
            }),
          ),
        batchComplete: (r, { signal }) =>
          this.serve("BatchComplete", signal, () =>
            create(pb.BatchCompleteResponseSchema, {
              results: r.items.map((i) => ({ result: { case: "complete" as const, value: this.complete(i) } })),
            }),
          ),
        extend: (r, { signal }) =>
          this.serve("Extend", signal, () =>
            create(pb.ExtendResponseSchema, {
              protocolVersion: 1,
              results: r.items.map((i) => ({ result: { case: "extend" as const, value: this.extend(i) } })),
            }),
          ),
        release: (r, { signal }) => this.serve("Release", signal, () => this.release(r)),
        reconcile: (r, { signal }) => this.serve("Reconcile", signal, () => this.reconcile(r)),
        getPolicy: async (r) => {
          this.count("GetPolicy");
          return create(pb.GetPolicyResponseSchema, {
            consumer: r.consumer,
            version: "1",
            protocolVersion: 1,
            refreshAfter: durationFromMs(refreshMs),
            policy: {
              onUnavailable: await this.policy(),
              onLeaseLoss: pb.OnLeaseLoss.REGRANT,
              redeliveryWindow: durationFromMs(windowMs),
              resultBytesMax: this.resultBytesMax,
            },
          });
        },
      });
    });
  }

  /** Fails every RPC as unavailable, until `up`. */
  down(): void {
    this.before = () => {
      throw new ConnectError("down", Code.Unavailable);
    };
  }

  up(): void {
    this.before = () => undefined;
  }

  /** Fails only this RPC as unavailable. */
  failOnly(rpc: string): void {
    this.before = (called) => {
      if (called === rpc) throw new ConnectError("not yet", Code.Unavailable);
    };
  }

  requestCount(rpc: string): number {
    return this.rpcs.get(rpc) ?? 0;
  }

  stateOf(eventId: string): pb.State {
    return this.records.get(eventId)?.state ?? pb.State.ABSENT;
  }

  putRecord(eventId: string, fields: Partial<FakeRecord>): void {
    const record: FakeRecord = {
      state: pb.State.COMPLETED, attemptId: "another", fence: 0n, untilMs: Infinity, digest: "", done: undefined,
    };
    this.records.set(eventId, { ...record, ...fields });
  }

  private count(rpc: string): void {
    this.rpcs.set(rpc, this.requestCount(rpc) + 1);
  }

  private async serve<T>(rpc: string, signal: AbortSignal, respond: () => T): Promise<T> {
    this.count(rpc);
    await this.before(rpc, signal);
    const reply = respond();
    await this.after(rpc, signal);
    return reply;
  }

  private claim(r: pb.ClaimRequest): pb.ClaimResponse {
    if (r.onUnavailable === pb.OnUnavailable.FAIL_CLOSED) this.failClosedClaims.add(r.eventId);
    else this.failClosedClaims.delete(r.eventId);
    const { consumer, eventId, attemptId } = r;
    const out = create(pb.ClaimResponseSchema, { consumer, eventId, accepted: false, protocolVersion: 1 });
    const digest = String(r.digests[0]?.value ?? "");
    const unknown = { state: pb.State.RELEASED, attemptId: "", fence: 0n, untilMs: 0, digest, done: undefined };
    const record: FakeRecord = this.records.get(eventId) ?? unknown;
    this.records.set(eventId, record);
    if (record.digest !== digest) {
      out.decision = pb.Decision.MISMATCH;
    } else if (record.state === pb.State.COMPLETED) {
      out.decision = pb.Decision.DUPLICATE;
      out.accepted = true;
      out.ownAttempt = record.attemptId === attemptId;
      const { outcome = pb.Outcome.SUCCEEDED, result, contentType, metadata, resultOmitted } = record.done ?? {};
      out.result = create(pb.StoredResultSchema, {
        outcome,
        ...(result !== undefined && { result }),
        ...(contentType !== undefined && { contentType }),
        ...(metadata !== undefined && { metadata }),
        ...(resultOmitted !== undefined && { resultOmitted }),
      });
    } else if (record.state === pb.State.IN_PROGRESS && Date.now() < record.untilMs && record.attemptId !== attemptId) {
      out.decision = pb.Decision.IN_PROGRESS;
      out.retryAfter = durationFromMs(record.untilMs - Date.now());
    } else {
      this.grant(record, r, out);
    }
    this.editClaim(out);
    return out;
  }

  private grant(record: FakeRecord, r: pb.ClaimRequest, out: pb.ClaimResponse): void {
    if (record.attemptId !== r.attemptId) {
      const untilMs = Date.now() + leaseMs;
      Object.assign(record, { attemptId: r.attemptId, fence: ++this.fence, untilMs, state: pb.State.IN_PROGRESS });
    }
    const { attemptId, fence } = record;
    out.decision = pb.Decision.GRANTED;
    const leaseRemaining = durationFromMs(record.untilMs - Date.now());
    out.grant = create(pb.GrantSchema, { fence, attempt: 1, attemptId, leaseRemaining });
    if (r.record === undefined) return;
    record.state = pb.State.COMPLETED;
    record.done = r.record;
    out.grant.recorded = true;
    out.accepted = true;
  }

  private complete({ consumer, eventId, fence, completion }: pb.CompleteRequest): pb.CompleteResponse {
    const record = this.records.get(eventId);
    const ok = record?.fence === fence;
    if (ok) {
      record.state = pb.State.COMPLETED;
      record.done = completion;
    }
    const state = this.stateOf(eventId);
    const status = ok ? pb.Status.OK : pb.Status.STALE;
    return create(pb.CompleteResponseSchema, { consumer, eventId, accepted: ok, protocolVersion: 1, status, state });
  }

  private extend({ consumer, eventId, fence, lease }: pb.ExtendItem): pb.ExtendAnswer {
    const record = this.records.get(eventId);
    const ok = record?.fence === fence && record.state === pb.State.IN_PROGRESS && Date.now() < record.untilMs;
    if (ok) record.untilMs = Math.max(record.untilMs, Date.now() + Number(lease?.seconds ?? leaseMs / 1000) * 1000);
    const leaseRemaining = durationFromMs((record?.untilMs ?? 0) - Date.now());
    const status = ok ? pb.Status.OK : pb.Status.STALE;
    return create(pb.ExtendAnswerSchema, { consumer, eventId, status, state: this.stateOf(eventId), leaseRemaining });
  }

  private release({ consumer, eventId, fence }: pb.ReleaseRequest): pb.ReleaseResponse {
    const record = this.records.get(eventId);
    const ok = record?.fence === fence && record.state === pb.State.IN_PROGRESS;
    if (ok) Object.assign(record, { state: pb.State.RELEASED, attemptId: "" });
    const status = ok ? pb.Status.OK : pb.Status.STALE;
    return create(pb.ReleaseResponseSchema, { consumer, eventId, protocolVersion: 1, status, state: this.stateOf(eventId) });
  }

  private reconcile({ items }: pb.ReconcileRequest): pb.ReconcileResponse {
    this.reconcileBatchSizes.push(items.length);
    const out = create(pb.ReconcileResponseSchema, {
      protocolVersion: 1,
      results: items.map((item) => {
        if (item.evidence === pb.Evidence.NOT_STARTED) return { result: { case: "reconcile" as const, value: this.abandon(item) } };
        const value = this.reconcileItemError(item);
        return { result: value === undefined ? { case: "reconcile" as const, value: this.settle(item) } : { case: "error" as const, value } };
      }),
    });
    this.editReconcile(out);
    return out;
  }

  /** Releases the event if the attempt holds it. */
  private abandon({ consumer, eventId, attemptId }: pb.ReconcileItem): pb.ReconcileAnswer {
    const record = this.records.get(eventId);
    const holds = record?.attemptId === attemptId && record.state === pb.State.IN_PROGRESS;
    if (holds) Object.assign(record, { state: pb.State.RELEASED, attemptId: "" });
    const settlement = holds ? pb.Settlement.RELEASED : pb.Settlement.UNCHANGED;
    return create(pb.ReconcileAnswerSchema, { consumer, eventId, attemptId, settlement, state: this.stateOf(eventId) });
  }

  /** Decides how a run that happened without a grant relates to the stored record, and records it if there is no conflict. */
  private settle(item: pb.ReconcileItem): pb.ReconcileAnswer {
    this.reconciledRuns.push(clone(pb.ReconcileItemSchema, item));
    const { consumer, eventId, attemptId, completion } = item;
    const record = this.records.get(eventId);
    const own = record?.attemptId === attemptId;
    const ran = item.evidence === pb.Evidence.RAN;
    const out = create(pb.ReconcileAnswerSchema, { consumer, eventId, attemptId });
    if (record === undefined) {
      out.settlement = ran ? pb.Settlement.RECORDED : pb.Settlement.UNKNOWN_RUN;
      if (ran) this.putRecord(eventId, { attemptId, done: completion, digest: String(item.digests[0]?.value ?? "") });
    } else if (own && record.state === pb.State.COMPLETED) {
      out.settlement = pb.Settlement.UNCHANGED;
    } else if (own && ran) {
      out.settlement = pb.Settlement.COMPLETED;
      Object.assign(record, { state: pb.State.COMPLETED, done: completion });
    } else {
      out.findingId = "finding-1";
      out.settlement = record.state === pb.State.COMPLETED ? pb.Settlement.RAN_TWICE : pb.Settlement.MAY_RUN_TWICE;
    }
    out.state = this.stateOf(eventId);
    return out;
  }
}

/** Creates an empty fake server, and a client that does not retry. */
export function setup(options: ClientOptions = {}): { client: Client; fake: FakeServer } {
  const fake = new FakeServer();
  return { client: createClient({ transport: fake.transport, retry: { tries: 1 }, ...options }), fake };
}

/** Like `setup`, but the consumer is FAIL_OPEN and the client has already fetched that policy. */
export async function setupFailOpen(options: ClientOptions = {}): Promise<{ client: Client; fake: FakeServer }> {
  const { client, fake } = setup(options);
  fake.policy = () => pb.OnUnavailable.FAIL_OPEN;
  await client.policy("billing");
  return { client, fake };
}

/** Fakes timers, Date and performance. Promises stay real. */
export function useFakeTime(): void {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "setInterval", "clearInterval", "Date", "performance"] });
}

export async function advanceTime(ms: number): Promise<void> {
  await vi.advanceTimersByTimeAsync(ms);
}

/** Brings the server back up, and advances time until every run is reconciled. */
export async function recoverAndReconcile(client: Client, fake: FakeServer): Promise<void> {
  fake.up();
  for (let n = 0; n < 1000; n++) {
    const { waiting, open } = client.unprotected();
    if (waiting + open === 0) return;
    await advanceTime(100);
  }
  throw new Error(`not reconciled: ${JSON.stringify(client.unprotected())}`);
}

export function event(id: string): WarifuEvent {
  return { consumer: "billing", id };
}

export function eventWithDigest(id: string, content: string): WarifuEvent & { readonly digests: readonly Digest[] } {
  return { consumer: "billing", id, digests: [{ scheme: "test.v1", value: new TextEncoder().encode(content) }] };
}

export function rpcError(code: Code, reason: Reason, more: { notApplied?: boolean; retryAfterMs?: number } = {}): ConnectError {
  const { notApplied = true, retryAfterMs } = more;
  const retryAfter = retryAfterMs === undefined ? {} : { retryAfter: durationFromMs(retryAfterMs) };
  const value = create(ErrorInfoSchema, { reason, notApplied, ...retryAfter });
  return new ConnectError("told by the server", code, undefined, [{ desc: ErrorInfoSchema, value }]);
}

/** `code` is a Connect code in its wire spelling, such as "invalid_argument". */
export function itemError(code: string, reason: Reason, field = ""): ItemError {
  return create(ItemErrorSchema, { code, info: { reason, field, notApplied: true } });
}
