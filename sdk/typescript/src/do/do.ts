/** Runs a handler under a grant, and settles what it returns or throws. */

import { onAbort } from "../runtime/abort.js";
import type { ClaimOptions, Handler } from "../api/call.js";
import { backoff, leaseClock, sleep } from "../runtime/clock.js";
import type { Core } from "../retry/call-runner.js";
import type { Applied, AppliedUnprotected, Completion, Grant, ProtectedGrant, Stored, UnprotectedGrant } from "../api/event.js";
import { Failure, type Try } from "../transport/errors.js";
import { Keeper } from "./lease-renewal.js";
import type { Draft } from "../transport/request.js";
import type { Pending } from "../failure-policy/pending-completions.js";
import { conclusive } from "../failure-policy/pending-completions.js";
import type { Scope } from "../runtime/call-scope.js";
import { ended, scopeOf } from "../runtime/call-scope.js";
import { storable } from "./sanitize-completion.js";
import type { Left } from "../retry/lifecycle-calls.js";
import { RejectError, settle, findMark } from "./handler-error.js";

/** Bounds a completion whose lease is already over. */
const completeTimeoutMs = 10_000;
/**
 * The longest first pause between two rounds of a completion; each further one may be
 * twice as long, up to `pauseMaxMs` and to half of what is left of the lease, so that its
 * end is not missed.
 */
const pauseMs = 2000;
const pauseMaxMs = 8000;

/**
 * The pause before another round of a completion: a share of its bound, spread in [0,1)
 * and at least half, and what the server asked for; undefined when the lease would be
 * over. It is pure.
 */
export function nextRound(round: number, spread: number, askedMs: number, leftMs: number): number | undefined {
  const bound = Math.max(Math.min(backoff(pauseMs, pauseMaxMs, round), leftMs / 2), pauseMs / 2);
  const pause = Math.max(askedMs, (bound * (1 + spread)) / 2);
  return pause < leftMs ? pause : undefined;
}

/** What running a handler needs of its client. */
export interface Hands {
  readonly core: Core;
  readonly pending: Pending;
  complete(scope: Scope, grant: ProtectedGrant, draft: Draft): Promise<Try<Left>>;
  extend(scope: Scope, grant: ProtectedGrant, leaseMs: number | undefined): Promise<Try<ProtectedGrant>>;
  /** Within a time of its own; what fails is logged. */
  giveBack(grant: ProtectedGrant | UnprotectedGrant): Promise<Failure | undefined>;
  completeAlone(grant: UnprotectedGrant, draft: Draft): Promise<Try<Stored>>;
  endUnknown(grant: UnprotectedGrant): void;
}

/** What a handler came to. */
type Ran =
  | { readonly how: "completed"; readonly completion: Completion }
  | { readonly how: "nothing"; readonly error: unknown }
  | { readonly how: "unknown"; readonly error: unknown };

async function ran(handler: Handler, grant: ProtectedGrant | UnprotectedGrant, signal: AbortSignal): Promise<Ran> {
  try {
    return { how: "completed", completion: (await handler(grant, signal)) ?? {} };
  } catch (error) {
    const verdict = findMark(error);
    if (verdict instanceof RejectError) return { how: "completed", completion: verdict.completion };
    return { how: verdict === undefined ? "unknown" : "nothing", error };
  }
}

/** Has the handler act under the grant. */
export async function run(
  hands: Hands,
  scope: Scope,
  grant: ProtectedGrant,
  options: ClaimOptions | undefined,
  handler: Handler,
): Promise<Applied> {
  const keeping = {
    logger: hands.core.config.logger,
    extend: (g: ProtectedGrant, leaseMs: number | undefined, signal: AbortSignal) =>
      hands.extend({ signal, deadline: g.leaseUntilMs, close: () => undefined }, g, leaseMs),
  };
  const keeper = new Keeper(keeping, grant, options?.leaseMs, scope.signal);
  if (keeper.signal.aborted) {
    // The answer came too late to begin, so nothing has happened.
    await keeper.stop();
    await hands.giveBack(grant);
    throw tooLate(scope);
  }
  const result = await ran(handler, grant, keeper.signal);
  await keeper.stop(); // no extension may overtake what follows
  if (result.how === "completed") return record(hands, grant, result.completion, (draft) => finish(hands, keeper.grant, draft));
  if (result.how === "nothing") await hands.giveBack(grant);
  throw settle(result.error, result.how === "nothing");
}

