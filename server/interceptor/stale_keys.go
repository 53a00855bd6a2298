package interceptor

import (
	"context"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
)

// staleRetryAfter is short, because a retry may reach a server whose API key cache is current.
const staleRetryAfter = time.Second

var errStale = fault.New(warifuv1.Reason_REASON_STORE_UNAVAILABLE,
	"this server's tenant and key cache is out of date and may hold revoked keys; nothing was applied; retry on another server or after retry_after").After(staleRetryAfter)

// Fresh rejects API keys from the registry while the key cache is stale, because they may have been
// revoked. Keys from the configuration file still work. It must follow Authenticate.
func Fresh(stale func(now time.Time) bool) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			call := CallFrom(ctx)
			if call.Principal.Stored && stale(call.Began) {
				return errStale
			}
			return next(ctx, spec, stream)
		}
	}
}
