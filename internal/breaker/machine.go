package breaker

import "time"

// Rules of the machine.
const (
	// failuresMin is how many trips in a row must be left unanswered. Two are
	// enough because silenceMin asks for more than a number: one trip alone may
	// be one slow key.
	failuresMin = 2
	// outageMin is for how long next to nothing must have been answered. A
	// failover that drops all connections at once, and takes new ones soon,
	// opens nothing.
	outageMin = time.Second
	// successOneIn is the part of a run's trips (one in answeredShare) that may
	// be answered without ending the run.
	successOneIn = 10
	// streakTimeout ends a run when nobody asked for so long: two failures hours
	// apart are no outage.
	streakTimeout = 10 * time.Second
	// probeIntervalMin and probeLast bound the time from one probe to the next, which
	// doubles from the one to the other; half of it is jitter. Who is back is
	// met within probeLast.
	probeIntervalMin = 250 * time.Millisecond
	probeIntervalMax = 1500 * time.Millisecond
	// probeTimeout is how long a probe may take while another one is under way.
	// That one may take as long as any trip, so that who is slow is found to
	// answer; these must be over when the next is due, so that probes whose
	// packets are lost do not keep later ones from being sent.
	probeTimeout = 500 * time.Millisecond
)

// machine decides when the other side counts as away: by what became of trips, and
// when. It holds no clock, no lock and no randomness: where it needs a draw,
// jitter is one from [0, 1). Times are since any instant.
type machine struct {
	open        bool
	lastSuccess time.Duration // when the other side answered last
	closedAt    time.Duration // when the last outage ended

	// The run of trips without an answer, while closed.
	failed, succeeded int
	streakStart       time.Duration // the first of them began, but not before heard
	lastFailure       time.Duration // the last of them ended

	// Probes, while open.
	interval       time.Duration // between the last one and the next
	admitted       time.Duration // when the last one was admitted
	next           time.Duration // when the next one is due
	probePending   bool          // one was let in and its trip has not begun
	probesInFlight int           // their trips that are under way
}

// state is what the machine shows of itself.
func (m *machine) state() State {
	switch {
	case !m.open:
		return Closed
	case m.probePending || m.probesInFlight > 0:
		return HalfOpen
	}
	return Open
}

// admission is what becomes of claims that want to ask.
type admission uint8

const (
	refused    admission = iota // not asked
	allowed                     // as long as it takes
	probeFull                   // asks, and shows whether the other side is back
	probeShort                  // as probes, but for no longer than probeTimeout
)

func (a admission) isProbe() bool { return a == probeFull || a == probeShort }

// admit decides about a call with claims. One that is refused is told when to
// come back: when the next probe is due, and up to half an interval later.
func (m *machine) admit(now time.Duration, jitter float64) (admission, time.Duration) {
	switch {
	case !m.open:
		return allowed, 0
	case now < m.next:
		return refused, m.next - now + time.Duration(jitter*float64(m.interval)/2)
	}
	m.probePending, m.admitted = true, now
	m.schedule(now, min(2*m.interval, probeIntervalMax), jitter)
	return probeFull, 0
}

func (m *machine) schedule(now, interval time.Duration, jitter float64) {
	m.interval = interval
	m.next = now + interval/2 + time.Duration(jitter*float64(interval)/2)
}

// begin decides about a trip of claims. While the machine is open there is one
// for each probe that was let in: what was queued before it opened must not wait
// either.
func (m *machine) begin() admission {
	switch {
	case !m.open:
		return allowed
	case !m.probePending:
		return refused
	}
	m.probePending = false
	m.probesInFlight++
	if m.probesInFlight > 1 {
		return probeShort
	}
	return probeFull
}

// end takes note that a trip that was begun as e is over.
func (m *machine) end(a admission) {
	if a.isProbe() {
		m.probesInFlight--
	}
}

// probeFailed restarts the interval if the latest probe outlasted it. Otherwise
// every claim of a sequential caller would be a probe and wait for its timeout.
func (m *machine) probeFailed(began, now time.Duration, jitter float64) {
	if m.open && began >= m.admitted && now >= m.next {
		m.schedule(now, m.interval, jitter)
	}
}

// succeed takes note of a trip that was answered. One is enough to close:
// whoever is let in wrongly loses a wait, as before it opened, and whoever is
// kept out wrongly runs unprotected.
func (m *machine) succeed(now time.Duration) {
	m.lastSuccess = now
	if m.open {
		*m = machine{lastSuccess: now, closedAt: now, probesInFlight: m.probesInFlight}
		return
	}
	if m.failed > 0 {
		m.succeeded++
	}
	if m.succeeded*successOneIn > m.failed+m.succeeded {
		m.failed, m.succeeded = 0, 0
	}
}

// fail takes note of a trip that was not answered, and reports whether that opened
// the machine.
func (m *machine) fail(began, now time.Duration, jitter float64) bool {
	// A call from the last outage can time out long after recovery.
	if m.open || began < m.closedAt {
		return false
	}
	if m.failed == 0 || began-m.lastFailure > streakTimeout {
		m.failed, m.succeeded, m.streakStart = 0, 0, max(began, m.lastSuccess)
	}
	m.failed++
	m.lastFailure = now
	if m.failed < failuresMin || now-m.streakStart < outageMin {
		return false
	}
	m.open, m.probePending = true, false
	m.schedule(now, probeIntervalMin, jitter)
	return true
}
