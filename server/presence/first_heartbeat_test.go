package presence

import (
	"context"
	"slices"
	"testing"
	"time"
)

func TestOnlyTheFirstHeartbeatIsRetriedEarly(t *testing.T) {
	t.Parallel()
	w := newFixture()
	w.down = true
	var waits []time.Duration
	p, err := New(Config{Notes: w, ID: "a", Report: func() Report { return Report{} }, Pause: func(_ context.Context, d time.Duration) error {
		waits = append(waits, d)
		// The third heartbeat succeeds, and the fourth fails again.
		if w.down = len(waits) != 2; len(waits) == 4 {
			return context.Canceled
		}
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Run(t.Context()); err != nil || !slices.Equal(waits, []time.Duration{50 * time.Millisecond, 100 * time.Millisecond, Every, Every}) {
		t.Errorf("waits = %v (error %v), want 50ms, 100ms, and then the regular interval twice", waits, err)
	}
}
