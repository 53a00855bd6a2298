package warifutest

import (
	"sync"
	"time"

	"github.com/warifu/warifu/storage/storagetest"
)

// Clock is the server's fake clock. It starts at the current time, truncated to
// microseconds, and moves only through Advance, Set or Run. It is safe for concurrent use.
//
// Clients do not use this clock. After you advance it past a lease, a handler notices
// the loss at its next lease renewal.
type Clock struct {
	base *storagetest.Clock // the server's time, excluding the time elapsed since Run

	mu struct {
		sync.Mutex
		since time.Time // process time of the last Run or Set; zero while stopped
	}
}

func newClock(start time.Time) *Clock {
	return &Clock{base: storagetest.NewClock(start.Truncate(time.Microsecond))}
}

// Now returns the server's time, with microsecond precision.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.base.Now()
	if !c.mu.since.IsZero() {
		now = now.Add(time.Since(c.mu.since)).Truncate(time.Microsecond)
	}
	return now
}

// Advance moves the clock forward by d, or backward if d is negative.
func (c *Clock) Advance(d time.Duration) { c.base.Advance(d) }

// Set sets the clock to t, which may be in the past.
func (c *Clock) Set(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.base.Set(t)
	if !c.mu.since.IsZero() {
		c.mu.since = time.Now()
	}
}

// Run makes the clock advance with the process clock, which testing/synctest can
// simulate, until Stop is called. Advance and Set still work and introduce clock skew.
func (c *Clock) Run() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.since.IsZero() {
		c.mu.since = time.Now()
	}
}

// Stop freezes the clock at its current time.
func (c *Clock) Stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mu.since.IsZero() {
		c.base.Advance(time.Since(c.mu.since))
		c.mu.since = time.Time{}
	}
}
