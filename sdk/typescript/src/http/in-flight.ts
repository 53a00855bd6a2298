/**
 * Keeps a retry from repeating a handler that has outlived its lease in this process. The server would grant the
 * retry, and then reject the first run's completion.
 */

import type { Doer, Handler } from "../api/call.js";
import { sleep } from "../runtime/clock.js";
import type { Completion, WarifuEvent } from "../api/event.js";
import { RejectError, retryable, findMark } from "../do/handler-error.js";

/** How long such a handler blocks retries, counted from the first retry. After that it is presumed to hang. */
const overdueMaxMs = 15 * 60_000;

const inProgress = { decision: "IN_PROGRESS", accepted: false, local: true, expiresAt: undefined, retryAfterMs: 0 } as const;

interface HandlerRun {
  /** Once an HTTP handler has started, only a lost lease aborts it. */
  readonly signal: AbortSignal;
  readonly event: WarifuEvent;
  /** Aborted when the run's `do` call has ended. */
  readonly returned: AbortSignal;
  readonly ended: Promise<void>;
  finished?: true;
  completion?: Completion;
  deadlineMs?: number;
}

export function guardInFlight(backend: Doer): Doer {
  // An entry lives as long as any call for its key, so that a delayed grant still finds the run.
  const keys = new Map<string, { calls: number; last?: HandlerRun }>();
  return {
    async do(event, handler, options) {
      const running = keys.get(event.id)?.last;
      if (running?.signal.aborted === false && sharesDigest(running.event, event)) {
        // Wait locally. A stalled server could grant the retry's claim after this process had stopped waiting for it.
        const endMs = performance.now() + (options?.waitMs ?? 0);
        if (await sleep(options?.waitMs ?? 0, running.returned)) return inProgress;
        options = { ...options, waitMs: Math.max(0, Math.floor(endMs - performance.now())) };
      }
      const returned = new AbortController();
      const key = keys.get(event.id) ?? { calls: 0 };
      if (key.last?.signal.aborted === true && blocksMs(key.last) > 0) return inProgress;
      const call = { adopted: false, refused: false };
      const guarded: Handler = (grant, signal) => {
        const previous = key.last;
        if (grant.unprotected || grant.fence === 0n) {
          call.refused = previous !== undefined && (blocksMs(previous) > 0 || previous.completion !== undefined);
          if (call.refused) throw retryable(new Error("in progress"));
          return handler(grant, signal); // a transaction or an unprotected run, which has no lease
        }
        const outcome = (async () => {
          // If the lease expired while this claim was in flight, only this grant can store the result.
          const adopted = previous && grant.takeover === "LEASE_LAPSED" ? await completionOf(previous, signal) : undefined;
          call.adopted = adopted !== undefined;
          return adopted ?? (await handler(grant, signal)) ?? {};
        })();
        key.last = track(outcome, { event, signal, returned: returned.signal });
        return outcome;
      };
      keys.set(event.id, key);
      key.calls++;
      try {
        const result = await backend.do(event, guarded, options);
        return call.adopted && result.decision === "GRANTED" ? { ...result, decision: "DUPLICATE", local: true, ownAttempt: false } : result;
      } catch (error) {
        if (call.refused) return inProgress;
        throw error;
      } finally {
        returned.abort(null);
        if (--key.calls === 0) keys.delete(event.id);
      }
    },
  };
}

/** Whether both events have the same content. The server rejects other content as a mismatch. */
function sharesDigest(first: WarifuEvent, retry: WarifuEvent): boolean {
  const given = retry.digests?.[0];
  if (given === undefined) return true;
  return (first.digests ?? []).some((d) => d.scheme === given.scheme && d.value.join() === given.value.join());
}

function track(outcome: Promise<Completion | undefined>, call: Pick<HandlerRun, "event" | "signal" | "returned">): HandlerRun {
  const rejection = (error: unknown): Completion | undefined => {
    const mark = findMark(error);
    return mark instanceof RejectError ? mark.completion : undefined;
  };
  const run: HandlerRun = {
    ...call,
    ended: outcome.catch(rejection).then((completion) => {
      run.finished = true;
      if (completion !== undefined) run.completion = completion;
    }),
  };
  return run;
}

/** How much longer the run blocks retries. */
function blocksMs(run: HandlerRun): number {
  run.deadlineMs ??= performance.now() + overdueMaxMs;
  return run.finished ? 0 : Math.max(0, run.deadlineMs - performance.now());
}

/** Waits for the run that a grant took over. `signal` belongs to that grant. */
async function completionOf(run: HandlerRun, signal: AbortSignal): Promise<Completion | undefined> {
  let timer: ReturnType<typeof setTimeout> | undefined;
  await Promise.race([run.ended, new Promise((resolve) => (timer = setTimeout(resolve, blocksMs(run))))]);
  clearTimeout(timer);
  if (run.completion === undefined && signal.aborted) throw retryable(signal.reason);
  return run.completion;
}
