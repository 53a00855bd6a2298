/** Links a batched request's span to the spans of the calls in it, and sends its trace context to the server. */

import { type Link, type SpanContext, TraceFlags, isSpanContextValid } from "@opentelemetry/api";

/** Bounds the links of one request, as tracing libraries do by default. */
export const linksMax = 128;

export interface Related {
  readonly parent: SpanContext | undefined;
  readonly links: readonly Link[];
}

/**
 * Picks a request's parent from the spans of its calls, preferring a sampled one, and links to the other sampled spans.
 * If none is sampled, the unsampled parent tells the server not to sample the request either.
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

/** The flags that W3C Trace Context defines: sampled and random. */
const flagsKnown = 0x03;

/**
 * Returns the W3C Trace Context headers, or none for an invalid span. It bypasses the registered propagator, which
 * could leak baggage or use a format that the server does not read.
 */
export function headersOf(context: SpanContext): Record<string, string> {
  if (!isSpanContextValid(context)) return {};
  const { traceId, spanId, traceFlags, traceState } = context;
  const flags = (traceFlags & flagsKnown).toString(16).padStart(2, "0");
  const state = traceState?.serialize() ?? "";
  return { traceparent: `00-${traceId}-${spanId}-${flags}`, ...(state !== "" && { tracestate: state }) };
}
