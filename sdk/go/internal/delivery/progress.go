package delivery

import (
	"math"
	"time"
)

// A message that waits in place has no copy to carry its schedule. Each restart would begin its period
// anew, so frequent deploys would block its key for good. The worker therefore stores numbered retry
// markers, which say how much of the period has passed. A later delivery reads them up to the first free
// number, and continues from there. Unlike a start time, they leave out outages and time without a worker.

const (
	// The interval between markers doubles from the first of these fractions of the period to the second.
	// A delivery that ends at any later moment has recorded at least half of its time, apart from
	// waits for other attempts.
	markerDivisorFirst = 320
	markerDivisorLast  = 20
	markersMax         = 1000
)

// progress is a delivery's way through the retry markers of its event.
type progress struct {
	count int       // the markers that it has read or stored
	began UnixMilli // its first failure that counts
	// inherited is the part of the period that passed in earlier deliveries. The next marker is due when
	// this one has added own to it.
	inherited, own time.Duration
}

// progressIsDue follows each failure that counts.
func (m *machine) progressIsDue() bool {
	if m.progress.began == 0 {
		m.progress = progress{began: unixMilli(m.in.Now), inherited: m.elapsed(), own: m.policy.RetryPeriod / markerDivisorFirst}
	}
	return m.untilProgress() <= 0 && !m.in.Stopping
}

func (m *machine) elapsed() time.Duration { return m.in.Now.Sub(m.Schedule.Since) }

// untilProgress returns the time until the next marker is due. After an unknown outcome, even a message
// that may be parked waits in place for its lease.
func (m *machine) untilProgress() time.Duration {
	p := &m.progress
	carried := m.Origin == DeadLetters || m.mayPark() && (m.Origin == Parking || m.Schedule.Costly == 0)
	if carried || p.own == 0 || p.count == markersMax || p.inherited+p.own > m.policy.RetryPeriod {
		return math.MaxInt64
	}
	return p.inherited + p.own - m.elapsed()
}

func (m *machine) recordProgress(phase Phase) {
	m.await(phase, Effect{Kind: RecordProgress, Number: m.progress.count + 1, Delay: m.elapsed()})
}

// addProgress applies the result of RecordProgress, and reports whether the next marker must be read too.
func (m *machine) addProgress() (more bool) {
	p, period := &m.progress, m.policy.RetryPeriod
	if m.in.Kind == Found || m.in.Kind == Absent {
		p.count++
	}
	// A later marker is this delivery's own, or a duplicate's that covers the same time.
	earlier := m.in.Kind == Found && unixMilli(m.in.At) < p.began
	credit := min(m.in.Elapsed, period) - p.inherited
	if earlier && credit > 0 {
		m.Schedule = m.Schedule.credited(m.policy, credit, m.in.Now)
		p.inherited += credit
	}
	own := m.elapsed() - p.inherited
	p.own = own + min(max(own, period/markerDivisorFirst), period/markerDivisorLast)
	return earlier && p.count < markersMax && !m.in.Stopping
}
