package arbiter

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// doneCountingContext counts the calls of Done.
type doneCountingContext struct {
	context.Context //nolint:containedctx // it is a context
	doneCalls       atomic.Int64
}

func (l *doneCountingContext) Done() <-chan struct{} {
	l.doneCalls.Add(1)
	return l.Context.Done()
}

// Done allocates a channel, so a call watches its context only after contextWatchDelay.
// A cancellation is therefore noticed at most that late.
func TestFastCallDoesNotWatchItsContext(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name                                      string
		storeLatency, callerTimeout, wantDuration time.Duration
		wantDoneCalls                             int64
		decision                                  claim.Decision
	}{
		{"returns before the delay", contextWatchDelay - 1, time.Hour, contextWatchDelay - 1, 0, claim.Granted},
		{"returns after the delay", contextWatchDelay + 1, time.Hour, contextWatchDelay + 1, 1, claim.Granted},
		{"times out before the delay", time.Second, contextWatchDelay / 2, contextWatchDelay, 1, claim.Undecided},
		{"times out after the delay", time.Second, 3 * contextWatchDelay, 3 * contextWatchDelay, 1, claim.Undecided},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t)
			r.store.onCall(func(context.Context, string) error { time.Sleep(row.storeLatency); return nil })
			caller, cancel := context.WithTimeout(t.Context(), row.callerTimeout)
			defer cancel()
			ctx := &doneCountingContext{Context: caller}
			start := time.Now()
			got := r.ClaimOne(ctx, claimRequest("order", 1))
			if took := time.Since(start); took != row.wantDuration || got.Decision != row.decision || got.Failed() != (row.decision == claim.Undecided) {
				t.Errorf("%s: %+v after %v, want %v after %v", row.name, got, took, row.decision, row.wantDuration)
			}
			if n := ctx.doneCalls.Load(); n != row.wantDoneCalls {
				t.Errorf("%s: Done was called %d times, want %d", row.name, n, row.wantDoneCalls)
			}
		})
	}
}
