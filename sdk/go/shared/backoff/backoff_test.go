package backoff_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

func TestSleepEndsEarlyWithTheContextsCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("shutting down")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 3*time.Second, cause)
		defer cancel()
		start := time.Now()
		if err := backoff.Sleep(ctx, time.Second); err != nil || time.Since(start) != time.Second {
			t.Errorf("full sleep: got %v at %v, want nil at 1s", err, time.Since(start))
		}
		if err := backoff.Sleep(ctx, time.Hour); !errors.Is(err, cause) || time.Since(start) != 3*time.Second {
			t.Errorf("interrupted sleep: got %v at %v, want the cause at 3s", err, time.Since(start))
		}
	})
}

func TestExponentialDoublesUpToTheLimitWithoutOverflow(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		base, limit time.Duration
		n           int
		want        time.Duration
	}{
		{time.Second, time.Minute, -1, time.Second},
		{time.Second, time.Minute, 0, time.Second},
		{time.Second, time.Minute, 5, 32 * time.Second},
		{time.Second, time.Minute, 6, time.Minute},
		{time.Second, time.Minute, math.MaxInt, time.Minute},
		{time.Hour, time.Minute, 0, time.Minute},
		{time.Second, math.MaxInt64, 40, math.MaxInt64},
		{3, 7, 1, 6},
		{0, time.Minute, 100, 0},
	} {
		if got := backoff.Exponential(c.base, c.limit, c.n); got != c.want {
			t.Errorf("Exponential(%v, %v, %d) = %v, want %v", c.base, c.limit, c.n, got, c.want)
		}
	}
}

func TestJitterInterpolatesBetweenItsBounds(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		from, to time.Duration
		random   float64
		want     time.Duration
	}{
		{time.Second, 5 * time.Second, 0, time.Second},
		{time.Second, 5 * time.Second, 0.25, 2 * time.Second},
		{5 * time.Second, time.Second, 0.25, 4 * time.Second},
		{time.Second, time.Second, 0.5, time.Second},
	} {
		if got := backoff.Jitter(c.from, c.to, c.random); got != c.want {
			t.Errorf("Jitter(%v, %v, %v) = %v, want %v", c.from, c.to, c.random, got, c.want)
		}
	}
}
