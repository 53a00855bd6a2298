package interceptor

import (
	"context"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/server/tenant"
)

// The Fresh interceptor rejects an API key that was loaded from the store when the
// server's key cache is too old. Keys from the configuration do not depend on the
// cache. The rejection is retryable and guarantees that nothing was applied.
func TestStaleKeyCacheRejectsOnlyStoredKeys(t *testing.T) {
	t.Parallel()
	for _, stale := range []bool{false, true} {
		for _, stored := range []bool{false, true} {
			start := time.Unix(9, 0)
			call := &Call{Began: start, Principal: &tenant.Principal{Stored: stored}}
			served := false
			next := func(context.Context, connect.Spec, connect.ServerStream) error { served = true; return nil }
			f := Fresh(func(now time.Time) bool { return stale && now.Equal(start) })
			err := f(next)(context.WithValue(t.Context(), callKey{}, call), connect.Spec{}, nil)
			if refused := stale && stored; served == refused || (err != nil) != refused {
				t.Errorf("stale %v, stored %v: served = %v, err = %v, want a rejection only if both are true", stale, stored, served, err)
			}
		}
	}
	if errStale.Code() != connect.CodeUnavailable || !errStale.NotApplied() || errStale.RetryAfter() != staleRetryAfter {
		t.Errorf("code, not applied, retry after = %v, %v, %v, want unavailable, true, staleRetryAfter", errStale.Code(), errStale.NotApplied(), errStale.RetryAfter())
	}
}
