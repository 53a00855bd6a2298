/** Links a handler's grant to its steps. The link is not enumerable, so the grant stays plain data. */

import type { Grant } from "../api/event.js";
import type { StepReport } from "../api/step-report.js";
import type { Scope } from "../runtime/call-scope.js";
import type { Failure } from "../transport/errors.js";

/** What a step's function gets. */
export interface StepContext {
  /** A UUID that depends only on the consumer, the event ID and the step's name. Pass it to a provider as the idempotency key. */
  readonly key: string;
  /** The handler's signal. */
  readonly signal: AbortSignal;
}

/** The reports of one grant's steps. */
export interface StepReports {
  /** Those that have no definite answer yet. */
  readonly unconfirmed: readonly StepReport[];
  /** Once it is set, the server accepts no further report. */
  readonly refusal: Failure | undefined;
  /** Sends the unconfirmed reports, and returns a failure if they remain so. */
  send(scope: Scope): Promise<Failure | undefined>;
}

/** The steps of one run of a handler. */
export interface Steps {
  /** Replaces the signal of `do` with one that derives from it, such as that of the consumer loop's timeout. */
  signal: AbortSignal;
  /** Ends the saves of running steps. The consumer loop aborts it at its shutdown deadline. */
  deadline: AbortSignal | undefined;
  /** Recognizes unmarked errors that reject the event. */
  isRejection: ((error: unknown) => boolean) | undefined;
  /** A step is running, or has ended with an unknown outcome, or with a result that the server has refused. */
  readonly unknown: boolean;
  /** Undefined if no step has had anything to save. */
  readonly reports: StepReports | undefined;
  /** Calls `work` and saves its report, unless the step has finished before. Returns the step's report. */
  run(name: string, held: boolean, work: (context: StepContext) => Promise<StepReport>): Promise<StepReport>;
}

/** As a registered symbol, it works across copies of the package. */
const stepsKey = Symbol.for("warifu.steps");

export function attachSteps(grant: Grant, steps: Steps | undefined): Grant {
  return Object.defineProperty(grant, stepsKey, { value: steps, configurable: true });
}

export function stepsOf(grant: object | undefined): Steps | undefined {
  const own: { readonly [stepsKey]?: Steps } | undefined = grant;
  return own?.[stepsKey];
}
