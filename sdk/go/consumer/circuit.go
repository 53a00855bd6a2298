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

// Repeated handler failures may mean that a dependency is down, or just that some messages are bad
// ("poison"). When several events fail in a row, the circuit breaker opens: consumption pauses, and
// failures stop counting towards Config.MaxAttempts. Single messages ("probes") still run at
// intervals, and the first success ends the pause.

const (
	// outageEvents is how many events must fail, with no success between them, to start a pause.
	outageEvents = 3
	// A pause has a time limit, after which failures count towards MaxAttempts again. Unless
	// Config.MaxPause is set, the limit is pausePerEvent × Config.RetryDelay for each failed event.
	// A few poison messages thus cause a short pause, and an outage that fails many events a long
	// one.
	pausePerEvent = 60
	// slowProbe multiplies the probe interval if the handler reported an outage (a probe would
	// probably fail) or failed with an unknown outcome (a probe could repeat an effect).
	slowProbe = 5
)

// circuit is the handler's circuit breaker. It probes with new messages as well as failed ones,
// because retrying only poison messages would look like an endless outage.
type circuit struct {
	cfg   *Config
	clock atomic.Int64  // a logical clock that orders the starts of attempts
	turn  chan struct{} // a lock, held for the message that probes next

	mu struct {
		sync.Mutex
		healthyAt int64     // logical start time of the latest successful attempt
		workedAt  time.Time // the same in real time
		streak    int       // identifies the current streak of failures; each success starts a new one
		events    int       // how many events have failed in this streak
		first     []string  // IDs of the streak's first outageEvents events, so that duplicates count once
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
	wasAtFault  bool // in an earlier delivery
	inPause     bool // its latest failure happened during a pause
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

func (c *circuit) succeeded(start int64, startedAt time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reset(start); startedAt.After(c.mu.workedAt) {
		c.mu.workedAt = startedAt
	}
}

// workedSince reports whether an attempt that started after t has succeeded.
func (c *circuit) workedSince(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.workedAt.After(t)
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
	h.inPause = false
	if c.cfg.MaxPause < 0 && !unavailable {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	h.firstStreak = cmp.Or(h.firstStreak, m.streak)
	// The message itself is at fault if the handler has worked for a later message in the meantime.
	// Either this message failed both before and after that success, or it hung until its timeout
	// while the later one succeeded.
	h.atFault = h.wasAtFault || h.start <= m.healthyAt && (h.firstStreak != m.streak || errors.Is(err, ErrHandlerTimeout))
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
	h.inPause = true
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

// awaitProbe waits before a message is retried. It normally sleeps for d. During a pause, it waits
// for the message's turn to probe, or for the pause to end.
func (j *job) awaitProbe(ctx context.Context, d time.Duration) {
	state := j.circuit.state()
	if state.resumed == nil {
		if !j.history.inPause { // otherwise the pause has just ended, so the retry is due
			j.wait(ctx, d, nil)
		}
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
