// Package storetime derives store time from readings of a wall clock, which is the machine's or the
// database's. After a large jump the wall clock is "suspect": store time ignores it and advances
// with the monotonic clock.
//
// A forward jump is accepted once the clock has run steadily, or when an operator confirms it.
// Until then, expiry checks use store time, while new writes are timestamped by the wall clock so
// that they do not expire early if the jump is accepted. After a backward jump, store time itself
// may be wrong, so stores decide no claims. Only an operator can accept a backward jump.
package storetime

import (
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// JumpMax is how far a clock may differ from elapsed monotonic time before
	// it is suspect.
	JumpMax = time.Hour
	// SteadyMin is how long a clock must run steadily after a forward jump to be trusted again.
	SteadyMin = 10 * time.Minute
	// StartSteadyMin replaces SteadyMin for a jump between a store's shutdown and its next start.
	// That is usually just downtime, so the wait is short.
	StartSteadyMin = time.Minute
)

// Clock computes store time. If the wall clock steps back a little, store time stays at its highest
// value so far. After a large jump, store time continues from the last trusted reading, so that a
// wrong clock expires nothing early. A Clock is safe for concurrent use.
type Clock struct {
	monotonic func() time.Duration // nil disables jump detection

	mu struct {
		sync.Mutex
		now     claim.Time    // the latest store time returned
		trusted claim.Time    // the last trusted reading
		mono    time.Duration // monotonic time at the last trusted reading
		suspect bool
		since   time.Duration // monotonic time at which the jump was seen
		jumped  time.Duration // size of the jump when it was first seen
		started bool
		gap     bool          // the jump was seen at startup, so it may be downtime
		credit  time.Duration // subtracted from SteadyMin for a jump in the first reading after Resume
	}
}

// New returns a clock. monotonic returns the time elapsed since any fixed point. Nil disables jump
// detection.
func New(monotonic func() time.Duration) *Clock { return &Clock{monotonic: monotonic} }

// Read converts a wall clock reading to store time, and reports whether the wall clock is suspect.
func (c *Clock) Read(reading claim.Time) (now claim.Time, suspect bool) {
	r := c.Observe(reading)
	return r.Now, r.Suspect()
}

// Observe is like Read, but also returns how far a suspect wall clock is from store time.
func (c *Clock) Observe(reading claim.Time) Reading {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	if c.monotonic == nil {
		m.now = max(m.now, reading)
		return Reading{Now: m.now}
	}
	m.now = max(m.now, c.check(reading, c.monotonic()))
	if offset := reading.Sub(m.now); m.suspect || offset < -claim.SkewMax {
		return Reading{Now: m.now, Offset: offset}
	}
	return Reading{Now: m.now}
}

// check updates the jump state. It returns the reading if it is trusted, or else the time expected
// from the monotonic clock.
func (c *Clock) check(reading claim.Time, mono time.Duration) claim.Time {
	m := &c.mu
	if !m.started {
		m.started = true
		m.trusted, m.mono = reading, mono
		return reading
	}
	expected := m.trusted.Add(mono - m.mono)
	if m.now > expected && m.now.Sub(reading) > JumpMax { // several small steps back have added up to a jump
		expected, m.trusted, m.mono = m.now, m.now, mono
	}
	ahead, credit := reading.Sub(expected), m.credit
	m.credit = 0
	if ahead.Abs() <= JumpMax {
		m.suspect = false
		m.trusted, m.mono = reading, mono
		return reading
	}
	if !m.suspect || (ahead-m.jumped).Abs() > JumpMax { // a new jump
		m.suspect, m.since, m.jumped, m.gap = true, mono-credit, ahead, credit > 0
	}
	if ahead > 0 && mono-m.since >= SteadyMin {
		m.suspect = false
		m.trusted, m.mono = reading, mono
		return reading
	}
	return expected
}

// Bounds let a SQL statement convert the database's clock to store time. See Bounds.Hold.
type Bounds struct {
	Low      claim.Time // lower limit of store time
	Expected claim.Time // the time according to the monotonic clock; 0 disables jump detection
}

