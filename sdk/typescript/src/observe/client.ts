/** The client in observe mode. It takes no lease: it runs the handler first, so a crash leaves nothing in doubt. */

import type { CallOptions, ClaimOptions, Handler } from "../api/call.js";
import type { Claim, Completion, Grant, Result, Stored, UnprotectedGrant } from "../api/event.js";
import type { ObservedEvent, Observing } from "../api/observing.js";
import { type ClientOptions, type Config, configOf } from "../api/options.js";
import { loopCallOf } from "../api/progress.js";
import { CallGate } from "../claim/call-gate.js";
import { Client } from "../client.js";
import { callHandler } from "../do/do.js";
import { scopeError } from "../do/handler-error.js";
import { forwardAbort } from "../runtime/abort.js";
import { type Scope, scopeOf } from "../runtime/call-scope.js";
import { brand } from "../runtime/dual-package.js";
import { StepRun } from "../steps/run.js";
import { spanOf, traced, traceHandler, withTrace } from "../tracing/tracing.js";
import { invalid } from "../transport/errors.js";
import { attemptOf, checkClaim, copyEvent, withId } from "../transport/request.js";
import { checkOutcome } from "../transport/completion-types.js";
import { sanitizeCompletion } from "../transport/sanitize-completion.js";
import { identifyObserved } from "./http.js";
import { ReportJournal } from "./journal.js";
import { ReportQueue } from "./queue.js";
import { type Report, ReportSender } from "./report.js";
import { type ObserveStats, Tally } from "./stats.js";

/** An event whose handler runs whatever the server decides. */
interface Observation {
  readonly grant: UnprotectedGrant;
  /** Undefined if the event cannot be sent. */
  readonly report: Omit<Report, "completion" | "ranAtMs"> | undefined;
  readonly unusable: unknown;
}

export class ObservingClient extends Client {
  override readonly observing: Observing;
  readonly #config: Config;
  readonly #tally: Tally;
  readonly #queue: ReportQueue;
  readonly #gate = new CallGate();
  readonly #open = new WeakMap<Grant, Observation>();
  #closing: Promise<void> | undefined;

