package sweep

import (
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/storage"
)

const (
	// keepUpFactor is how much faster than keys expire they are deleted: what lies
	// behind shrinks while nothing is in the way.
	keepUpFactor = 1.5
	// rateMin, in rows per second, is the least rate whatever the traffic: rows
	// come to lie about for ever otherwise. rateFree is the least while there is
	// nothing to yield to.
	rateMin, rateMinIdle = 100, 1000
	// catchUp is the time in which a backlog is cleared while traffic has room.
	// clearingMax, in rows per second, bounds what a backlog adds to the rate.
	catchUp, clearingMax = 2 * time.Hour, 50_000
	// A step is stepMin to stepMax candidates. It grows by stepMore while it
	// takes no longer than stepFast, and is halved when it takes longer than
	// stepSlow: a step holds locks, or a writer's turn, for that long.
	stepMin, stepMax   = 100, storage.SweepLimitMax
	stepIncrement      = 100
	stepFast, stepSlow = 50 * time.Millisecond, 250 * time.Millisecond
	// waitMax bounds the wait behind a step, so that a change of the load is
	// noticed.
	waitMax = time.Second
	// lateMax bounds the burst that makes up for lost time.
	lateMax = time.Second
	// backoffMin is the wait behind a step that failed; it doubles with each that
	// follows, up to failMax. After failsMax of them the shard is left alone.
	backoffMin, backoffMax = time.Second, 16 * time.Second
	failsMax               = 5
)

// load is what a rate is derived from.
type load struct {
	expiring float64       // keys that expire, or are claimed, per second; 0: not known
	lag      time.Duration // for how long the oldest due key has been due
	stored   int64         // keys in all; below 0: not known
	window   time.Duration // in which any backlog has to be gone
	busy     bool          // traffic has no room to spare
}

// backlog is about how many keys are due. Where nothing is known of how many
// expire, it is the most that it can be.
func (l *load) backlog() float64 {
	switch {
	case l.lag <= 0:
		return 0
	case l.expiring > 0:
		return l.expiring * l.lag.Seconds()
	}
	return float64(max(l.stored, 0))
}

// rate is how many candidates per second may be looked at. It keeps up with what
// expires, and the rest of the rate grows with the backlog. While traffic has no
// room, it only clears the backlog within one window: then the backlog grows until
// it is one window old, where that rate equals what comes in.
func (l *load) rate() float64 {
	if l.busy {
		return max(min(l.backlog()/l.window.Seconds(), l.expiring+clearingMax), rateMin)
	}
	clearing := min(l.backlog()/min(l.window, catchUp).Seconds(), clearingMax)
	return max(keepUpFactor*l.expiring, l.expiring+clearing, rateMinIdle)
}

// pace is how a sweep goes on. Its zero value begins small.
type pace struct {
	size  int // candidates of the next step
	fails int // steps that failed, one after the other
	// late is how far slow steps and overlong waits have put the sweep behind its
	// rate, at most lateMax. The next waits are shorter by that much.
	late time.Duration
}

// limit is how many candidates the next step looks at: no more than one second's
// worth, so that slow rates are even.
func (p pace) limit(rate float64) int {
	return min(max(p.size, stepMin), max(stepMin, int(rate)))
}

// succeeded is the pace behind a step that looked at n candidates, and how long
// to wait before the next one.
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

// failed is the pace behind a step that failed, and how long to wait; more is
// false where the shard is to be left alone for now.
func (p pace) failed() (next pace, wait time.Duration, more bool) {
	p.size = max(p.size/2, stepMin)
	wait = backoff.Exponential(backoffMin, backoffMax, p.fails)
	if p.fails++; p.fails >= failsMax {
		p.fails = 0
		return p, 0, false
	}
	return p, wait, true
}
