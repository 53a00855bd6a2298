/** A traced client with an in-memory span exporter, and a memory server whose requests are recorded. */

import { type Attributes, SpanStatusCode, context, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import {
  InMemorySpanExporter,
  type ReadableSpan,
  type Sampler,
  SimpleSpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace";
import { type Client, type ClientOptions, createClient, type WarifuEvent } from "../../src/index.js";
import { tracing } from "../../src/otel.js";
import { createMemoryServer, type MemoryServer } from "../../src/testing.js";

/** A request that the client sent. */
export interface SentRequest {
  readonly name: string;
  readonly headers: Headers;
  /** The ID of the span that was active when it was sent. */
  readonly activeSpanId: string | undefined;
}

export class Harness {
  readonly exporter = new InMemorySpanExporter();
  readonly provider: TracerProvider;
  readonly tracer;
  readonly server: MemoryServer = createMemoryServer();
  readonly client: Client;
  readonly requests: SentRequest[] = [];
  /** Runs before a request reaches the server. */
  before: (name: string) => Promise<void> | void = () => undefined;
  /** Modifies a response before the client sees it. */
  edit: (reply: unknown) => void = () => undefined;

  /** `off` disables tracing. */
  constructor(options: ClientOptions = {}, { sampler, off }: { readonly sampler?: Sampler; readonly off?: true } = {}) {
    this.server.clock.run();
    const spanProcessors = [new SimpleSpanProcessor({ exporter: this.exporter })];
    this.provider = new TracerProvider({ spanProcessors, ...(sampler !== undefined && { sampler }) });
    this.tracer = this.provider.getTracer("test");
    const { transport, apiKey } = this.server;
    this.client = createClient({
      apiKey,
      ...(off !== true && { tracing: tracing({ tracerProvider: this.provider }) }),
      ...options,
      transport: {
        ...transport,
        unary: async (method, signal, timeoutMs, header, input, values) => {
          const activeSpanId = trace.getActiveSpan()?.spanContext().spanId;
          this.requests.push({ name: method.name, headers: new Headers(header), activeSpanId });
          if (method.name !== "GetPolicy") await this.before(method.name);
          const reply = await transport.unary(method, signal, timeoutMs, header, input, values);
          if (method.name !== "GetPolicy") this.edit(reply.message);
          return reply;
        },
      },
    });
  }

  get spans(): ReadableSpan[] {
    return this.exporter.getFinishedSpans();
  }

  spansNamed(name: string): ReadableSpan[] {
    return this.spans.filter((span) => span.name === name);
  }

  /** The only span of that name. */
  onlySpan(name: string): ReadableSpan {
    const [span, ...more] = this.spansNamed(name);
    if (span === undefined || more.length > 0) throw new Error(
      `expected one ${name} span, got: ${this.spans.map((s) => s.name).join()}`,
    );
    return span;
  }

  /** Returns the traceparent header of each request to this method. */
  traceparents(name: string): (string | null)[] {
    return this.requests.filter((t) => t.name === name).map((t) => t.headers.get("traceparent"));
  }
}

export function event(id: string): WarifuEvent {
  return { consumer: "billing", id };
}

export function idOf(span: ReadableSpan): string {
  return span.spanContext().spanId;
}

export function parentOf(span: ReadableSpan): string | undefined {
  return span.parentSpanContext?.spanId;
}

/** Returns the error type and status message of a failed span, or undefined. */
export function errorOf(span: ReadableSpan): readonly [type: Attributes[string], text: string | undefined] | undefined {
  if (span.status.code !== SpanStatusCode.ERROR) return undefined;
  return [span.attributes["error.type"], span.status.message];
}

/** Installs an async context manager, and returns a function that removes it. */
export function installContextManager(): () => void {
  if (!context.setGlobalContextManager(
    new AsyncLocalStorageContextManager().enable(),
  )) throw new Error("a context manager is already installed");
  return () => { context.disable(); };
}