  constructor(options: ClientOptions) {
    const config = configOf(options);
    const journal = options.journal?.place ? new ReportJournal(options.journal) : undefined;
    super(journal ? { ...options, journal: journal.shared } : options);
    this.#config = config;
    this.#tally = new Tally(options.logger ? config.logger : console);
    this.#queue = new ReportQueue(new ReportSender(config), journal, this.#tally);
    const unusable = (consumer: string, cause: unknown): void => this.#tally.note("unusable", consumer, cause);
    this.observing = { unusable, waiting: () => this.#queue.size, identify: identifyObserved };
  }

  stats(): ObserveStats {
    return this.#tally.stats(this.#queue.size);
  }

  flush(timeoutMs: number): Promise<void> {
    return this.#queue.flush(timeoutMs);
  }

  override claim(event: ObservedEvent, options?: ClaimOptions): Promise<Claim> {
    const observation = observationOf(event, options);
    this.#open.set(observation.grant, observation);
    return Promise.resolve({ decision: "UNPROTECTED", accepted: false, local: true, expiresAt: undefined, grant: observation.grant });
  }

  override async record(event: ObservedEvent, completion: Completion, options?: ClaimOptions): Promise<Claim> {
    const observation = observationOf(event, options);
    await this.#call(undefined, () => this.#report(observation, completion));
    const { consumer, eventId, attemptId } = observation.grant;
    const grant = { consumer, eventId, attemptId, fence: 0n, attempt: 0, takeover: "NONE", leaseUntilMs: 0, recorded: true } as const;
    return { decision: "GRANTED", accepted: true, local: true, expiresAt: undefined, grant: { ...grant, unprotected: false } };
  }

  override do(event: ObservedEvent, handler: Handler, options?: ClaimOptions): Promise<Result> {
    if (typeof handler !== "function") return Promise.reject(invalid("do", "handler", "a function").error());
    const run = async (scope: Scope): Promise<Result> => {
      const reporting = loopCallOf(options)?.beforeClaim(this.saveFailure); // an enforcing worker may have parked a failure
      if (reporting) await reporting;
      const observation = observationOf(event, options, scope);
      const controller = new AbortController(); // forwards the caller's abort only while the handler runs
      const unsubscribe = forwardAbort(scope.signal, controller);
      const steps = new StepRun(observation.grant, controller.signal);
      const result = await callHandler(traceHandler(scope, handler), observation.grant, steps);
      unsubscribe();
      if (result.effect !== "completed") throw scopeError(result.error, result.effect === "nothing");
      return { decision: "UNPROTECTED", accepted: true, stored: await this.#report(observation, result.completion) };
    };
    // `run` returns no Failure.
    return this.#call(options, (scope) => traced(this.#config.tracing, scope, "do", event.consumer, run) as Promise<Result>);
  }

  override async complete(grant: Grant, completion: Completion = {}, options?: CallOptions): Promise<void> {
    if (!grant.unprotected || grant.observed !== true) return super.complete(grant, completion, options);
    // The application may have rebuilt the grant from its fields.
    const observation = this.#open.get(grant) ?? observationOf({ consumer: grant.consumer, id: grant.eventId }, grant);
    await this.#call(undefined, () => this.#report(observation, completion));
  }

  override release(grant: Grant, options?: CallOptions): Promise<void> {
    return grant.unprotected && grant.observed === true ? Promise.resolve() : super.release(grant, options);
  }

  /** Resends reports for up to `closeTimeoutMs`, and only logs those that remain. */
  override close(): Promise<void> {
    return (this.#closing ??= this.#gate
      .close()
      .then(() => this.#queue.close(this.#config.closeTimeoutMs))
      .then(() => super.close()));
  }

  /** Makes `close` wait for the work, which runs on a closed client too. */
  #call<T>(options: CallOptions | undefined, work: (scope: Scope) => Promise<T>): Promise<T> {
    const scope = scopeOf(options);
    return (this.#closing ? work(scope) : this.#gate.call("do", undefined, () => work(scope))).finally(() => scope.close());
  }

  async #report({ grant, report, unusable }: Observation, completion: Completion): Promise<Stored> {
    const { prepared, failure } = await sanitizeCompletion(completion);
    const refusal = checkOutcome("complete", completion);
    const cause = unusable ?? (refusal ?? failure)?.error();
    if (cause !== undefined) this.observing.unusable(grant.consumer, cause);
    if (report && refusal === undefined) {
      await this.#queue.submit({ ...report, alternatives: [...report.alternatives], completion: prepared, ranAtMs: Date.now() });
    }
    return prepared.stored;
  }
}
brand(ObservingClient, "ObservingClient");

function observationOf(event: ObservedEvent, options: ClaimOptions | undefined, scope?: Scope): Observation {
  const given = withId({ ...attemptOf(options), leaseMs: undefined, waitMs: undefined, failClosed: true });
  const attempt = scope ? withTrace(given, spanOf(scope)) : given;
  const { consumer, id, unusable, alternatives = [] } = event;
  const grant = { unprotected: true, observed: true, consumer, eventId: id, attemptId: attempt.attemptId } as const;
  try {
    const failure = checkClaim(event, attempt);
    if (failure !== undefined || (unusable !== undefined && id === "")) {
      return { grant, report: undefined, unusable: unusable ?? failure?.error() };
    }
    const forms = { event: copyEvent(event), alternatives: alternatives.map(copyEvent) };
    return { grant, report: { ...forms, incomplete: unusable !== undefined, attempt }, unusable };
  } catch (error) {
    return { grant, report: undefined, unusable: error }; // an untyped caller can pass anything
  }
}
