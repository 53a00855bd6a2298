/**
 * Guards against a retry that arrives while its HTTP handler is still running in this process. If the lease has
 * expired, the server could grant the retry. The handler would then run twice, and its first completion be rejected.
 */

import type { Doer, Handler } from "../api/call.js";
import { keepAlive, recoverLostWork } from "../runtime/workerd.js";
import type { Completion, ProtectedGrant, WarifuEvent } from "../api/event.js";
import { RejectError, retryable, findMark } from "../do/handler-error.js";
import { poll } from "./poll.js";

/** A handler that has lost its lease blocks retries for this long after the first retry. It is then presumed hung. */
const overdueMaxMs = 15 * 60_000;

const inProgress = { decision: "IN_PROGRESS", accepted: false, local: true, expiresAt: undefined, retryAfterMs: 0 } as const;

interface HandlerRun {
  /** The handler's signal. If it is aborted, the lease was lost: nothing else aborts a running HTTP handler. */
  readonly signal: AbortSignal;
  readonly event: WarifuEvent;
  /** The run's `do` call. It is lost if workerd has ended its request, and the handler with it. */
  readonly call: { readonly returned: boolean; readonly lost: boolean };
  finished?: true;
  completion?: Completion;
  deadlineMs?: number;
}

export function guardInFlight(backend: Doer): Doer {
  // The latest run for each idempotency key. An entry is kept while any call for its key is in flight, so that a call
  // whose grant arrives late still finds the previous run.
  const keys = new Map<string, { calls: number; last?: HandlerRun }>();
  return {
    async do(event, handler, options) {
      recoverLostWork();
      const running = keys.get(event.id)?.last;
      if (running?.signal.aborted === false && sharesDigest(running.event, event)) {
        // This is a retry of a request whose handler still has its lease. Wait for that handler here instead of on the
        // server. A stalled server could grant a waiting claim after we have given up, and the unused lease would block
        // further retries.
        const endMs = performance.now() + (options?.waitMs ?? 0);
        if (!(await poll(options?.waitMs ?? 0, () => running.call.returned))) return inProgress;
        options = { ...options, waitMs: Math.max(0, Math.floor(endMs - performance.now())) };
      }
      const key = keys.get(event.id) ?? { calls: 0 };
      if (key.last?.signal.aborted === true && blocksMs(key.last) > 0) return inProgress;
      const call = { adopted: false, refused: false, returned: false, lost: false };
      const guarded: Handler = (grant, signal) => {
        const previous = key.last;
        if (grant.unprotected || grant.fence === 0n) {
          call.refused = previous !== undefined && (blocksMs(previous) > 0 || previous.completion !== undefined);
          if (call.refused) throw retryable(new Error("in progress"));
          return handler(grant, signal); // there is no lease: the backend is transactional, or is failing open
        }
        const outcome = adoptOrRun(previous, call, handler, grant, signal);
        key.last = track(outcome, { event, signal, call });
        return outcome;
      };
      keys.set(event.id, key);
      key.calls++;
      const end = (lost: boolean): void => {
        if (!call.returned && --key.calls === 0) keys.delete(event.id);
        Object.assign(call, { returned: true, lost });
      };
      try {
        const result = await keepAlive(backend.do(event, guarded, options), () => end(true));
        return call.adopted && result.decision === "GRANTED" ? { ...result, decision: "DUPLICATE", local: true, ownAttempt: false } : result;
      } catch (error) {
        if (call.refused) return inProgress;
        throw error;
      } finally {
        end(false);
      }
    },
  };
}

/**
 * The previous run may have lost its lease while this claim was in flight. It can then no longer store its result, so
 * this stores that result under the new grant instead of running the handler again.
 */
async function adoptOrRun(
  previous: HandlerRun | undefined,
  call: { adopted: boolean },
  handler: Handler,
  grant: ProtectedGrant,
  signal: AbortSignal,
): Promise<Completion> {
  const adopted = previous && grant.takeover === "LEASE_LAPSED" ? await completionOf(previous, signal) : undefined;
  call.adopted = adopted !== undefined;
  return adopted ?? (await handler(grant, signal)) ?? {};
}

/** Whether both events have the same content. If they do not, the server will reject the retry as a mismatch. */
function sharesDigest(first: WarifuEvent, retry: WarifuEvent): boolean {
  const given = retry.digests?.[0];
  if (given === undefined) return true;
  return (first.digests ?? []).some((d) => d.scheme === given.scheme && d.value.join() === given.value.join());
}

function track(outcome: Promise<Completion | undefined>, run: HandlerRun): HandlerRun {
  const rejection = (error: unknown): Completion | undefined => {
    const mark = findMark(error);
    return mark instanceof RejectError ? mark.completion : undefined;
  };
  void outcome.catch(rejection).then((completion) => {
    run.finished = true;
    if (completion !== undefined) run.completion = completion;
  });
  return run;
}

/** How much longer the run blocks retries. */
function blocksMs(run: HandlerRun): number {
  run.deadlineMs ??= performance.now() + overdueMaxMs;
  return run.finished || run.call.lost ? 0 : Math.max(0, run.deadlineMs - performance.now());
}

/** Waits for a run whose lease was taken over, and returns its completion, if any. `signal` belongs to the new grant. */
async function completionOf(run: HandlerRun, signal: AbortSignal): Promise<Completion | undefined> {
  await poll(Infinity, () => blocksMs(run) === 0);
  if (run.completion === undefined && signal.aborted) throw retryable(signal.reason);
  return run.completion;
}
