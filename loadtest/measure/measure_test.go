package measure

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestLoopCountsOnlyOperationsThatEndInTheWindow(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	synctest.Test(t, func(t *testing.T) {
		plan := Plan{Callers: 4, Warm: 95 * time.Millisecond, Window: time.Second}
		s, err := Loop(t.Context(), plan, func(context.Context, int) (int, error) {
			time.Sleep(10 * time.Millisecond) // virtual time
			return 3, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		// 4 callers make 100 calls each in the window, and each call reports 3 operations.
		if want := int64(4 * 100 * 3); s.Ops != want {
			t.Errorf("ops = %d, want %d", s.Ops, want)
		}
		if s.Seconds != 1 || s.Rate() != 1200 {
			t.Errorf("%v s, %v/s; want 1 s, 1200/s", s.Seconds, s.Rate())
		}
		if s.P50 != 10_000 || s.P99 != 10_000 {
			t.Errorf("p50 %v, p99 %v; want 10000 µs", s.P50, s.P99)
		}
	})
}

// The planned window is 1 s, and Loop extends it by at most firstOpTimeout.
func TestLoopExtendsAnEmptyWindowUntilAnOperationEnds(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	for _, c := range []struct {
		takes, window time.Duration
		ops           int64
	}{
		{takes: 7 * time.Second, window: 7 * time.Second, ops: 1},
		{takes: firstOpTimeout + 2*time.Second, window: firstOpTimeout + time.Second, ops: 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, err := Loop(t.Context(), Plan{Callers: 1, Window: time.Second}, func(context.Context, int) (int, error) {
				time.Sleep(c.takes) // virtual time
				return 1, nil
			})
			if err != nil || s.Ops != c.ops || s.Seconds != c.window.Seconds() {
				t.Errorf("operations of %s: %d counted in %v s, %v; want %d in %s", c.takes, s.Ops, s.Seconds, err, c.ops, c.window)
			}
		})
	}
}

func TestLoopReturnsOperationContextAndProcessErrors(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	broken := errors.New("broken")
	plan := Plan{Callers: 8, Window: time.Hour}
	_, err := Loop(t.Context(), plan, func(ctx context.Context, caller int) (int, error) {
		if caller == 5 {
			return 0, broken
		}
		<-ctx.Done() // the failure must cancel the other callers
		return 0, ctx.Err()
	})
	if !errors.Is(err, broken) {
		t.Errorf("error = %v, want the operation's", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Loop(ctx, plan, func(context.Context, int) (int, error) { return 1, nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("error = %v, want that of the context", err)
	}
	for _, plan := range []Plan{{Callers: 1, ServerPID: 1 << 30}, {Callers: 1, DatabasePID: 1 << 30}} {
		if _, err := Loop(t.Context(), plan, func(context.Context, int) (int, error) { return 1, nil }); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("error = %v, want ErrNotExist for an unknown PID", err)
		}
	}
}
