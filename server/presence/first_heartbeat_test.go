package presence

import (
	"context"
	"slices"
	"testing"
	"time"
)

func TestOnlyTheFirstHeartbeatIsRetriedEarly(t *testing.T) {
	t.Parallel()
	w := newWorld()
	w.down = true
	var waits []time.Duration
	p, err := New(Config{Notes: w, ID: "a", Report: func() Report { return Report{} }, Pause: func(_ context.Context, d time.Duration) error {
		waits = append(waits, d)
		if w.down = len(waits) != 2; len(waits) == 4 {
			return context.Canceled
		}
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Run(t.Context()); err != nil || !slices.Equal(waits, []time.Duration{50 * time.Millisecond, 100 * time.Millisecond, Every, Every}) {
		t.Errorf("waits = %v, %v", waits, err)
	}
}
