package breaker

import "time"

const (
	// The circuit breaker opens when a failure streak has failuresMin failures and has lasted
	// outageMin. One slow request or a quick failover therefore does not open it.
	failuresMin = 2
	outageMin   = time.Second
	// A streak tolerates a few successes. It ends once more than one in successOneIn of its round
	// trips have succeeded.
	successOneIn = 10
	// A streak also ends after streakTimeout without a failure, because two failures that are far
	// apart are not an outage.
	streakTimeout = 10 * time.Second
	// An open breaker lets single calls through as probes. The interval between them doubles from
	// the minimum to the maximum. The maximum bounds how late a recovery is noticed. Jitter
	// shortens each interval by up to half.
	probeIntervalMin = 250 * time.Millisecond
	probeIntervalMax = 1500 * time.Millisecond
	// probeTimeout is a short timeout for a probe that starts while an earlier one is still
	// waiting. Without it, probes whose packets were lost could hang and block further ones. A
	// probe that starts alone keeps its caller's timeout, so that a peer that is merely slow can
	// answer.
	probeTimeout = 500 * time.Millisecond
)

// machine is the breaker's state machine. It checks each call twice: in machine.admit before the
// call is queued, and in machine.begin when it is sent. The machine has no clock, lock or random
// source. Callers pass times as offsets from a fixed instant, and jitter in [0, 1).
type machine struct {
	confirm     bool // see Config.Confirm
	open        bool
	lastSuccess time.Duration
	closedAt    time.Duration // when the last outage ended

	// The current failure streak, while closed.
	failed, succeeded int
	streakStart       time.Duration // start of the first failed round trip, or lastSuccess if later
	firstFailure      time.Duration // end of the first failed round trip
	lastFailure       time.Duration // end of the latest failed round trip

	// Probes, while open.
	interval       time.Duration // current interval between probes
	admitted       time.Duration // when the last probe was admitted
	next           time.Duration // when the next probe is due
	probePending   bool          // a probe was admitted but has not begun
	probesInFlight int
}

func (m *machine) state() State {
	switch {
	case !m.open:
		return Closed
	case m.probePending || m.probesInFlight > 0:
		return HalfOpen
	}
	return Open
}

type admission uint8

const (
	refused    admission = iota // not sent
	allowed                     // sent normally
	probeFull                   // sent as a probe with the caller's timeout
	probeShort                  // sent as a probe with probeTimeout
)

func (a admission) isProbe() bool { return a == probeFull || a == probeShort }

// admit decides whether a call may be queued. A refused call gets a retry delay: the time until the
// next probe, plus up to half an interval.
func (m *machine) admit(now time.Duration, jitter float64) (admission, time.Duration) {
	switch {
	case !m.open:
		return allowed, 0
	case m.confirm && now-m.next > streakTimeout:
		// The outage may have ended long ago. A lone probe could meet one frozen server, and fail all claims.
		m.succeed(now)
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

// begin decides whether a queued call may be sent. An open breaker lets one through only if admit
// has let in a probe. It refuses the rest, including calls that were queued before it opened.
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

func (m *machine) end(a admission) {
	if a.isProbe() {
		m.probesInFlight--
	}
}

// probeFailed restarts the wait for the next probe, if the failed probe used up that wait. Suppose
// that probes are due every second, but take 5 s to time out. A caller that makes one call at a
// time would otherwise always find a probe due, and wait 5 s instead of failing fast.
func (m *machine) probeFailed(began, now time.Duration, jitter float64) {
	if m.open && began >= m.admitted && now >= m.next {
		m.schedule(now, m.interval, jitter)
	}
}

// succeed records a response. One is enough to close the breaker: closing too early costs only a
// timeout, while staying open too long lets events run unprotected.
func (m *machine) succeed(now time.Duration) {
	m.lastSuccess = now
	if m.open {
		*m = machine{confirm: m.confirm, lastSuccess: now, closedAt: now, probesInFlight: m.probesInFlight}
		return
	}
	if m.failed > 0 {
		m.succeeded++
	}
	if m.succeeded*successOneIn > m.failed+m.succeeded {
		m.failed, m.succeeded = 0, 0
	}
}

// fail records a round trip without a response and reports whether it opened the breaker.
func (m *machine) fail(began, now time.Duration, jitter float64) bool {
	// Ignore a call that began during the previous outage. It can time out long after the recovery.
	if m.open || began < m.closedAt {
		return false
	}
	if m.failed == 0 || began-m.lastFailure > streakTimeout {
		m.failed, m.succeeded, m.streakStart, m.firstFailure = 0, 0, max(began, m.lastSuccess), now
	}
	m.failed++
	m.lastFailure = now
	since := m.streakStart
	if m.confirm {
		since = m.firstFailure
	}
	if m.failed < failuresMin || now-since < outageMin {
		return false
	}
	m.open, m.probePending = true, false
	m.schedule(now, probeIntervalMin, jitter)
	return true
}
