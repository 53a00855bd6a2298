/** Sends completions, extensions, releases, saves and lookups with retries. */

import type { Op } from "../api/error.js";
import type { EventRecord, Grant, ProtectedGrant, Stored } from "../api/event.js";
import type { FailedRun } from "../api/progress.js";
import { type StepReport, sizeOfSteps } from "../api/step-report.js";
import { Batcher } from "../batch/batch.js";
import { utf8 } from "../encoding/text.js";
import { durationOf } from "../encoding/time.js";
import type { CompleteResponse, ExtendAnswer, SaveAnswer } from "../gen/warifu/v1/claim_wire.js";
import type { Scope } from "../runtime/call-scope.js";
import { type Try, Failure, invalid, itemsOf } from "../transport/errors.js";
import type { PreparedCompletion } from "../transport/request.js";
import { checkMs, checkNames, checkText, estimateSize, sendOmittingLargeResult } from "../transport/request.js";
import {
  checkVersion, dateOf, readComplete, readExtend, readLookup, readRelease, readSave, readSaveAnswer,
} from "../transport/response.js";
import { stepMessage } from "../transport/step-messages.js";
import type { CallRunner } from "./retry.js";
import { hedge } from "./hedge.js";

/** It does not grow: hedges can reach the frozen server until the balancer removes it, when little of the lease is left. */
const renewalHedgeMs = 500;
const renewalHedgesMax = 16;

export interface CompleteResult {
  readonly stored: Stored;
  /** When the record expires, by the store's clock. */
  readonly expiresAt: Date | undefined;
}

interface CompleteItem {
  readonly grant: ProtectedGrant;
  readonly prepared: PreparedCompletion;
}

interface ExtendItem {
  readonly grant: ProtectedGrant;
  readonly leaseMs: number | undefined;
}

interface StepsItem {
  readonly grant: ProtectedGrant;
  readonly reports: readonly StepReport[];
}

export class LifecycleCalls {
  readonly #stepSaves: Batcher<StepsItem, SaveAnswer, undefined>;
  readonly #completes: Batcher<CompleteItem, CompleteResponse, CompleteResult>;
  readonly #extends: Batcher<ExtendItem, ExtendAnswer, ProtectedGrant>;
  /** It has its own senders, so that short leases do not wait for requests that are not hedged. */
  readonly #shortExtends: Batcher<ExtendItem, ExtendAnswer, ProtectedGrant>;

  readonly #runner: CallRunner;

  constructor(runner: CallRunner) {
    this.#runner = runner;
    this.#completes = new Batcher(runner, {
      op: "complete",
      send: async (items, options) => {
        const request = { items: items.map((i) => ({ ...grantFields(i.grant), completion: i.prepared.message })) };
        const { results } = await runner.rpc.batchComplete(request, options);
        return itemsOf<CompleteResponse>("complete", results);
      },
      read: ({ grant, prepared }, { reply }) =>
        readComplete(grant, reply) ?? { stored: prepared.stored, expiresAt: dateOf(reply.expiresAt) },
    });
    this.#stepSaves = stepsBatcher(runner);
    this.#extends = extendBatcher(runner, 0);
    this.#shortExtends = extendBatcher(runner, renewalHedgeMs);
  }

  async complete(scope: Scope, grant: ProtectedGrant, prepared: Try<PreparedCompletion>): Promise<Try<CompleteResult>> {
    const failure = checkGrant("complete", grant);
    if (failure !== undefined) return failure;
    if (prepared instanceof Failure) return prepared;
    return sendOmittingLargeResult(prepared, (sent) =>
      this.#completes.do(scope, { grant, prepared: sent }, sizeOfGrant(grant) + sent.bytes),
    );
  }

  async extend(scope: Scope, grant: ProtectedGrant, leaseMs: number | undefined): Promise<Try<ProtectedGrant>> {
    const failure = checkGrant("extend", grant) ?? checkMs("extend", "lease", leaseMs);
    if (failure !== undefined) return failure;
    const batcher = this.#runner.isShortLease(grant) ? this.#shortExtends : this.#extends;
    return this.#runner.traced(scope, "extend", grant.consumer, (inner) => batcher.do(inner, { grant, leaseMs }, sizeOfGrant(grant)));
  }

  async release(scope: Scope, grant: ProtectedGrant): Promise<Failure | undefined> {
    const failure = checkGrant("release", grant);
    if (failure !== undefined) return failure;
    return this.#runner.traced(scope, "release", grant.consumer, async (inner) => {
      const reply = await this.#runner.callUnbatched(inner, "release", (options) => this.#runner.rpc.release(grantFields(grant), options));
      return reply instanceof Failure ? reply : readRelease(grant, reply);
    });
  }

  /** Reports a failure under a gated grant. Like a release, it has its own request. */
  async save(scope: Scope, grant: ProtectedGrant, { due, giveUp, note, release }: FailedRun): Promise<Failure | undefined> {
    const refusal = checkGrant("release", grant);
    if (refusal !== undefined) return refusal;
    return this.#runner.traced(scope, "release", grant.consumer, async (inner) => {
      const reply = await this.#runner.callUnbatched(inner, "release", (options) => {
        const failure = { dueIn: durationOf(Math.max(due - Date.now(), 0)), giveUp, note: utf8(note), release };
        return this.#runner.rpc.save({ items: [{ ...grantFields(grant), failure, steps: [] }] }, options);
      });
      return reply instanceof Failure ? reply : readSave(grant, reply);
    });
  }

  /** Saves reports of steps, in a request that other grants share. */
  saveSteps(scope: Scope, grant: ProtectedGrant, reports: readonly StepReport[]): Promise<Failure | undefined> {
    const failure = checkGrant("save", grant);
    if (failure !== undefined) return Promise.resolve(failure);
    const bytes = sizeOfGrant(grant) + sizeOfSteps(reports);
    return this.#runner.traced(scope, "save", grant.consumer, (inner) => this.#stepSaves.do(inner, { grant, reports }, bytes));
  }

  async lookup(scope: Scope, consumer: string, eventId: string): Promise<Try<EventRecord>> {
    const failure = checkText("lookup", "consumer", consumer) ?? checkText("lookup", "event_id", eventId);
    if (failure !== undefined) return failure;
    const allow = (n: number): boolean => n === 1 && this.#runner.budget.spend(new Failure("lookup", "UNAVAILABLE"));
    return this.#runner.traced(scope, "lookup", consumer, async (inner) => {
      const reply = await this.#runner.callUnbatched(inner, "lookup", (options) =>
        hedge(options, this.#runner.config.hedgingMs, allow, (o) => this.#runner.rpc.lookup({ consumer, eventId }, o)),
      );
      return reply instanceof Failure ? reply : readLookup(consumer, eventId, reply);
    });
  }
}

