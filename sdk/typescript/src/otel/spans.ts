/** The spans of calls and requests. */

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
import { isOurs, textOf, typeOf } from "./error-attributes.js";
import { headersOf, relate } from "./propagation.js";

/** The seam of a client, on one tracer. */
export function newTracing(tracer: Tracer): Tracing {
  const start = (name: string, options: SpanOptions, below: Context): Span =>
    quietly(() => tracer.startSpan(name, options, below), trace.wrapSpanContext(INVALID_SPAN_CONTEXT));
  return {
    call: (op, consumer, above) => {
      const parent = above instanceof Traced ? above : undefined;
      const below = parent?.context ?? (above === null ? ROOT_CONTEXT : context.active());
      const kind = op === "do" ? SpanKind.INTERNAL : SpanKind.CLIENT;
      const span = start(`warifu ${op}`, { kind, attributes: { "warifu.consumer": consumer } }, below);
      return new Traced(op, span, below, parent);
    },
    request: (op, items) => {
      const { parent, links } = relate(items.map((item) => (item instanceof Traced ? item.span.spanContext() : undefined)));
      const below = parent === undefined ? ROOT_CONTEXT : trace.setSpanContext(ROOT_CONTEXT, parent);
      const attributes = { "warifu.items": items.length };
      const span = start(`warifu send ${op}`, { kind: SpanKind.CLIENT, links: [...links], attributes }, below);
      return new Traced("request", span, below, undefined);
    },
  };
}

/** What spans say of a claim, and of a `do`. */
interface Answer {
  readonly decision: string;
  readonly accepted: boolean;
  readonly local?: boolean;
}

class Traced implements TracingSpan {
  /** With this span as the current one. */
  readonly context: Context;
  /** What its claim came to. */
  private decision: string | undefined;
  /** What its work threw; of a `do`: its handler. */
  private threw: { readonly error: unknown } | undefined;

  constructor(
    private readonly op: Op | "request",
    readonly span: Span,
    below: Context,
    private readonly parent: Traced | undefined,
  ) {
    this.context = trace.setSpan(below, span);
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
    quietly(() => {
      if (this.op === "do") this.did(outcome);
      else if (this.op === "claim" && !outcome.failed && isAnswer(outcome.value)) this.claimed(outcome.value);
      if (outcome.failed) this.fail(outcome.error);
    }, undefined);
    quietly(() => {
      this.span.end();
    }, undefined);
  }

  private claimed({ decision, accepted, local = false }: Answer): void {
    if (this.parent !== undefined) this.parent.decision = decision;
    this.span.setAttributes({ "warifu.decision": decision, "warifu.accepted": accepted, "warifu.local": local });
  }

  private did(outcome: TracingOutcome): void {
    const { decision } = this;
    const answer = !outcome.failed && isAnswer(outcome.value) ? outcome.value : undefined;
    const ran = answer !== undefined && (decision === "GRANTED" || decision === "UNPROTECTED");
    if (decision !== undefined) this.span.setAttribute("warifu.decision", decision);
    this.span.setAttributes({
      "warifu.applied": ran || (outcome.failed && isOurs(outcome.error) && outcome.error.applied),
      "warifu.replayed": answer !== undefined && decision === "DUPLICATE",
      "warifu.accepted": answer?.accepted ?? false,
      "warifu.unprotected": decision === "UNPROTECTED",
    });
  }

  /** Says what kind of error it was, in words of this package alone. */
  private fail(error: unknown): void {
    const handlers = this.op === "do" && this.threw !== undefined;
    if (isOurs(error) && !(handlers && error === this.threw?.error)) {
      this.span.setAttributes({ "error.type": typeOf(error), "warifu.not_applied": error.notApplied });
      this.span.setStatus({ code: SpanStatusCode.ERROR, message: textOf(error) });
      return;
    }
    this.span.setAttribute("error.type", handlers ? "handler" : "other");
    this.span.setStatus({ code: SpanStatusCode.ERROR, message: handlers ? "the handler failed" : "the call failed" });
  }
}

function isAnswer(value: unknown): value is Answer {
  return typeof value === "object" && value !== null && "decision" in value;
}

/** No sampler or processor of somebody else's may fail a call, or keep others from being sent. */
function quietly<T>(work: () => T, otherwise: T): T {
  try {
    return work();
  } catch (error) {
    diag.error("warifu: tracing failed", error);
    return otherwise;
  }
}
