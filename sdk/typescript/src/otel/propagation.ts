/** Which spans a request belongs to, and how the server is told. */

import { type Link, type SpanContext, TraceFlags, isSpanContextValid } from "@opentelemetry/api";

/** Bounds the links of one request, as tracing libraries do by default. */
export const linksMax = 128;

/** The spans that a request belongs to. */
export interface Related {
  readonly parent: SpanContext | undefined;
  readonly links: readonly Link[];
}

/**
 * Picks the parent of a request from the spans of what it carries, and links to the others
 * that somebody will look at. Where none is sampled, the parent says so to the server. It
 * is pure.
 */
export function relate(items: readonly (SpanContext | undefined)[]): Related {
  let parent: SpanContext | undefined;
  const links: Link[] = [];
  for (const context of items) {
    if (context === undefined || !isSpanContextValid(context)) continue;
    if (parent === undefined || (isSampled(context) && !isSampled(parent))) parent = context;
    else if (isSampled(context) && links.length < linksMax) links.push({ context });
  }
  return { parent, links };
}

function isSampled({ traceFlags }: SpanContext): boolean {
  return (traceFlags & TraceFlags.SAMPLED) !== 0;
}

/** The flags that W3C Trace Context knows: sampled, and random. */
const flagsKnown = 0x03;

/**
 * The headers of W3C Trace Context, none for a span that is none. It is pure. No registered
 * propagator is asked: they may send baggage along, which is nobody's business here, or
 * what the server does not read.
 */
export function headersOf(context: SpanContext): Record<string, string> {
  if (!isSpanContextValid(context)) return {};
  const { traceId, spanId, traceFlags, traceState } = context;
  const flags = (traceFlags & flagsKnown).toString(16).padStart(2, "0");
  const state = traceState?.serialize() ?? "";
  return { traceparent: `00-${traceId}-${spanId}-${flags}`, ...(state !== "" && { tracestate: state }) };
}
