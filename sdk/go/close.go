package warifu

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Close waits for calls in flight, including handlers run by Do. New calls return
// [ErrClosed]. To close sooner, cancel the contexts of those calls first.
//
// Close then resends pending completions, steps and releases, and reconciles unprotected runs,
// each for up to the [WithCloseTimeout] duration. Abandoned attempts share the time of the
// completions, but get at least a second. It returns an [*UnrecordedError] if
// completions remain and a [*JournaledError] if runs remain. Repeated calls return
// the same error.
//
// In observe mode, Close resends reports in place of completions, and only logs those that remain.
//
// After a consumer loop has used most of its time to stop, Close takes only the rest of that time.
func (c *Client) Close() error {
	c.closing.once.Do(func() { c.closing.err = c.close() })
	return c.closing.err
}

// close drains each queue after everything that can add to it: late responses add abandoned
// attempts, and the fallback for those adds releases.
func (c *Client) close() error {
	c.gate.close()
	limit := c.closing.start()
	if c.observer != nil {
		c.observer.close(limit.step())
	}
	unrecorded := c.pending.close(limit.step())
	if left := c.stepSaves.close(limit.step()); left != nil {
		for i := range left.Grants {
			c.stepSaves.policy.logDrop(&left.Grants[i], left.cause.Error())
		}
	}
	c.stopBackground(limit)
	c.abandoned.close(limit.abandonStep())
	c.awaitBackground(limit)
	if left := c.releases.close(limit.step()); left != nil { // not an error, because no effect can repeat
		c.log.Warn("warifu: releases were not recorded; their leases will expire", "count", len(left.Grants), "error", left.cause)
	}
	err := c.closeUnprotected(limit.step())
	c.awaitBackground(limit) // reconciling also sends abandoned attempts
	c.requests.conn.Close()
	if unrecorded != nil {
		return errors.Join(unrecorded, err)
	}
	return err
}

func (c *Client) stopBackground(limit closeLimit) {
	c.deadlines.Close()
	c.policies.stop()
	c.reconciler.queue.Stop()
	<-c.abandoned.queue.Stop()
	c.awaitBackground(limit)
}

// awaitBackground waits for the client's goroutines. At the deadline, it leaves those that wait for a
// response. They end with their request's timeout, if the process lives that long.
func (c *Client) awaitBackground(limit closeLimit) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		<-c.reconciler.queue.Stop() // first, because its round can start others
		c.background.Wait()
	}()
	var expired <-chan time.Time
	if !limit.deadline.IsZero() {
		expired = time.After(time.Until(limit.deadline))
	}
	select {
	case <-done:
	case <-expired:
	}
}

type closeState struct {
	timeout  time.Duration
	deadline atomic.Pointer[time.Time] // see clientHooks.CloseBy
	once     sync.Once
	err      error
}

// closeLimit gives each step of Close its time.
type closeLimit struct {
	timeout  time.Duration // of one step
	began    time.Time
	deadline time.Time // by which Close must return, or zero
}

func (s *closeState) start() closeLimit {
	limit := closeLimit{timeout: s.timeout, began: time.Now()}
	if deadline := s.deadline.Load(); deadline != nil && deadline.After(limit.began) {
		limit.deadline = *deadline
	}
	return limit
}

func (l closeLimit) step() time.Duration {
	if l.deadline.IsZero() {
		return l.timeout
	}
	return min(l.timeout, time.Until(l.deadline))
}

// abandonStep is what the earlier steps have left of one timeout, but at least abandonCloseMin.
func (l closeLimit) abandonStep() time.Duration {
	return min(l.step(), max(l.timeout-time.Since(l.began), abandonCloseMin))
}

// callGate counts calls in flight and rejects new ones once it is closed.
type callGate struct {
	state atomic.Int64 // twice the number of calls in flight, plus 1 when closed
	once  sync.Once
	empty chan struct{}
}

func newCallGate() *callGate { return &callGate{empty: make(chan struct{})} }

func (g *callGate) enter() bool {
	if g.state.Add(2)&1 == 0 {
		return true
	}
	g.exit()
	return false
}

// join is enter on behalf of a call in flight, so it works on a closed gate too.
func (g *callGate) join() { g.state.Add(2) }

func (g *callGate) exit() {
	if g.state.Add(-2) == 1 {
		g.once.Do(func() { close(g.empty) })
	}
}

func (g *callGate) callers() int64 { return g.state.Load() >> 1 }

// close waits for the calls in flight.
func (g *callGate) close() {
	if g.state.Or(1)&^1 == 0 {
		g.once.Do(func() { close(g.empty) })
	}
	<-g.empty
}
