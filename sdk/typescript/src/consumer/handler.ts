/**
 * What the consumer loop calls for each broker message, and the handler that deduplicates with the Warifu server.
 * inbox-handler.ts has the one for the transactional inbox.
 */

import { brand } from "../runtime/dual-package.js";
import type { ClaimOptions, Doer, Doubt, Handler, LookupResult, Recovery, StepDoubt, StepLookupResult } from "../api/call.js";
import type { Client } from "../client.js";
import { type ErrorKind, WarifuError } from "../api/error.js";
import type { Completion, Grant } from "../api/event.js";
import { messageOf } from "../encoding/text.js";
import { completionFrom, findCause, isRetryable, RejectError, retryable, type RetryableError, findMark } from "../do/handler-error.js";
import { stepsOf } from "../steps/attach.js";
import { isOmittedResultError } from "../transport/sanitize-completion.js";
import type { Message } from "./broker.js";
import { recordsOf } from "./bookkeeping.js";
import { FinishedRuns } from "./finished-runs.js";
import { type Flags, serviceFlags } from "./flags.js";
import type { Attempt, HandlerCall } from "./handler-call.js";
import { reportLateOutcome } from "./late-outcome.js";
import { observePolicyWaitMs, withQualified } from "./observed.js";
import { hasRecord, isQualified } from "./qualified-record.js";
import { HandlerTimeoutError, type Supervisor, supervisorOf, type Work } from "./supervisor.js";

export type { Attempt, HandlerCall };

const holdMaxMessage = "the handler timed out: its grant has lasted for the consumer's hold_max";

/** Deduplicates and processes events. `withService`, `withInbox` and their batch forms create one. */
export interface MessageHandler extends Pick<Doer, "observing"> {
  /**
   * Returns the consumer's retention and redelivery window, or undefined if they are unknown. The window is also how
   * long an event is kept after an operator resolves it. The loop does not connect to the broker while this throws.
   */
  retention(consumer: string, signal: AbortSignal): Promise<{ retentionMs: number; windowMs: number } | undefined>;
  /** Makes one attempt. */
  handle(call: HandlerCall): Promise<Attempt>;
  /** A handler that wraps another should pass this on. */
  readonly flags?: Flags;
  /**
   * Which batches the handler takes. A handler that wraps a batch handler must pass this on, or the consumer must set
   * `batchSize`. Its batches have one message of each order key.
   */
  readonly batching?: "none" | "service" | "inbox";
}

export class IdentityLostError extends Error {
  override readonly name = "IdentityLostError";

  constructor(detail = "") {
    super(`the copy does not have its original event ID${detail}, so the handler did not run; publish the message again only if its effect did not happen`);
  }
}
brand(IdentityLostError, "IdentityLostError");

class PermanentError extends Error {
  override readonly name = "PermanentError";
}
brand(PermanentError, "PermanentError");

/**
 * Marks a handler error that no retry can fix, such as an unparsable body. The handler must
 * have had no effect. The loop dead-letters the message at once.
 */
export function permanent(cause: unknown): RetryableError {
  return retryable(new PermanentError(messageOf(cause), { cause }));
}

export function isPermanent(error: unknown): boolean {
  return hasMark(error, (e) => e instanceof PermanentError);
}

class UnavailableError extends Error {
  override readonly name = "UnavailableError";
}
brand(UnavailableError, "UnavailableError");

/**
 * Marks a handler error as an outage of something that the handler needs, such as its database. The handler must have
 * had no effect. The loop retries for as long as the outage lasts. A recovery lookup and the functions of the options
 * can throw it too.
 */
export function unavailable(cause: unknown): RetryableError {
  return retryable(new UnavailableError(messageOf(cause), { cause }));
}

/** Returns the error to log, which names the mark if there is one. */
export function withoutRetryable(error: unknown): unknown {
  const mark = error instanceof Error ? error.cause : undefined;
  return mark instanceof PermanentError || mark instanceof UnavailableError ? mark : error;
}

export function isUnavailable(error: unknown): boolean {
  return hasMark(error, (e) => e instanceof UnavailableError || isStepOutage(e));
}

const outageKinds: readonly ErrorKind[] = ["UNAVAILABLE", "OVERLOADED", "QUOTA_EXCEEDED", "INTERNAL", "REPLY"];

/** A held step refuses to run while its start cannot be saved, and any step fails while its result cannot. */
function isStepOutage(error: Error): boolean {
  return error instanceof WarifuError && (error.op === "step" || error.op === "save") && outageKinds.includes(error.kind);
}

/** Whether the loop's own call of `client.do`, and not a nested one, has ended with an open step. */
export function leftStepOpen(error: unknown): boolean {
  return findCause(error, (e) => e instanceof WarifuError)?.reason === "STEP_OPEN";
}

/**
 * Whether any cause of `error` matches. `error` may come from the loop's own call of `client.do`.
 * Passing it to `findCause` would then find nothing: `findCause` skips errors that a `do` has thrown, in order to
 * ignore nested calls. `isRetryable` tells that call's error from a nested one that its handler passed on.
 */
