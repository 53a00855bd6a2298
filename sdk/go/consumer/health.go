package consumer

import (
	"errors"
	"fmt"
	"net/http"
	"time"
)

// ErrStalled is the error of [Consumer.Health].
var ErrStalled = errors.New("hung handlers have stopped the consumer")

// Health returns [ErrStalled] if hung handlers have kept the consumer from taking messages for
// Config.StallTimeout. Only a restart frees them. It returns nil while the consumer waits for Warifu,
// the broker or a failing handler, and when Run is not running.
//
// The consumer counts as stopped while it has no room for a message and no handler returns. Hung
// configured functions count too. So 15 hung handlers of 16 pass the check, and one hung OrderKey
// call fails it. The check cannot tell a hung handler from one that waits for a silent database.
func (c *Consumer) Health() error {
	l := c.running.Load()
	if l == nil {
		return nil
	}
	if since := l.stalledSince.Load(); since != nil && time.Since(*since) >= c.cfg.StallTimeout {
		return fmt.Errorf("consumer %s: %w for %s; restart the worker, and set HandlerTimeout", c.cfg.Name, ErrStalled, time.Since(*since).Round(time.Second))
	}
	return nil
}

// HealthHandler serves [Consumer.Health] for a liveness probe: status 200, or 503 with the error.
func (c *Consumer) HealthHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := c.Health(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
}

// observeStall takes one sample. The loop is stalled while it has no room for a message, no handler
// returns, and the user's code is the reason. It returns the number of finished runs for the next call.
func (l *loop) observeStall(inUserCode bool, runsBefore int64) (runs int64) {
	runs, source := l.handlerRuns.Load(), l.subscribers[0]
	// Small batches can hold every slot long before the window is full.
	noRoom := source.window.full() || l.cfg.BatchSize > 1 && len(l.handlers) == cap(l.handlers)
	if now := time.Now(); runs == runsBefore && (inUserCode && noRoom || source.keyStart.Load() != nil) {
		l.stalledSince.CompareAndSwap(nil, &now)
	} else {
		l.stalledSince.Store(nil)
	}
	return runs
}
