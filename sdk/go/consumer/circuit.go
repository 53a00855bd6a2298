package consumer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// outageEvents is how many events must fail, with no success between them, to pause the loop.
	outageEvents = 3
	// By default, a pause lasts at most pausePerEvent times RetryDelay for each failed event. Many
	// failures are probably an outage, but a few can be poison messages on a quiet queue.
	pausePerEvent = 60
	// slowProbe is the probe interval, in RetryDelays, when a probe is costly or unlikely to succeed.
	slowProbe = 5
)

// circuit is the handler's circuit breaker. An outage and a run of poison messages look the
// same until an event succeeds, so an open circuit probes with both held and new messages.
type circuit struct {
	cfg   *Config
	clock atomic.Int64  // a logical clock that orders the starts of attempts
	turn  chan struct{} // held by the job that probes next

	mu struct {
		sync.Mutex
		healthyAt int64    // the latest start of a successful attempt
		streak    int      // the number of the current run of failures; each success starts a new one
		events    int      // how many events have failed in this streak
		first     []string // the IDs of the first of those events, so that duplicates count once
		openedAt  time.Time
		state     circuitState
	}
}

type circuitState struct {
	resumed  chan struct{} // closed when the pause ends; nil if there is no pause
	interval time.Duration // the time between probes
	cause    error
}

// history is the circuit's state for one message.
type history struct {
	start       int64 // logical time of its first failed attempt; before any failure, when it became runnable
	firstStreak int
	streak      int  // the latest streak in which it failed
	atFault     bool // a later message has succeeded, so this one's failures do not indicate an outage
}

func newCircuit(cfg *Config) *circuit {
	c := &circuit{cfg: cfg, turn: make(chan struct{}, 1)}
	c.mu.streak = 1
	return c
}

func (c *circuit) now() int64 { return c.clock.Add(1) }

func (c *circuit) state() circuitState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.state
}

func (c *circuit) succeeded(start int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reset(start)
}

func (c *circuit) reset(healthyAt int64) {
	if c.mu.state.resumed != nil {
		close(c.mu.state.resumed)
	}
	c.mu.healthyAt = max(c.mu.healthyAt, healthyAt)
	c.mu.streak++
	c.mu.events, c.mu.first, c.mu.state = 0, nil, circuitState{}
}

// failed records a handler failure, and reports whether it counts towards MaxAttempts.
func (c *circuit) failed(h *history, id string, err error, outcomeUnknown bool) bool {
	unavailable := isUnavailable(err)
	if c.cfg.MaxPause < 0 && !unavailable {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	h.firstStreak = cmp.Or(h.firstStreak, m.streak)
	// Blame the message if a later one succeeded between two of its failures, or while its handler
	// was hanging.
	h.atFault = h.start <= m.healthyAt && (h.firstStreak != m.streak || errors.Is(err, ErrHandlerTimeout))
	if !h.atFault && h.streak != m.streak && !slices.Contains(m.first, id) {
		h.streak = m.streak
		if m.events++; m.events <= outageEvents {
			m.first = append(m.first, id)
		}
	}
	switch {
	case m.events < outageEvents:
		return !unavailable
	case m.state.resumed == nil:
		m.state.resumed, m.openedAt = make(chan struct{}), time.Now()
	case !unavailable && pauseExpired(c.cfg, m.events, time.Since(m.openedAt)):
		c.reset(c.now())
		return true
	}
	m.state.cause, m.state.interval = err, c.cfg.RetryDelay
	if unavailable || outcomeUnknown {
		m.state.interval *= slowProbe
	}
	return false
}

func pauseExpired(cfg *Config, events int, paused time.Duration) bool {
	if cfg.MaxPause > 0 {
		return paused >= cfg.MaxPause
	}
	return paused/time.Duration(events*pausePerEvent) >= cfg.RetryDelay
}

// awaitProbe sleeps for d, or until it is this job's turn to probe an open circuit.
func (j *job) awaitProbe(ctx context.Context, d time.Duration) {
	state := j.circuit.state()
	if state.resumed == nil {
		j.wait(ctx, d, nil)
		return
	}
	j.stats.paused.Add(1)
	defer j.stats.paused.Add(-1)
	select {
	case j.circuit.turn <- struct{}{}:
		defer func() { <-j.circuit.turn }()
	case <-state.resumed:
	case <-j.Revoked:
	case <-ctx.Done():
	}
	j.wait(ctx, state.interval, state.resumed)
}
