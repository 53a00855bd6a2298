// Package backoff computes retry delays and waits for them. It uses only the
// standard library, so the server, the storage drivers and the Go client can
// all share it.
package backoff

import (
	"context"
	"time"
)

// Sleep waits for d and returns nil, or returns context.Cause(ctx) if ctx is
// done first. If both are ready, either result is possible.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Exponential returns min(base·2ⁿ, limit) without overflowing. A negative n
// counts as 0. The durations must not be negative.
func Exponential(base, limit time.Duration, n int) time.Duration {
	n = max(n, 0)
	if base > limit>>n {
		return limit
	}
	return base << n
}

// Jitter interpolates linearly between two delays. A random value of 0 gives the first, and values
// near 1 approach the second, which may be the smaller one. The caller supplies the value, in
// [0,1), so that tests can control it.
func Jitter(from, to time.Duration, random float64) time.Duration {
	return from + time.Duration(random*float64(to-from))
}

// EqualJitter returns a delay between half and all of Exponential(base, limit, n),
// so that callers that failed together do not retry together. random is in [0,1).
func EqualJitter(base, limit time.Duration, n int, random float64) time.Duration {
	d := Exponential(base, limit, n)
	return Jitter(d/2, d, random)
}
