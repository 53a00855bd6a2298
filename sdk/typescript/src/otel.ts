/**
 * OpenTelemetry tracing for a client's calls and requests.
 *
 * ```ts
 * import { createClient } from "@warifu/client";
 * import { tracing } from "@warifu/client/otel";
 *
 * const client = createClient({ tracing: tracing() });
 * ```
 *
 * Spans record the operation, the consumer and the outcome. They never contain event IDs, attempt IDs, digests or
 * results. They also omit error text from handlers, servers and proxies, which could contain such data.
 *
 * @module
 */

import { context, propagation, type TracerProvider, trace } from "@opentelemetry/api";
import { newTracing } from "./otel/spans.js";
import type { Tracing } from "./tracing/tracing.js";

export type { Tracing, TracingOutcome, TracingSpan } from "./tracing/tracing.js";

/** Options for `tracing`. */
export interface TracingOptions {
  /** Default: the global provider, even if it is registered later. */
  readonly tracerProvider?: TracerProvider;
}

/** The instrumentation scope that tracing backends show. */
const scope = "@warifu/client";

/**
 * Creates the `tracing` option of a client. Each call gets a span, and the calls that `do` makes are children of its
 * span. This can produce many spans, so use sampling.
 *
 * Each request to the server also gets a span. Because a request can carry several calls, its span is a child of one
 * of them, preferably a sampled one. It links to at most 128 other sampled calls. The request propagates the trace
 * to the server as W3C Trace Context without baggage, regardless of the registered propagator.
 *
 * If an asynchronous context manager is registered, a handler runs in the span of its `do`. The client's own spans
 * do not need a context manager.
 */
export function tracing(options: TracingOptions = {}): Tracing {
  return newTracing((options.tracerProvider ?? trace).getTracer(scope));
}

/**
 * The `around` option of a consumer. It runs a message's attempts in the trace that the message's headers identify,
 * using the global propagator and context manager.
 */
export function continueTrace<T>(message: { readonly headers: Readonly<Record<string, string>> }, run: () => T): T {
  const headers = Object.fromEntries(Object.entries(message.headers).map(([name, value]) => [name.toLowerCase(), value]));
  return context.with(propagation.extract(context.active(), headers), run);
}