function hasMark(error: unknown, matches: (cause: Error) => boolean): boolean {
  if (!(error instanceof Error) || !isRetryable(error)) return false;
  const others: unknown[] = error instanceof AggregateError ? error.errors : [];
  return [error.cause, ...others].some((cause) => findCause(cause, (e): e is Error => matches(e)) !== undefined);
}

/**
 * Deduplicates by running `handler` in `client.do`. Throw `retryable(error)` if the handler had no effect. After other
 * errors, the next attempt waits until the lease expires or, under HOLD, until an operator or `options.recovery`
 * resolves the event. A wrapper of the client must pass the options of `do` on, or the loop cannot count crashes.
 *
 * If the handler fails while a held `step` is open, the loop parks the message as in doubt, and counts no attempt.
 * `options.stepRecovery` can resolve that.
 *
 * If synchronous work blocks the event loop until the lease is lost, the loop counts a handler failure.
 */
export function withService(
  client: Pick<Client, "do" | "policy" | "observing"> & Partial<Pick<Client, "claim" | "complete" | "extend" | "release">>,
  handler: (message: Message, grant: Grant, signal: AbortSignal) => ReturnType<Handler>,
  options: Pick<ClaimOptions, "leaseMs"> & {
    readonly recovery?: MessageRecovery | undefined;
    readonly stepRecovery?: Readonly<Record<string, MessageStepRecovery>> | undefined;
  } = {},
): MessageHandler {
  const { attempt, ...shared } = serviceOf(client);
  const effect: Effect = ({ message }, grant, signal, started) => {
    started();
    return handler(message, grant, signal);
  };
  return { ...shared, batching: "none", handle: (call) => attempt(call, effect, options) };
}

type ServiceOptions = NonNullable<Parameters<typeof withService>[2]>;

/** Runs the user's handler for a granted event. The arguments from `signal` on are those of `Work`. */
export type Effect = (call: HandlerCall, grant: Grant, ...work: Parameters<Work<unknown>>) => ReturnType<Handler>;

/** What `withService` and `withServiceBatch` share. */
interface ServiceBase extends Omit<MessageHandler, "handle"> {
  readonly attempt: (call: HandlerCall, effect: Effect, options: ServiceOptions) => Promise<Attempt>;
}

export function serviceOf(client: Service["client"]): ServiceBase {
  if (client.observing) return observingService(client);
  const service = { client, finished: new FinishedRuns() };
  return {
    retention: (consumer, signal) =>
      client.policy(consumer, { signal }).catch((error: unknown) => {
        if (error instanceof WarifuError && error.onUnavailable === "FAIL_OPEN") return undefined;
        throw error;
      }),
    flags: serviceFlags(client),
    attempt: async (call, effect, options) => {
      const { event, signal } = call;
      const supervisor = supervisorOf(call);
      const state: RunState = {};
      supervisor.records = recordsOf(client);
      const run: Handler = (grant, lease) => runGranted(service, effect, call, grant, lease, state);
      try {
        if (supervisor.qualified && (await isQualified(client, supervisor.qualified, call))) return { outcome: "MISMATCH" };
        // A claim would create the record, and a redelivery would then pass this check.
        const isLost = call.needsRecord === true && (await hasRecord(client, event, signal)) === false;
        if (isLost) return { outcome: "FAILED", error: new IdentityLostError() };
        const recovery = options.recovery && bindRecovery(call, options.recovery);
        const stepRecovery = options.stepRecovery &&
          Object.fromEntries(Object.entries(options.stepRecovery).map(([name, each]) => [name, bindRecovery(call, each)]));
        const doer = supervisor.adapt?.(client, service.finished.has(event)) ?? client;
        const result = await doer.do(event, run, { ...options, recovery, stepRecovery, signal });
        if (result.decision === "GRANTED" || result.decision === "DUPLICATE") service.finished.remove(event);
        return "cause" in result ? { outcome: result.decision, cause: result.cause } : { outcome: result.decision };
      } catch (error) {
        return failedAttempt(error, state, supervisor);
      }
    },
  };
}

interface Service {
  readonly client: Parameters<typeof withService>[0];
  readonly finished: FinishedRuns;
}

/** See observed.ts. */
function observingService(client: Service["client"]): ServiceBase {
  return {
    observing: client.observing,
    retention: (consumer, signal) => client.policy(consumer, { signal, timeoutMs: observePolicyWaitMs }).catch(() => undefined),
    attempt: async (call, effect) => {
      const supervisor = supervisorOf(call);
      const run: Handler = (grant, signal) => {
        call.granted();
        const work: Work<Completion> = (active, ...clock) => {
          cancelStepsWith(grant, active, supervisor);
          return completionOf(() => effect(call, grant, active, ...clock));
        };
        return supervisor.supervise(signal, work, (working) => reportLateOutcome(client, grant, working));
      };
      const handingOver = supervisor.handOver?.(client, call.event);
      const outcome = handingOver && (await handingOver);
      if (outcome !== undefined) return { outcome };
      try {
        const event = withQualified(call.event, supervisor.qualified);
        const doer = supervisor.adapt?.(client, false) ?? client;
        return { outcome: (await doer.do(event, run, { signal: call.signal })).decision };
      } catch (error) {
        return failedAttempt(error, { failed: true }, supervisor);
      }
    },
  };
}

