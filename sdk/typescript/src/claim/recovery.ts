/**
 * Recovers an event in doubt: looks its effect up, and then claims again with the fencing token of the attempt in
 * doubt. Nothing is written before that second claim, so a failed lookup leaves the doubt as it was.
 */

import type { ClaimOptions, Doubt, LookupResult, Recovery } from "../api/call.js";
import type { Claim, Completion, WarifuEvent } from "../api/event.js";
import { type StepReport, fitAfter } from "../api/step-report.js";
import { completionFrom, throwIfError } from "../do/handler-error.js";
import { msOf } from "../encoding/time.js";
import type { PolicyCache } from "../failure-policy/policy-cache.js";
import type { Scope } from "../runtime/call-scope.js";
import { stepKey } from "../steps/key.js";
import { type Try, Failure, invalid } from "../transport/errors.js";
import { type Attempt, type PreparedCompletion, checkClaim, copyEvent, sendOmittingLargeResult } from "../transport/request.js";
import { doubts } from "../transport/response.js";
import { sanitizeCompletion } from "../transport/sanitize-completion.js";
import { type FoundSteps, stepsFound } from "../transport/step-messages.js";
import { type StepRecoveries, checkStepRecoveries, isRecovery, lookUpStep, lookupsFor } from "./step-lookups.js";

interface Context {
  readonly policies: PolicyCache;
  claim(scope: Scope, event: WarifuEvent, attempt: Attempt, record: PreparedCompletion | undefined): Promise<Try<Claim>>;
}

/** The lookups that apply to an event in doubt. */
interface Plan {
  readonly delayMs: number;
  readonly lookUp: (doubt: Doubt, signal: AbortSignal) => Promise<Findings>;
}

/** With neither field, the event had no effect. */
interface Findings {
  readonly completion?: Completion | undefined;
  readonly steps?: readonly StepReport[];
}

export async function claimWithRecovery(
  context: Context,
  scope: Scope,
  given: WarifuEvent,
  attempt: Attempt,
  { recovery, stepRecovery = {} }: ClaimOptions,
): Promise<Try<Claim>> {
  const failure = checkClaim(given, attempt) ?? checkStepRecoveries(stepRecovery);
  if (failure !== undefined) return failure;
  const event = copyEvent(given);
  const refused = recovery === undefined ? undefined : await checkRecovery(context, scope, event.consumer, recovery);
  const claim = refused ?? (await context.claim(scope, event, attempt, undefined));
  if (claim instanceof Failure || claim.decision !== "IN_DOUBT") return claim;
  const doubt = doubts.get(claim);
  const plan = planFor(stepsFound.get(claim), recovery, stepRecovery);
  if (doubt === undefined || plan === undefined) return claim;
  const leftMs = plan.delayMs - msOf(doubt.age);
  if (leftMs > 0) return { ...claim, decision: "IN_PROGRESS", retryAfterMs: Math.ceil(leftMs) };
  let found: Findings;
  try {
    const signal = scope.signal ?? new AbortController().signal;
    found = await plan.lookUp({ consumer: event.consumer, eventId: event.id, attempt: doubt.attempt }, signal);
  } catch (cause) {
    return { ...claim, cause };
  }
  const next = { ...attempt, recoverFence: doubt.fence, recoveredSteps: found.steps ?? [], failClosed: true };
  if (found.completion === undefined) return context.claim(scope, event, next, undefined);
  return recordFound(context, scope, event, next, found.completion);
}

/** Returns undefined if a lookup is missing. */
function planFor(found: FoundSteps | undefined, recovery: Recovery | undefined, byStep: StepRecoveries): Plan | undefined {
  const steps = found?.steps ?? [];
  const open = steps.filter(({ status }) => status === "STARTED");
  if (open.length === 0) return recovery && eventPlan(recovery, steps.some(({ status }) => status === "FINISHED"));
  const lookups = lookupsFor(open, byStep);
  return lookups && {
    delayMs: Math.max(...lookups.map(([, { delayMs }]) => delayMs)),
    lookUp: async (doubt, signal) => {
      const reports: StepReport[] = [];
      for (const [step, each] of lookups) {
        const key = stepKey(found?.recordConsumer || doubt.consumer, doubt.eventId, step);
        reports.push(fitAfter(reports, await lookUpStep(each, { ...doubt, step, key }, signal)));
      }
      return { steps: reports };
    },
  };
}

function eventPlan(recovery: Recovery, hasSteps: boolean): Plan {
  return {
    delayMs: recovery.delayMs,
    lookUp: async (doubt, signal) => {
      const completion = await lookUp(recovery, doubt, signal);
      if (completion && hasSteps) throw new Error("the lookup has found the effect, but cannot complete an event that has steps");
      return { completion };
    },
  };
}

/** Rejects REGRANT, which would rerun a crashed attempt without any lookup. */
async function checkRecovery(
  { policies }: Context,
  scope: Scope,
  consumer: string,
  recovery: Recovery,
): Promise<Failure | undefined> {
  if (!isRecovery(recovery)) return invalid("claim", "recovery", "a lookup function and a delay of at least 0");
  const policy = await policies.get(scope, consumer);
  if (policy instanceof Failure) return policy;
  return policy.hold ? undefined : invalid("claim", "recovery", "used with a consumer whose lease policy is HOLD");
}

/** Returns the completion that was found, if any. */
async function lookUp(recovery: Recovery, doubt: Doubt, signal: AbortSignal): Promise<Completion | undefined> {
  // An untyped lookup can return anything. A mistake must not read as "not found", which would repeat the effect.
  const result = throwIfError<LookupResult | undefined>(await recovery.lookup(doubt, signal));
  if (typeof result?.found !== "boolean") throw new TypeError("the lookup must return { found: true } or { found: false }");
  if (!result.found) return undefined;
  // Fields beside `found` are a misplaced result, which must not vanish silently.
  const misplaced = Object.fromEntries(Object.entries(result).filter(([name]) => name !== "found" && name !== "completion"));
  return completionFrom(result.completion ?? misplaced);
}

/** Stores an earlier attempt's result, and reports it as a duplicate. If it is invalid, stores its outcome and fails. */
async function recordFound(
  context: Context,
  scope: Scope,
  event: WarifuEvent,
  attempt: Attempt,
  completion: Completion,
): Promise<Try<Claim>> {
  const { prepared, failure } = await sanitizeCompletion(completion);
  let record = prepared;
  const claim = await sendOmittingLargeResult(prepared, (sent) => {
    record = sent;
    return context.claim(scope, event, attempt, sent);
  });
  if (claim instanceof Failure || claim.decision !== "GRANTED") return claim;
  if (failure !== undefined) return Object.assign(failure, { applied: false }); // no handler has run
  const { accepted, local, expiresAt } = claim;
  return { decision: "DUPLICATE", accepted, local, expiresAt, ownAttempt: true, stored: { ...record.stored, body: record.message.result } };
}
