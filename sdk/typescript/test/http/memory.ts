/** A backend in memory, whose failures tests choose. */

import type { Handler } from "../../src/api/call.js";
import type { Completion, Grant, Result, Stored, WarifuEvent } from "../../src/api/event.js";
import type { Backend } from "../../src/http/options.js";
import { RejectError, findMark } from "../../src/do/handler-error.js";

interface Kept {
  readonly digest: string;
  readonly stored: Stored;
}

const nothing = { outcome: "SUCCEEDED", body: new Uint8Array(), contentType: "", metadata: {}, omitted: "NONE", completedAt: undefined } as const;

/** What a replay needs of a stored result. */
export function storedOf(change: Partial<Stored> | Completion): Stored {
  const { body, ...rest } = change;
  return { ...nothing, ...rest, body: typeof body === "string" ? new TextEncoder().encode(body) : (body ?? nothing.body) };
}

/** The grant of a run. */
export function grantFor(event: WarifuEvent): Grant {
  return {
    unprotected: false, consumer: event.consumer, eventId: event.id, attemptId: "a", fence: 1n, attempt: 1,
    takeover: "NONE", leaseUntilMs: Infinity, recorded: false,
  }; // prettier-ignore
}

/** Keeps results, as a server does. */
export class Memory implements Backend {
  readonly kept = new Map<string, Kept>();
  readonly left: unknown[] = [];
  readonly running = new Set<string>();
  /** The lease of the next runs. */
  lease = new AbortController();

  async do(event: WarifuEvent, handler: Handler): Promise<Result> {
    const digest = String(event.digests?.map((d) => d.value));
    const none = { accepted: false, local: false, expiresAt: undefined };
    const kept = this.kept.get(event.id);
    if (kept !== undefined) {
      if (kept.digest !== digest) return { decision: "MISMATCH", ...none };
      return { decision: "DUPLICATE", ...none, accepted: true, stored: kept.stored, ownAttempt: false };
    }
    if (this.running.has(event.id)) return { decision: "IN_PROGRESS", ...none, retryAfterMs: 1500 };
    this.running.add(event.id);
    try {
      const completion = (await handler(grantFor(event), this.lease.signal)) ?? {};
      return this.keep(event.id, digest, completion);
    } catch (error) {
      const verdict = findMark(error);
      if (verdict instanceof RejectError) return this.keep(event.id, digest, verdict.completion);
      if (verdict === undefined) this.left.push(error);
      throw error;
    } finally {
      this.running.delete(event.id);
    }
  }

  private keep(id: string, digest: string, completion: Completion): Result {
    const stored = storedOf(completion);
    this.kept.set(id, { digest, stored: stored.body.length > 512 << 10 ? { ...stored, body: new Uint8Array(), omitted: "TOO_LARGE" } : stored });
    return { decision: "GRANTED", accepted: true, stored, expiresAt: undefined };
  }
}

/** Runs the handler and loses its completion. */
export function losing(error: Error): Backend {
  return {
    do: async (event, handler) => {
      await handler(grantFor(event), new AbortController().signal);
      throw error;
    },
  };
}

/** Answers without a run. */
export function answering(result: Result | Error): Backend {
  return { do: () => (result instanceof Error ? Promise.reject(result) : Promise.resolve(result)) };
}

/** Something that a test waits for. */
export function signal(): { readonly came: Promise<void>; readonly come: () => void } {
  let come: () => void = () => undefined;
  const came = new Promise<void>((resolve) => {
    come = resolve;
  });
  return { came, come };
}