async function runGranted(
  { client, finished }: Service,
  effect: Effect,
  call: HandlerCall,
  grant: Grant,
  lease: AbortSignal,
  state: RunState,
): Promise<Completion> {
  const [{ event }, supervisor] = [call, supervisorOf(call)];
  call.granted();
  const earlier = finished.before(event, grant);
  if (earlier !== undefined) return earlier;
  // The record has expired since it was found (see `HandlerCall`). Do not make this error retryable: that would release the
  // grant, and the redelivery would get attempt 2, pass this check and run the effect.
  state.failed = call.needsRecord === true && !grant.unprotected && grant.attempt === 1;
  if (state.failed) throw new IdentityLostError();
  try {
    const work: Work<Completion> = async (signal, ...clock) => {
      cancelStepsWith(grant, signal, supervisor);
      const completion = await completionOf(() => effect(call, grant, signal, ...clock));
      finished.put(event, grant, completion);
      return completion;
    };
    return await supervisor.supervise(lease, work, (working) => reportLateOutcome(client, grant, working));
  } catch (error) {
    state.failed = true;
    if (lease.reason instanceof WarifuError && lease.reason.kind === "LEASE_LOST") state.leaseLost = lease.reason;
    throw error;
  }
}

/** The handler's signal also aborts at its timeout, which `do` does not know. */
function cancelStepsWith(grant: Grant, signal: AbortSignal, { deadline }: Supervisor): void {
  const steps = stepsOf(grant);
  if (steps === undefined) return;
  steps.signal = signal;
  steps.deadline = deadline;
}

/** What happened inside one call of `client.do`. */
interface RunState {
  failed?: boolean;
  leaseLost?: WarifuError;
}

function failedAttempt(error: unknown, state: RunState, supervisor: Supervisor): Attempt {
  // The event is completed. If the handler threw this error, it is about another event.
  if (state.failed !== true && isOmittedResultError(error)) return { outcome: error.applied ? "GRANTED" : "DUPLICATE", cause: error };
  // Only a lookup or an operator can go on, so the run does not count.
  if (leftStepOpen(error)) return { outcome: "IN_DOUBT", cause: error };
  // A lost lease means an outage, and is no failure of the message. HOLD_MAX and BLOCKED are no outage: a handler that
  // always takes too long would otherwise be retried for ever.
  if (state.leaseLost?.reason === "") return { outcome: "UNDECIDED", error: state.leaseLost };
  supervisor.outcomeUnknown = !isRetryable(error);
  if (state.leaseLost?.reason === "HOLD_MAX") return { outcome: "FAILED", error: new HandlerTimeoutError(holdMaxMessage, { cause: error }) };
  return { outcome: state.failed === true ? "FAILED" : "UNDECIDED", error };
}

/** A `Recovery` whose lookup also gets the message. `handlerTimeoutMs` limits it, and a failure parks the message. */
export interface MessageRecovery extends Pick<Recovery, "delayMs"> {
  /** The message comes last, so that a plain `Recovery` works here too. */
  readonly lookup: (doubt: Doubt, signal: AbortSignal, message: Message) => LookupResult | Promise<LookupResult>;
}

/** The same for the lookup of a held step. */
export interface MessageStepRecovery extends Pick<Recovery, "delayMs"> {
  /** The message comes last, so that a plain `StepRecovery` works here too. */
  readonly lookup: (doubt: StepDoubt, signal: AbortSignal, message: Message) => StepLookupResult | Promise<StepLookupResult>;
}

function bindRecovery<D, R>(
  call: HandlerCall,
  recovery: { readonly delayMs: number; readonly lookup: (doubt: D, signal: AbortSignal, message: Message) => R | Promise<R> },
): { readonly delayMs: number; readonly lookup: (doubt: D, signal: AbortSignal) => Promise<R> } {
  return {
    delayMs: recovery.delayMs,
    lookup: async (doubt, signal) => {
      call.granted(); // the server has answered, so fetching can resume
      return supervisorOf(call).supervise(signal, async (active, started) => {
        started();
        return recovery.lookup(doubt, active, call.message);
      });
    },
  };
}

/** Turns a thrown `RejectError` into its completion, so that it is stored even if the handler ends after its timeout. */
async function completionOf(handler: () => ReturnType<Handler>): Promise<Completion> {
  try {
    return completionFrom(await handler());
  } catch (error) {
    const mark = findMark(error);
    if (mark instanceof RejectError) return mark.completion;
    throw error;
  }
}
