package transport

import (
	"context"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/propagation"
)

func interceptors(cfg *Config) []connect.ClientInterceptor {
	auth := authorize(cfg.APIKey)
	if cfg.KeyFile != nil {
		auth = authorizeFromFile(cfg.KeyFile)
	}
	if !cfg.Trace {
		return []connect.ClientInterceptor{auth}
	}
	return []connect.ClientInterceptor{auth, propagate}
}

func authorize(apiKey string) connect.ClientInterceptor {
	bearer := "Bearer " + apiKey
	return func(next connect.ClientFunc) connect.ClientFunc {
		if apiKey == "" {
			return next
		}
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			ctx, header := requestHeader(ctx)
			header.Set("Authorization", bearer)
			return next(ctx, spec)
		}
	}
}

func requestHeader(ctx context.Context) (context.Context, *connect.Header) {
	info, ok := connect.CallInfoForClientContext(ctx)
	if !ok {
		ctx, info = connect.NewClientContext(ctx)
	}
	return ctx, info.RequestHeader()
}

// propagate adds W3C Trace Context headers to each request.
func propagate(next connect.ClientFunc) connect.ClientFunc {
	return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
		ctx, header := requestHeader(ctx)
		propagation.TraceContext{}.Inject(ctx, carrier{header})
		return next(ctx, spec)
	}
}

// carrier lets a propagator write headers.
type carrier struct{ *connect.Header }

func (c carrier) Keys() []string {
	var keys []string
	for key := range c.All() {
		keys = append(keys, key)
	}
	return keys
}
