/**
 * Spans of a client's calls and requests, by OpenTelemetry's API.
 *
 * ```ts
 * import { createClient } from "@warifu/client";
 * import { tracing } from "@warifu/client/otel";
 *
 * const client = createClient({ tracing: tracing() });
 * ```
 *
 * Spans say what was asked for which consumer and how it ended. They never carry event IDs,
 * attempt IDs, digests, results, or texts that came from a handler, a server or something
 * between: those could hold any of them.
 *
 * @module
 */

import { context, propagation, type TracerProvider, trace } from "@opentelemetry/api";
import { newTracing } from "./otel/spans.js";
import type { Tracing } from "./tracing.js";

export type { Tracing, TracingOutcome, TracingSpan } from "./tracing.js";

/** What spans are made with. */
export interface TracingOptions {
  /** Default: the global one, also where that is registered later. */
  readonly tracerProvider?: TracerProvider;
}

/** Names this library to tracing backends. */
const scope = "@warifu/client";

/**
 * Makes the `tracing` option of a client: one span for each call, with those that `do`
 * makes below its own, and one for each request to the server that calls may share. Such a
 * request is a child of one of its calls, a sampled one if there is any, and linked to the
 * other sampled ones, at most 128; it takes that trace on to the server (W3C Trace Context,
 * whatever propagator is registered, and no baggage). Spans for each event can be many:
 * sample them.
 *
 * A handler works under the span of its `do`, where a context manager is registered that
 * follows asynchronous work. The spans of one call find each other without one.
 */
export function tracing(options: TracingOptions = {}): Tracing {
  return newTracing((options.tracerProvider ?? trace).getTracer(scope));
}

/**
 * The `around` option of a consumer: runs a message's attempts in the trace that its headers
 * name. It uses the global propagator and context manager.
 */
export function continueTrace<T>(message: { readonly headers: Readonly<Record<string, string>> }, run: () => T): T {
  const headers = Object.fromEntries(Object.entries(message.headers).map(([name, value]) => [name.toLowerCase(), value]));
  return context.with(propagation.extract(context.active(), headers), run);
}
