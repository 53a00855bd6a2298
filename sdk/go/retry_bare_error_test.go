package warifu

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect/v2"
)

// Connect reports a bare HTTP 400 as an internal error without details.
func TestClaimIsResentAfterAnInternalErrorWithoutAReason(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		var failed atomic.Bool
		f.setBeforeRPC(func(_ context.Context, method string) error {
			if method != "GetPolicy" && !failed.Swap(true) {
				return connect.NewError(connect.CodeInternal, "400 Bad Request")
			}
			return nil
		})
		if claimed, err := c.Claim(t.Context(), event("e")); err != nil || claimed.Decision != Granted || !failed.Load() {
			t.Errorf("got %v, %v; want a grant after one failure", claimed.Decision, err)
		}
	})
}
