package sweep

import (
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage"
)

// The sweep works through each shard of the store in steps. A step is one store call, which examines a
// batch of possibly expired records ("candidates"). This file chooses the size of the steps and the
// delay between them.

const (
	// keepUpFactor is the lowest ratio of sweep rate to expiry rate while the server is not busy.
	// It exceeds 1 so that a backlog shrinks.
	keepUpFactor = 1.5
	// The lowest sweep rates, in rows per second, on a busy and on an idle server. Without a
	// minimum, constant traffic would leave expired rows forever.
	rateMin, rateMinIdle = 100, 1000
	// catchUp is the target time to clear a backlog when the server is not busy. clearingMax, in
	// rows per second, limits how much a backlog adds to the rate.
	catchUp, clearingMax = 2 * time.Hour, 50_000
	// A step examines stepMin to stepMax candidates. Steps hold locks that block writers, so the
	// size grows only after a step faster than stepFast, and halves after one slower than stepSlow.
	stepMin, stepMax   = 100, storage.SweepLimitMax
	stepIncrement      = 100
	stepFast, stepSlow = 50 * time.Millisecond, 250 * time.Millisecond
	// waitMax limits the delay between steps, so that the sweep notices load changes.
	waitMax = time.Second
	// lateMax limits how much lost time the sweep makes up for, and thus the burst of steps after a
	// stall.
	lateMax = time.Second
	// The delay after a failed step doubles from backoffMin to backoffMax. After failsMax
	// consecutive failures, the shard is skipped until the next pass.
	backoffMin, backoffMax = time.Second, 16 * time.Second
	failsMax               = 5
)

// load holds the inputs to the sweep rate.
type load struct {
	expiring float64       // estimated keys that expire per second; 0 if unknown
	lag      time.Duration // how long the oldest deletable key has been waiting
	stored   int64         // total keys; negative if unknown
	window   time.Duration // time allowed to clear any backlog
	busy     bool          // the server has no spare capacity
}

// backlog estimates the number of deletable keys. If the expiry rate is unknown, it assumes that
// all stored keys are deletable.
func (l *load) backlog() float64 {
	switch {
	case l.lag <= 0:
		return 0
	case l.expiring > 0:
		return l.expiring * l.lag.Seconds()
	}
	return float64(max(l.stored, 0))
}

// rate returns how many candidates to examine per second. Normally that is the expiry rate plus a
// part of the backlog. A busy server sweeps only at backlog / l.window. It falls behind at first,
// but the growing backlog raises that rate until it equals the expiry rate.
func (l *load) rate() float64 {
	if l.busy {
		return max(min(l.backlog()/l.window.Seconds(), l.expiring+clearingMax), rateMin)
	}
	clearing := min(l.backlog()/min(l.window, catchUp).Seconds(), clearingMax)
	return max(keepUpFactor*l.expiring, l.expiring+clearing, rateMinIdle)
}

// pace adapts the step size and the delay between steps. The zero value starts at stepMin.
type pace struct {
	size  int // candidates in the next step
	fails int // consecutive failed steps
	// late is how far the sweep is behind schedule, because of slow steps or oversleeping. It is
	// subtracted from the next delays.
	late time.Duration
}

// limit returns the next step's size. It is capped at one second's worth of candidates, so that a
// low rate does not run in bursts.
func (p pace) limit(rate float64) int {
	return min(max(p.size, stepMin), max(stepMin, int(rate)))
}

// succeeded returns the new pace and the delay after a step that examined n candidates.
func (p pace) succeeded(n int, took time.Duration, rate float64) (next pace, wait time.Duration) {
	p.fails, p.size = 0, max(p.size, stepMin)
	switch {
	case took > stepSlow:
		p.size = max(p.size/2, stepMin)
	case took <= stepFast:
		p.size = min(p.size+stepIncrement, stepMax)
	}
	due := time.Duration(float64(n) / rate * float64(time.Second))
	wait = due - max(took, 0) - p.late
	p.late = min(max(-wait, 0), lateMax)
	return p, min(max(wait, 0), waitMax)
}

// failed returns the new pace and the delay after a failed step. It returns false if the caller
// should stop retrying the shard.
func (p pace) failed() (next pace, wait time.Duration, more bool) {
	p.size = max(p.size/2, stepMin)
	wait = backoff.Exponential(backoffMin, backoffMax, p.fails)
	if p.fails++; p.fails >= failsMax {
		p.fails = 0
		return p, 0, false
	}
	return p, wait, true
}
