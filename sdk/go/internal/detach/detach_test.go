package detach

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A detached context keeps its parent's values, but not its cancellation.
func TestNearbyDeadlinesShareATimerAndOutliveTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type key struct{}
		caller, cancel := context.WithCancelCause(context.WithValue(t.Context(), key{}, "value"))
		cancel(errors.New("the caller left"))
		var d Deadlines
		defer d.Close()
		start := time.Now()
		first := d.Detach(caller, start.Add(time.Minute))
		second := d.Detach(caller, start.Add(time.Minute+time.Millisecond))
		shorter := d.Detach(caller, start.Add(time.Second))
		if first.Done() != second.Done() || first.Value(key{}) != "value" {
			t.Error("want nearby deadlines to share a Done channel and keep the caller's values")
		}
		d.Release(first)
		for _, tc := range []struct {
			ctx  *Context
			want time.Duration
		}{{shorter, time.Second}, {second, time.Minute + time.Millisecond}} {
			<-tc.ctx.Done()
			early := tc.want - time.Since(start)
			if cause := context.Cause(tc.ctx); early < 0 || early > deadlineSlack || !errors.Is(cause, context.DeadlineExceeded) {
				t.Errorf("deadline of %v: ended %v early with cause %v, want DeadlineExceeded within deadlineSlack", tc.want, early, cause)
			}
			d.Release(tc.ctx)
		}
	})
}

func TestUnusedDeadlineTimersStop(t *testing.T) {
	t.Parallel()
	var d Deadlines
	replaced := d.Detach(t.Context(), time.Now().Add(time.Hour))
	latest := d.Detach(t.Context(), time.Now().Add(2*time.Hour))
	d.Release(replaced)
	d.Release(latest)
	if replaced.Err() == nil || latest.Err() != nil {
		t.Errorf("replaced context: %v, latest: %v; want only the replaced one ended, and the latest kept for reuse", replaced.Err(), latest.Err())
	}
	if d.Close(); latest.Err() == nil {
		t.Error("close left a timer running")
	}
}
