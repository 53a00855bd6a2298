package admin

import (
	"context"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
)

// lateTimer is a context whose timer has not fired yet.
type lateTimer struct {
	context.Context //nolint:containedctx // implements context.Context
	deadline        time.Time
}

func (c lateTimer) Deadline() (time.Time, bool) { return c.deadline, true }

// sweepFault maps a sweep's error to an API error. Once the requested time limit has passed, a store
// error is no failure: it returns nil, and the caller reports the partial result.
func TestStoreTimeoutAtTheTimeLimitIsAPartialSweep(t *testing.T) {
	t.Parallel()
	// Each key is the time left until that limit.
	for left, fails := range map[time.Duration]bool{-time.Microsecond: false, time.Hour: true} {
		if err := sweepFault(t.Context(), lateTimer{t.Context(), time.Now().Add(left)}, storage.ErrUnavailable); (err != nil) != fails {
			t.Errorf("with %v left: error = %v, want an error = %v", left, err, fails)
		}
	}
}
