package warifu

import (
	"cmp"
	"context"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
)

// Spans record the operation, consumer and outcome. They never include event IDs, attempt IDs,
// digests or results, nor error text from a handler, server or proxy, which could contain those.

const tracerName = "github.com/warifu/warifu/sdk/go"

// WithTracerProvider enables OpenTelemetry tracing. The client creates a span for each
// call, with the steps of Do as children, and a span for each request to the server.
// Spans include consumers and decisions, but never event IDs, digests or results.
//
// A batched request's span is a child of one of its calls, preferably a sampled one,
// and links to the other sampled calls. The client propagates that trace to the
// server with W3C Trace Context, without baggage.
//
// Tracing is off by default. The client does not fall back to the global provider,
// because it creates several spans per event.
func WithTracerProvider(p trace.TracerProvider) Option {
	return optionFunc(func(c *config) {
		if c.tracer = nil; p != nil {
			c.tracer = p.Tracer(tracerName)
		}
	})
}

// span wraps a trace.Span, which is nil if tracing is off.
type span struct{ trace.Span }

func (c *Client) startSpan(ctx context.Context, op, consumer string) (context.Context, span) {
	if c.tracer == nil {
		return ctx, span{}
	}
	kind := trace.SpanKindClient
	if op == opDo {
		kind = trace.SpanKindInternal
	}
	ctx, s := c.tracer.Start(ctx, "warifu "+op, trace.WithSpanKind(kind),
		trace.WithAttributes(attribute.String("warifu.consumer", consumer)))
	return ctx, span{s}
}

func (s span) endClaim(result *Claim, err *Error) {
	if s.Span == nil {
		return
	}
	if err == nil {
		s.SetAttributes(attribute.String("warifu.decision", result.Decision.String()),
			attribute.Bool("warifu.accepted", result.Accepted), attribute.Bool("warifu.local", result.Local))
	}
	s.endCall(err)
}

func (s span) endCall(err *Error) {
	if s.Span == nil {
		return
	}
	if err != nil {
		s.fail(err)
	}
	s.End()
}

// recordDo adds Do's result to the span. The span is ended by endDo, which also runs after a panic.
func (s span) recordDo(r *Result, err error) {
	if s.Span == nil {
		return
	}
	s.SetAttributes(attribute.Bool("warifu.applied", r.Applied), attribute.Bool("warifu.replayed", r.Replayed),
		attribute.Bool("warifu.accepted", r.Accepted), attribute.Bool("warifu.unprotected", r.Unprotected))
	switch e, ownCall := err.(*Error); { //nolint:errorlint // a wrapped *Error comes from a call that the handler made, not from this Do
	case err == nil || r.Accepted:
	case ownCall:
		s.fail(e)
	default:
		s.SetStatus(codes.Error, "the handler failed")
		s.SetAttributes(attribute.String("error.type", "handler"))
	}
}

func (s span) endDo(returned bool) {
	if s.Span == nil {
		return
	}
	if !returned {
		s.SetStatus(codes.Error, "the handler panicked")
		s.SetAttributes(attribute.String("error.type", "panic"))
	}
	// End must not be deferred directly, or OpenTelemetry would record the panic's text.
	s.End()
}

// fail marks the span as failed, using only fixed strings and enum names.
func (s span) fail(e *Error) {
	text := cmp.Or(e.kindText(), "the caller's context is done")
	kind, code := e.Reason, connect.Code(0)
	switch {
	case kind != "":
	case code.UnmarshalText([]byte(e.Code)) == nil: // record only known codes, because an unknown one could be arbitrary text
		kind = e.Code
	default:
		kind = "other"
	}
	s.SetStatus(codes.Error, text)
	s.SetAttributes(attribute.String("error.type", kind), attribute.Bool("warifu.not_applied", e.NotApplied))
}
