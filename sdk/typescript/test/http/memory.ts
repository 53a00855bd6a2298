/** Fake backends for the HTTP middleware. */

import type { Handler } from "../../src/api/call.js";
import type { Completion, Grant, Result, Stored, WarifuEvent } from "../../src/api/event.js";
import type { Backend } from "../../src/http/options.js";
import { RejectError, findMark } from "../../src/do/handler-error.js";

interface StoredRecord {
  readonly digest: string;
  readonly stored: Stored;
}

const emptyStored = {
  outcome: "SUCCEEDED", body: new Uint8Array(), contentType: "", metadata: {}, omitted: "NONE", completedAt: undefined,
} as const;

/** Returns a stored result with these fields. */
export function storedOf(change: Partial<Stored> | Completion): Stored {
  const { body, ...rest } = change;
  return {
    ...emptyStored, ...rest, body: typeof body === "string" ? new TextEncoder().encode(body) : (body ?? emptyStored.body),
  };
}

/** Returns a first-attempt grant for the event. */
export function grantFor(event: WarifuEvent): Grant {
  return {
    unprotected: false, consumer: event.consumer, eventId: event.id, attemptId: "a", fence: 1n, attempt: 1,
    takeover: "NONE", leaseUntilMs: Infinity, recorded: false,
  }; // prettier-ignore
}

/** An in-memory backend that stores and replays results, as a server does. */
export class MemoryBackend implements Backend {
  readonly records = new Map<string, StoredRecord>();
  /** The errors of runs whose outcome is unknown. A real server would keep their keys claimed until the lease expires. */
  readonly unknownOutcomes: unknown[] = [];
  readonly running = new Set<string>();
  /** Abort this to simulate the loss of the lease. */
  lease = new AbortController();

  async do(event: WarifuEvent, handler: Handler): Promise<Result> {
    const digest = String(event.digests?.map((d) => d.value));
    const none = { accepted: false, local: false, expiresAt: undefined };
    const record = this.records.get(event.id);
    if (record !== undefined) {
      if (record.digest !== digest) return { decision: "MISMATCH", ...none };
      return { decision: "DUPLICATE", ...none, accepted: true, stored: record.stored, ownAttempt: false };
    }
    if (this.running.has(event.id)) return { decision: "IN_PROGRESS", ...none, retryAfterMs: 1500 };
    this.running.add(event.id);
    try {
      const completion = (await handler(grantFor(event), this.lease.signal)) ?? {};
      return this.store(event.id, digest, completion);
    } catch (error) {
      const mark = findMark(error);
      if (mark instanceof RejectError) return this.store(event.id, digest, mark.completion);
      if (mark === undefined) this.unknownOutcomes.push(error);
      throw error;
    } finally {
      this.running.delete(event.id);
    }
  }

  private store(id: string, digest: string, completion: Completion): Result {
    const stored = storedOf(completion);
    this.records.set(
      id,
      { digest, stored: stored.body.length > 512 << 10 ? { ...stored, body: new Uint8Array(), omitted: "TOO_LARGE" } : stored },
    );
    return { decision: "GRANTED", accepted: true, stored, expiresAt: undefined };
  }
}

/** A backend that runs the handler, and then fails to store its completion. */
export function backendLosingCompletion(error: Error): Backend {
  return {
    do: async (event, handler) => {
      await handler(grantFor(event), new AbortController().signal);
      throw error;
    },
  };
}

/** A backend that returns or throws `result` without running the handler. */
export function backendReturning(result: Result | Error): Backend {
  return { do: () => (result instanceof Error ? Promise.reject(result) : Promise.resolve(result)) };
}

/** A one-time notification: `promise` resolves when `resolve` is called. */
export function deferred(): { readonly promise: Promise<void>; readonly resolve: () => void } {
  let resolve: () => void = () => undefined;
  const promise = new Promise<void>((settle) => {
    resolve = settle;
  });
  return { promise, resolve };
}
