/** Creates OpenTelemetry spans for the client's method calls and for the requests that they send. */

import {
  type Context,
  INVALID_SPAN_CONTEXT,
  ROOT_CONTEXT,
  type Span,
  type SpanOptions,
  SpanKind,
  SpanStatusCode,
  type Tracer,
  context,
  diag,
  trace,
} from "@opentelemetry/api";
import type { Op } from "../api/error.js";
import type { Tracing, TracingOutcome, TracingSpan } from "../tracing/tracing.js";
import { isWarifuError, textOf, typeOf } from "./error-attributes.js";
import { headersOf, relate } from "./propagation.js";

export function newTracing(tracer: Tracer): Tracing {
  const start = (name: string, options: SpanOptions, parentContext: Context): Span =>
    guarded(() => tracer.startSpan(name, options, parentContext), trace.wrapSpanContext(INVALID_SPAN_CONTEXT));
  return {
    call: (op, consumer, parentSpan) => {
      const parent = parentSpan instanceof OTelSpan ? parentSpan : undefined;
      const parentContext = parent?.context ?? (parentSpan === null ? ROOT_CONTEXT : context.active());
      const kind = op === "do" ? SpanKind.INTERNAL : SpanKind.CLIENT;
      const span = start(`warifu ${op}`, { kind, attributes: { "warifu.consumer": consumer } }, parentContext);
      return new OTelSpan(op, span, parentContext, parent);
    },
    request: (op, items) => {
      const { parent, links } = relate(items.map((item) => (item instanceof OTelSpan ? item.span.spanContext() : undefined)));
      const parentContext = parent === undefined ? ROOT_CONTEXT : trace.setSpanContext(ROOT_CONTEXT, parent);
      const attributes = { "warifu.items": items.length };
      const span = start(`warifu send ${op}`, { kind: SpanKind.CLIENT, links: [...links], attributes }, parentContext);
      return new OTelSpan("request", span, parentContext, undefined);
    },
  };
}

/** The fields of a claim or `do` result that spans record. */
interface Decided {
  readonly decision: string;
  readonly accepted: boolean;
  readonly local?: boolean;
}

class OTelSpan implements TracingSpan {
  /** The context in which this span is active. */
  readonly context: Context;
  /** The decision of the child claim, if this is the span of a `do`. */
  private decision: string | undefined;
  /** The error thrown inside `run`. For a `do`, this is the handler's error. */
  private threw: { readonly error: unknown } | undefined;

  constructor(
    private readonly op: Op | "request",
    readonly span: Span,
    parentContext: Context,
    private readonly parent: OTelSpan | undefined,
  ) {
    this.context = trace.setSpan(parentContext, span);
  }

  async run<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await context.with(this.context, work);
    } catch (error) {
      this.threw = { error };
      throw error;
    }
  }

  headers(): Record<string, string> {
    return headersOf(this.span.spanContext());
  }

  end(outcome: TracingOutcome): void {
    guarded(() => {
      if (this.op === "do") this.annotateDo(outcome);
      else if (this.op === "claim" && !outcome.failed && isDecided(outcome.value)) this.annotateClaim(outcome.value);
      if (outcome.failed) this.annotateError(outcome.error);
    }, undefined);
    guarded(() => {
      this.span.end();
    }, undefined);
  }

  private annotateClaim({ decision, accepted, local = false }: Decided): void {
    if (this.parent !== undefined) this.parent.decision = decision;
    this.span.setAttributes({ "warifu.decision": decision, "warifu.accepted": accepted, "warifu.local": local });
  }

  private annotateDo(outcome: TracingOutcome): void {
    const { decision } = this;
    const result = !outcome.failed && isDecided(outcome.value) ? outcome.value : undefined;
    const ran = result !== undefined && (decision === "GRANTED" || decision === "UNPROTECTED");
    if (decision !== undefined) this.span.setAttribute("warifu.decision", decision);
    this.span.setAttributes({
      "warifu.applied": ran || (outcome.failed && isWarifuError(outcome.error) && outcome.error.applied),
      "warifu.replayed": result !== undefined && decision === "DUPLICATE",
      "warifu.accepted": result?.accepted ?? false,
      "warifu.unprotected": decision === "UNPROTECTED",
    });
  }

  /** Records the type of the error but not its message, which may contain event data. */
  private annotateError(error: unknown): void {
    const handlerFailed = this.op === "do" && this.threw !== undefined;
    if (isWarifuError(error) && !(handlerFailed && error === this.threw?.error)) {
      this.span.setAttributes({ "error.type": typeOf(error), "warifu.not_applied": error.notApplied });
      this.span.setStatus({ code: SpanStatusCode.ERROR, message: textOf(error) });
      return;
    }
    this.span.setAttribute("error.type", handlerFailed ? "handler" : "other");
    this.span.setStatus({ code: SpanStatusCode.ERROR, message: handlerFailed ? "the handler failed" : "the call failed" });
  }
}

function isDecided(value: unknown): value is Decided {
  return typeof value === "object" && value !== null && "decision" in value;
}

/** Catches errors from the application's samplers and span processors, which must not fail a call or its batch. */
function guarded<T>(work: () => T, fallback: T): T {
  try {
    return work();
  } catch (error) {
    diag.error("warifu: tracing failed", error);
    return fallback;
  }
}
