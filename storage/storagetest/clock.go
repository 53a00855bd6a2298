package storagetest

import (
	"sync"
	"time"
)

// Start is the initial time of the suite's clocks. It is arbitrary, but late enough that
// subtracting any retention period gives a positive time.
var Start = time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC)

// Clock is a manual clock that is safe for concurrent use. Like store time, its readings have
// microsecond precision and no monotonic part.
type Clock struct {
	mu struct {
		sync.Mutex
		now time.Time
	}
}

// NewClock returns a clock set to the given time.
func NewClock(start time.Time) *Clock {
	c := &Clock{}
	c.Set(start)
	return c
}

// Now returns the clock's time.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.now
}

// Advance moves the clock by d; a negative d moves it back.
func (c *Clock) Advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.now = c.mu.now.Add(d).Truncate(time.Microsecond)
}

// Set moves the clock forward or back to t.
func (c *Clock) Set(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.now = t.UTC().Round(0).Truncate(time.Microsecond)
}
