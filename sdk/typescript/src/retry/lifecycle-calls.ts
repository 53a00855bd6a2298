/** Completes, extends, releases and looks up: what the server does with a grant. */

import { releaseTimeoutMs } from "./claim-calls.js";
import { Batcher } from "../batch/batcher.js";
import type { Core } from "./call-runner.js";
import type { Op } from "../api/error.js";
import type { EventRecord, Grant, ProtectedGrant, Stored } from "../api/event.js";
import { Failure, failedItem, invalid, type Try } from "../transport/errors.js";
import type { CompleteResponse, ExtendAnswer } from "../gen/warifu/v1/claim_wire.js";
import { hedged } from "./hedge.js";
import type { Draft } from "../transport/request.js";
import { checkMs, checkNames, checkText, encode, sizeOfTexts, tooLarge } from "../transport/request.js";
import { checkVersion, dateOf, readComplete, readExtend, readLookup, readRelease } from "../transport/response.js";
import type { Scope } from "../runtime/call-scope.js";
import { scopeOf } from "../runtime/call-scope.js";
import { spanOf } from "../encoding/time.js";

/** What a completion left. */
export interface Left {
  readonly stored: Stored;
  /** In the store's time. */
  readonly expiresAt: Date | undefined;
}

interface CompleteItem {
  readonly grant: ProtectedGrant;
  readonly draft: Draft;
}

interface ExtendItem {
  readonly grant: ProtectedGrant;
  readonly leaseMs: number | undefined;
}

/** What becomes of grants of the server. */
export class Transitions {
  readonly #completes: Batcher<CompleteItem, CompleteResponse, Left>;
  readonly #extends: Batcher<ExtendItem, ExtendAnswer, ProtectedGrant>;

  readonly #core: Core;

  constructor(core: Core) {
    this.#core = core;
    this.#completes = new Batcher(core, {
      op: "complete",
      send: async (items, options) => {
        const request = { items: items.map((i) => ({ ...named(i.grant), completion: i.draft.message })) };
        const { results } = await core.rpc.batchComplete(request, options);
        return results.map(({ result: r }) => (r.case === "complete" ? r.value : failedItem("complete", r)));
      },
      read: ({ grant, draft }, { reply }) =>
        readComplete(grant, reply) ?? { stored: draft.stored, expiresAt: dateOf(reply.expiresAt) },
    });
    this.#extends = new Batcher(core, {
      op: "extend",
      send: async (items, options) => {
        const lease = (ms: number | undefined): object => (ms ? { lease: spanOf(ms) } : {});
        const request = { items: items.map((i) => ({ ...named(i.grant), ...lease(i.leaseMs) })) };
        const reply = await core.rpc.extend(request, options);
        if (checkVersion("extend", reply.protocolVersion) !== undefined) throw new Error("wrong protocol version");
        return reply.results.map(({ result: r }) => (r.case === "extend" ? r.value : failedItem("extend", r)));
      },
      read: ({ grant }, { reply, sentAtMs }) => readExtend(grant, reply, sentAtMs),
    });
  }

  /** Stores the outcome; a body that the server finds too large is left out. */
  async complete(scope: Scope, grant: ProtectedGrant, draft: Try<Draft>): Promise<Try<Left>> {
    const fault = checkGrant("complete", grant);
    if (fault !== undefined) return fault;
    if (draft instanceof Failure) return draft;
    const left = await this.#completeOnce(scope, { grant, draft });
    if (!tooLarge(left, draft)) return left;
    return this.#completeOnce(scope, { grant, draft: await encode(draft.stored, true) });
  }

  #completeOnce(scope: Scope, item: CompleteItem): Promise<Try<Left>> {
    return this.#completes.do(scope, item, sizeOfGrant(item.grant) + item.draft.bytes);
  }

  async extend(scope: Scope, grant: ProtectedGrant, leaseMs: number | undefined): Promise<Try<ProtectedGrant>> {
    const fault = checkGrant("extend", grant) ?? checkMs("extend", "lease", leaseMs);
    if (fault !== undefined) return fault;
    return this.#core.traced(scope, "extend", grant.consumer, (own) => this.#extends.do(own, { grant, leaseMs }, sizeOfGrant(grant)));
  }

  async release(scope: Scope, grant: ProtectedGrant): Promise<Failure | undefined> {
    const fault = checkGrant("release", grant);
    if (fault !== undefined) return fault;
    return this.#core.traced(scope, "release", grant.consumer, async (own) => {
      const reply = await this.#core.single(own, "release", (options) => this.#core.rpc.release(named(grant), options));
      return reply instanceof Failure ? reply : readRelease(grant, reply);
    });
  }

  /** Releases a grant under which nothing happened. */
  async giveBack(grant: Grant, release: (scope: Scope) => Promise<Failure | undefined>): Promise<Failure | undefined> {
    const scope = scopeOf({ timeoutMs: releaseTimeoutMs });
    const f = await release(scope);
    scope.close();
    if (f !== undefined) {
      const fields = { consumer: grant.consumer, error: f.error() };
      this.#core.config.logger.warn("warifu: cannot release a grant", fields);
    }
    return f;
  }

  async lookup(scope: Scope, consumer: string, eventId: string): Promise<Try<EventRecord>> {
    const fault = checkText("lookup", "consumer", consumer) ?? checkText("lookup", "event_id", eventId);
    if (fault !== undefined) return fault;
    return this.#core.traced(scope, "lookup", consumer, async (own) => {
      const reply = await this.#core.single(own, "lookup", (options) =>
        hedged(this.#core, options, (o) => this.#core.rpc.lookup({ consumer, eventId }, o)),
      );
      return reply instanceof Failure ? reply : readLookup(consumer, eventId, reply);
    });
  }
}

function named(g: ProtectedGrant): { consumer: string; eventId: string; attemptId: string; fence: bigint } {
  return { consumer: g.consumer, eventId: g.eventId, attemptId: g.attemptId, fence: g.fence };
}

function sizeOfGrant(g: ProtectedGrant): number {
  return sizeOfTexts(g.consumer, g.eventId, g.attemptId);
}

export function checkGrant(op: Op, g: Grant): Failure | undefined {
  const fault = checkNames(op, g.consumer, g.eventId, g.attemptId);
  if (fault !== undefined || g.unprotected) return fault;
  // A grant that was kept as text may come back with another kind of number.
  const { fence }: { fence: unknown } = g;
  return typeof fence === "bigint" && BigInt.asIntN(64, fence) === fence ? undefined : invalid(op, "fence", "a 64-bit bigint");
}
