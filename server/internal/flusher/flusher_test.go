package flusher

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Run flushes every second until its context ends after 4.5 s. The final drain hangs until drainTimeout.
func TestRunRetriesAndBoundsTheDrain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		outage := errors.New("outage")
		results := []error{outage, outage, nil, outage}
		const lifetime = 4500 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), lifetime)
		defer cancel()
		var log strings.Builder
		start, flushes := time.Now(), 0
		Run(ctx, Config{
			Name: "test", IntervalMin: time.Second, IntervalMax: time.Second,
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
			Flush: func(context.Context) error {
				flushes++
				return results[flushes-1]
			},
			Drain: func(ctx context.Context) error {
				<-ctx.Done()
				return ctx.Err()
			},
		})
		if elapsed := time.Since(start); flushes != len(results) || elapsed != lifetime+drainTimeout {
			t.Errorf("%d flushes in %v, want %d in %v", flushes, elapsed, len(results), lifetime+drainTimeout)
		}
		if got := strings.Count(log.String(), "level=WARN"); got != 3 {
			t.Errorf("want a warning for each of two outages and one for the drain:\n%s", &log)
		}
	})
}
