package warifu

import (
	"testing"

	"go.opentelemetry.io/otel/trace/noop"
)

// Measures only the span and policy bookkeeping of a call, with tracing off and on.
func BenchmarkTracing(b *testing.B) {
	measure := func(b *testing.B, c *Client) {
		b.Helper()
		b.ReportAllocs()
		for b.Loop() {
			ctx, s := c.startSpan(b.Context(), opClaim, "billing")
			s.endClaim(&Claim{Decision: Granted}, nil)
			_, s = c.startSpan(ctx, opDo, "billing")
			s.recordDo(&Result{}, nil)
			s.endDo(true)
			c.policies.use("billing")
		}
	}
	for name, opts := range map[string][]Option{"off": nil, "on": {WithTracerProvider(noop.NewTracerProvider())}} {
		b.Run(name, func(b *testing.B) {
			c, err := New("http://127.0.0.1:1", append(opts, WithAPIKey("k"))...)
			if err != nil {
				b.Fatal(err)
			}
			c.policies.entries.Store(&map[string]*policyEntry{"billing": {}})
			measure(b, c)
			if err := c.Close(); err != nil {
				b.Error(err)
			}
		})
	}
}
