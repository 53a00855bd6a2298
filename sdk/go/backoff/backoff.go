// Package backoff forwards to Warifu's internal retry delays.
//
// Deprecated: This package is an implementation detail and remains only for compatibility.
package backoff

import (
	"context"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

// Sleep waits for d, or returns context.Cause(ctx) if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) error { return backoff.Sleep(ctx, d) }

// Exponential returns min(base·2ⁿ, limit).
func Exponential(base, limit time.Duration, n int) time.Duration {
	return backoff.Exponential(base, limit, n)
}

// Jitter maps a random value in [0,1) linearly to a delay between the two given durations.
func Jitter(from, to time.Duration, random float64) time.Duration {
	return backoff.Jitter(from, to, random)
}
