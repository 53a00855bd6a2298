// Package flusher periodically writes buffered statistics to the store.
package flusher

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// drainTimeout bounds how long statistics can delay a shutdown.
const drainTimeout = 5 * time.Second

// Config describes one buffer. All fields are required.
type Config struct {
	Name string // identifies the buffer in log messages
	// The time between flushes is chosen at random from this range, so that servers do not keep
	// updating the same rows at the same moment.
	IntervalMin, IntervalMax time.Duration
	// Flush stores a bounded part of the buffer. After an error, it keeps the unstored data.
	Flush func(context.Context) error
	// Drain stores the whole buffer.
	Drain  func(context.Context) error
	Logger *slog.Logger
}

// Run calls Flush after every interval until ctx is done, and then calls Drain.
// It logs only the first of consecutive failures.
func Run(ctx context.Context, cfg Config) {
	failing := false
	for backoff.Sleep(ctx, backoff.Jitter(cfg.IntervalMin, cfg.IntervalMax, rand.Float64())) == nil {
		err := cfg.Flush(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			cfg.Logger.WarnContext(ctx, "cannot update statistics; retrying", "statistics", cfg.Name, "error", err)
		}
		failing = err != nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()
	if err := cfg.Drain(ctx); err != nil {
		cfg.Logger.WarnContext(ctx, "stopping without storing the latest statistics", "statistics", cfg.Name, "error", err)
	}
}