/**
 * A shorter timeout would escape a frozen server as a hedge does, but would lose the lease to a slow one. Hedges are
 * free, because a frozen server also drains the retry budget.
 */
function extendBatcher(runner: CallRunner, hedgeMs: number): Batcher<ExtendItem, ExtendAnswer, ProtectedGrant> {
  return new Batcher(runner, {
    op: "extend",
    send: async (items, options) => {
      const lease = (ms: number | undefined): object => (ms ? { lease: durationOf(ms) } : {});
      const request = { items: items.map((i) => ({ ...grantFields(i.grant), ...lease(i.leaseMs) })) };
      const reply = await hedge(options, hedgeMs, (n) => n <= renewalHedgesMax, (o, n) =>
        runner.rpc.extend(request, { ...o, newConnection: n > 0 }),
      );
      if (checkVersion("extend", reply.protocolVersion) !== undefined) throw new Error("wrong protocol version");
      return itemsOf<ExtendAnswer>("extend", reply.results);
    },
    read: ({ grant }, { reply, sentAtMs }) => readExtend(grant, reply, sentAtMs),
  });
}

function stepsBatcher(runner: CallRunner): Batcher<StepsItem, SaveAnswer, undefined> {
  return new Batcher(runner, {
    op: "save",
    send: async (items, options) => {
      const request = { items: items.map((i) => ({ ...grantFields(i.grant), steps: i.reports.map(stepMessage) })) };
      const reply = await runner.rpc.save(request, options);
      if (checkVersion("save", reply.protocolVersion) !== undefined) throw new Error("wrong protocol version");
      return itemsOf<SaveAnswer>("save", reply.results);
    },
    read: ({ grant }, { reply }) => readSaveAnswer("save", grant, reply),
  });
}

function grantFields(g: ProtectedGrant): { consumer: string; eventId: string; attemptId: string; fence: bigint } {
  return { consumer: g.consumer, eventId: g.eventId, attemptId: g.attemptId, fence: g.fence };
}

function sizeOfGrant(g: ProtectedGrant): number {
  return estimateSize(g.consumer, g.eventId, g.attemptId);
}

export function checkGrant(op: Op, g: Grant): Failure | undefined {
  const failure = checkNames(op, g.consumer, g.eventId, g.attemptId);
  if (failure !== undefined || g.unprotected) return failure;
  // A caller that serialized the grant may have restored the fence as another type.
  const { fence }: { fence: unknown } = g;
  return typeof fence === "bigint" && BigInt.asIntN(64, fence) === fence ? undefined : invalid(op, "fence", "a 64-bit bigint");
}
