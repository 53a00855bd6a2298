package interceptor

import (
	"context"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/server/tenant"
)

// TestFresh: only keys of the store are refused, and only while too little is
// known of them; the caller is told that nothing was applied, and when to ask.
func TestFresh(t *testing.T) {
	t.Parallel()
	for _, stale := range []bool{false, true} {
		for _, stored := range []bool{false, true} {
			began := time.Unix(9, 0)
			call := &Call{Began: began, Principal: &tenant.Principal{Stored: stored}}
			served := false
			next := func(context.Context, connect.Spec, connect.ServerStream) error { served = true; return nil }
			f := Fresh(func(now time.Time) bool { return stale && now.Equal(began) })
			err := f(next)(context.WithValue(t.Context(), callKey{}, call), connect.Spec{}, nil)
			if refused := stale && stored; served == refused || (err != nil) != refused {
				t.Errorf("stale %v, stored %v: served %v, %v", stale, stored, served, err)
			}
		}
	}
	if errStale.Code() != connect.CodeUnavailable || !errStale.NotApplied() || errStale.RetryAfter() != staleRetryAfter {
		t.Errorf("%v, %v, %v", errStale.Code(), errStale.NotApplied(), errStale.RetryAfter())
	}
}
