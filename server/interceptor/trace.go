package interceptor

import (
	"context"
	"fmt"
	"iter"

	"connectrpc.com/connect/v2"
	"connectrpc.com/otelconnect"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/server/fault"
)

// Trace returns two interceptors, one to install before the RequestID interceptor and one after it.
// The first starts a span for each call, under the client's W3C trace context if there is one. The
// second sets the span's attributes. Unknown methods get no span, so clients cannot choose span
// names.
//
// Spans contain the tenant, consumer, API key ID, request ID and the error sent to the client. They
// never contain event IDs, event data or client addresses.
func Trace(methods Methods, provider trace.TracerProvider) (spans, annotate connect.ServerInterceptor, err error) {
	spans, err = otelconnect.NewServerInterceptor(
		otelconnect.WithTracerProvider(provider),
		otelconnect.WithPropagator(propagation.TraceContext{}),
		// Make the span a child of the client's span, because traces start in the SDK.
		otelconnect.WithTrustRemote(),
		otelconnect.WithoutMetrics(),
		otelconnect.WithFilter(func(_ context.Context, spec connect.Spec) bool { return methods[spec.Procedure] != nil }),
	)
	if err != nil {
		return nil, nil, fmt.Errorf("trace: %w", err)
	}
	return spans, annotateSpan, nil
}

func annotateSpan(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		err := next(ctx, spec, stream)
		span := trace.SpanFromContext(ctx)
		if !span.IsRecording() {
			return err
		}
		call := CallFrom(ctx)
		attrs := make([]attribute.KeyValue, 0, 7)
		attrs = append(attrs, attribute.String("warifu.request_id", call.RequestID))
		if p := call.Principal; p != nil {
			attrs = append(attrs, attribute.String("warifu.tenant", p.TenantName()), attribute.String("warifu.key", p.KeyID))
		}
		if call.consumer != "" {
			attrs = append(attrs, attribute.String("warifu.consumer", call.consumer))
		}
		if call.items > 0 {
			attrs = append(attrs, attribute.Int("warifu.items", call.items))
		}
		if err != nil {
			attrs = append(attrs, attribute.String("warifu.reason", fault.Of(err).Reason.String()))
		}
		span.SetAttributes(attrs...)
		return err
	}
}

const batchLinksMax = 64

// BatchTrace returns a hook for arbiter.Config.Trace. The arbiter combines concurrent calls into
// batches for the store, and the hook starts a span for each batch that contains a sampled call.
// That span is a child of the first sampled call's span, and links to the spans of the other
// sampled calls.
func BatchTrace(provider trace.TracerProvider) func(context.Context, string, iter.Seq[context.Context], int) (context.Context, func()) {
	tracer := provider.Tracer(tracerName)
	return func(ctx context.Context, action string, calls iter.Seq[context.Context], items int) (context.Context, func()) {
		var first trace.SpanContext
		var links []trace.Link
		for call := range calls {
			switch span := trace.SpanContextFromContext(call); {
			case !span.IsSampled():
			case !first.IsValid():
				first = span
			case len(links) < batchLinksMax:
				links = append(links, trace.Link{SpanContext: span})
			}
		}
		if !first.IsValid() {
			return ctx, func() {}
		}
		ctx, span := tracer.Start(trace.ContextWithSpanContext(ctx, first), "arbiter "+action,
			trace.WithLinks(links...), trace.WithAttributes(attribute.Int("warifu.items", items)))
		return ctx, func() { span.End() }
	}
}

const tracerName = "github.com/warifu/warifu/server"
