package retry

import (
	"log/slog"
	"testing"

	"github.com/warifu/warifu/sdk/go/internal/transport"
)

// The first try may have been applied, and the circuit breaker blocks the second.
func TestRetryBlockedByTheBreakerLeavesTheOutcomeUnknown(t *testing.T) {
	t.Parallel()
	r := New(Policy{Tries: 3}, &transport.Conn{}, slog.New(slog.DiscardHandler))
	tries := []*transport.Failure{
		{Op: transport.OpClaim, Kind: transport.Unavailable, Retryable: true},
		{Op: transport.OpClaim, Kind: transport.Unavailable, NotApplied: true, Message: transport.MessageNotSent},
	}
	failure := r.Do(t.Context(), func(bool) *transport.Failure {
		next := tries[0]
		tries = tries[1:]
		return next
	})
	if failure.NotApplied || failure.Message != messageNotRetried {
		t.Errorf("failure = %+v, want an unknown outcome and messageNotRetried", failure)
	}
}
