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

func TestStoreTimeoutAtTheTimeLimitIsAPartialSweep(t *testing.T) {
	t.Parallel()
	for left, fails := range map[time.Duration]bool{-time.Microsecond: false, time.Hour: true} {
		if err := sweepFault(t.Context(), lateTimer{t.Context(), time.Now().Add(left)}, storage.ErrUnavailable); (err != nil) != fails {
			t.Errorf("with %v left: error = %v, want an error = %v", left, err, fails)
		}
	}
}