// Bounds returns the bounds for a reading that is taken now.
func (c *Clock) Bounds() Bounds {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := Bounds{Low: c.mu.now}
	if c.monotonic != nil && c.mu.started {
		b.Expected = c.mu.trusted.Add(c.monotonic() - c.mu.mono)
	}
	return b
}

// Hold converts a clock reading to store time by keeping it within the bounds. In SQL:
//
//	greatest(low, CASE WHEN now() NOT BETWEEN expected - INTERVAL '1 hour' AND expected + INTERVAL '1 hour' THEN expected ELSE now() END)
func (b Bounds) Hold(reading claim.Time) claim.Time {
	if b.Expected != 0 && reading.Sub(b.Expected).Abs() > JumpMax {
		reading = b.Expected
	}
	return max(b.Low, reading)
}

// Confirm makes the clock trust its next reading.
func (c *Clock) Confirm() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.started = false
	c.mu.suspect = false
}

// Resume continues from the store time that was saved before a restart. If the first reading is far
// ahead of that time, the jump is accepted after steadyFor instead of SteadyMin.
func (c *Clock) Resume(last claim.Time, steadyFor time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	m.now = max(m.now, last)
	if c.monotonic != nil && last != 0 {
		m.started, m.trusted, m.mono, m.credit = true, last, c.monotonic(), SteadyMin-steadyFor
	}
}

// MayBeDowntime reports whether the suspect jump was seen at startup and will be accepted sooner
// than SteadyMin (see Resume). Such a jump may just be the time for which the store was stopped.
func (c *Clock) MayBeDowntime() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.suspect && c.mu.gap
}

// Accept trusts the given reading and sets store time to it, even if that moves store time back.
func (c *Clock) Accept(reading claim.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	m.now, m.trusted, m.suspect = reading, reading, false
	if c.monotonic != nil {
		m.started, m.mono = true, c.monotonic()
	}
}

// Adopt replaces this process's jump state with the state that all servers share. jumpSize is
// negative for a backward jump, and 0 if the reading is trusted. sinceJump is the time since the
// jump.
func (c *Clock) Adopt(reading claim.Time, jumpSize, sinceJump time.Duration) {
	if c.monotonic == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	m, mono := &c.mu, c.monotonic()
	if jumpSize > 0 && !m.suspect || m.now.Sub(reading.Add(-jumpSize)) > JumpMax {
		m.now = 0 // the store time reached so far came from a wrong clock
	}
	m.started, m.trusted, m.mono = true, reading.Add(-jumpSize), mono
	m.suspect, m.since, m.jumped = jumpSize != 0, mono-sinceJump, jumpSize
	m.now = max(m.now, m.trusted)
}

// Ahead returns the size of the jump while the clock is suspect, and else 0.
// It is negative for a jump back.
func (c *Clock) Ahead() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mu.suspect {
		return 0
	}
	return c.mu.jumped
}

// Raise sets store time to at least t.
func (c *Clock) Raise(t claim.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.now = max(c.mu.now, t)
}

// Suspect reports whether the last reading was suspect.
func (c *Clock) Suspect() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.suspect
}

// TrustsClock reports whether a conditional update (swap) of a record is safe only if the clock is
// right. That holds if it acts on an expired lease or record, or is part of a bulk change of
// expiries. Drivers reject such swaps while the clock is suspect.
func TrustsClock(kind claim.SwapKind, from claim.State) bool {
	switch kind {
	case claim.TakeOver:
		return from == claim.InProgress || from == claim.InDoubt
	case claim.BeginAnew:
		return from != claim.Forgotten
	case claim.PutInDoubt, claim.Retain, claim.Redate:
		return true
	case claim.NoSwap, claim.Renew, claim.RecordOwn, claim.ResolveComplete, claim.ResolveRetry, claim.Forget, claim.Slide,
		claim.SaveProgress:
	}
	return false
}