/** Records a handler's completion with `store`. An invalid one is reported after its outcome is recorded. */
async function record<T>(hands: Hands, grant: Grant, completion: Completion, store: (draft: Draft) => Promise<T>): Promise<T> {
  const { draft, fault } = await storable(completion);
  if (fault === undefined) return store(draft);
  hands.core.config.logger.warn("warifu: invalid completion; its result is omitted", { consumer: grant.consumer, field: fault.field });
  await store(draft);
  throw fault.error();
}

/** The error of a grant that came when its caller had left, or its lease was over. */
function tooLate(scope: Scope): Error {
  if (scope.signal?.aborted === true) return ended(scope, "do", false).error();
  const f = new Failure("do", "UNAVAILABLE");
  f.detail = "the lease expired before the grant arrived";
  f.notApplied = true;
  return f.error();
}

/** Has the handler act unprotected, and journals what it came to. */
export async function runAlone(
  hands: Hands,
  scope: Scope,
  grant: UnprotectedGrant,
  handler: Handler,
): Promise<AppliedUnprotected> {
  if (scope.signal?.aborted === true) {
    // The journal took too long, and nothing has happened.
    if ((await hands.giveBack(grant)) !== undefined) hands.endUnknown(grant);
    throw ended(scope, "do", false).error();
  }
  const over = new AbortController(); // what the caller does later is not for a handler that has ended
  const end = onAbort(scope.signal, () => {
    over.abort(scope.signal?.reason);
  });
  const result = await ran(handler, grant, over.signal);
  end();
  if (result.how === "completed") {
    return record<AppliedUnprotected>(hands, grant, result.completion, async (draft) => {
      const stored = await hands.completeAlone(grant, draft);
      if (!(stored instanceof Failure)) return { decision: "UNPROTECTED", accepted: true, stored };
      hands.endUnknown(grant);
      stored.applied = true;
      throw stored.error();
    });
  }
  const back = result.how === "nothing" ? await hands.giveBack(grant) : undefined;
  if (result.how === "unknown" || back !== undefined) hands.endUnknown(grant);
  throw settle(result.error, result.how === "nothing");
}

/**
 * Completes, if need be until the lease is over: after the effect, a completion that is
 * lost costs a second effect or an operator. Only an answer of the server ends it, not its
 * bug and not what a proxy makes up, and not the caller's leaving. Resends within a round
 * are bounded by the retry policy and its budget; rounds follow each other as `awaitRound`
 * has it. After that the completion stays pending.
 */
async function finish(hands: Hands, grant: ProtectedGrant, draft: Draft): Promise<Applied> {
  const scope = scopeOf({ timeoutMs: Math.max(grant.leaseUntilMs - leaseClock(), completeTimeoutMs) });
  hands.pending.track(grant, draft);
  try {
    return await rounds(hands, scope, grant, draft);
  } finally {
    scope.close();
  }
}

async function rounds(hands: Hands, scope: Scope, grant: ProtectedGrant, draft: Draft): Promise<Applied> {
  const untilMs = grant.leaseUntilMs;
  const round = { n: 0 };
  let unknown = false;
  let left = await hands.complete(scope, grant, draft);
  while (left instanceof Failure && left.open) {
    unknown ||= !left.notApplied;
    if (!(await awaitRound(hands.core, scope, left, round, untilMs))) break;
    const fields = { consumer: grant.consumer, error: left.error() };
    hands.core.config.logger.warn("warifu: resending a completion", fields);
    left = await hands.complete(scope, grant, draft);
  }
  if (left instanceof Failure && !conclusive(left)) {
    await hands.pending.keep(grant, draft);
    unknown = true; // it may still be applied
  } else {
    hands.pending.remove(grant);
  }
  if (!(left instanceof Failure)) {
    return { decision: "GRANTED", accepted: true, stored: left.stored, expiresAt: left.expiresAt };
  }
  if (unknown && left.state === "UNKNOWN") left.notApplied = false; // an answer would have told the state
  left.applied = true;
  throw left.error();
}

/**
 * Waits until a completion may be sent in another round: after a pause, and only when the
 * budget pays for it, when something of this client has succeeded since it failed, so that
 * the server is back, or when the lease is about to end. False when there will be none.
 */
async function awaitRound(
  core: Core,
  scope: Scope,
  failed: Failure,
  round: { n: number },
  untilMs: number,
): Promise<boolean> {
  const { alive } = core.budget;
  for (;;) {
    const pause = nextRound(round.n, Math.random(), failed.retryAfterMs, untilMs - leaseClock());
    if (pause === undefined || !(await sleep(pause, scope.signal))) return false;
    round.n++;
    if (untilMs - leaseClock() <= pauseMs / 2 || core.budget.alive !== alive || core.budget.spend(failed)) return true;
  }
}
