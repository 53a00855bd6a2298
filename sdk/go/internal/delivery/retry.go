package delivery

import (
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// inPlaceMax is the longest wait for which the worker keeps a message that it could park.
const inPlaceMax = 16 * time.Second

// failure is the handler's latest.
type failure struct {
	late            time.Duration // how long after its scheduled time the run began
	costly, atFault bool
	excused         bool // an outage explains it
}

// fail handles a handler's error. An Unavailable error never counts, so it never dead-letters a message.
func (m *machine) fail() {
	m.Failures++
	m.backoff.waits = 0
	m.failure = failure{late: m.in.At.Sub(m.Schedule.Next), costly: m.in.Costly, atFault: m.in.AtFault}
	switch {
	case m.in.Kind == Unavailable:
		m.excuseFailure()
	case m.in.Counts && m.policy.MaxAttempts == 1 && m.policy.DetectOutages:
		// The first failure of an outage would dead-letter its message, so give other events time to fail too.
		m.wait(CheckingOutage, min(m.policy.RetryDelay/2, PauseDelayMax))
	default:
		m.countFailure(m.in.Counts)
	}
}

func (m *machine) countFailure(counts bool) {
	// A bad message must not use other events' outages to run more often than MaxAttempts.
	mustCount := m.policy.RetryPeriod > 0 && m.failure.atFault && m.failure.costly
	if !counts && !mustCount {
		m.excuseFailure()
		return
	}
	m.Schedule = m.Schedule.failed(m.policy, m.failure, m.in.Now, m.in.Random)
	m.Schedule.Attempt, m.Schedule.AtFault = m.evidence.attempt, m.failure.atFault
	if m.progressIsDue() {
		m.recordProgress(RecordingFailure)
		return
	}
	m.afterCountedFailure()
}

func (m *machine) afterCountedFailure() {
	if m.Schedule.exhausted(m.policy, m.in.Now) {
		m.deadLetter(handlerFailed)
		return
	}
	m.signal(LogFailure)
	m.saveSchedule()
}

// retry follows a failure once it is recorded. After one that an outage explains, only a crowded worker
// parks the message, even while it stops.
func (m *machine) retry() {
	switch excused := m.failure.excused; {
	case excused && m.in.Crowded && m.Origin == Source && !m.keepsPlace():
		m.park(ForRoom)
	case excused:
		m.retryExcused()
	case m.in.Cancelled:
		m.giveUp()
	case m.policy.RetryPeriod > 0:
		m.awaitSchedule()
	default:
		m.retryIn(m.Schedule.Next.Sub(m.in.Now))
	}
}

// excuseFailure handles a failure that an outage explains.
func (m *machine) excuseFailure() {
	m.failure.excused = true
	if !m.failure.atFault { // the earlier failures were probably the start of this outage
		m.Schedule, m.progress = Schedule{}, progress{}
	}
	m.Schedule.Attempt, m.Schedule.AtFault = m.evidence.attempt, m.failure.atFault
	m.signal(LogExcusedFailure | Yield)
	m.saveSchedule()
}

func (m *machine) retryExcused() {
	first := m.policy.RetryDelay
	m.retryIn(backoff.EqualJitter(first, max(first, RetryDelayMax), m.Failures-1, m.in.Random))
}

// retryIn waits in place. During an outage, the detector's probe interval replaces the delay.
func (m *machine) retryIn(delay time.Duration) {
	m.signal(Yield)
	switch {
	case m.in.Stopping:
		m.giveUp() // the message is released to the broker, for the next worker
	case m.in.Outage:
		m.await(Backoff, Effect{Kind: AwaitProbe})
	default:
		m.waitForRun(Backoff, delay)
	}
}

// awaitSchedule waits for the next run. For a long wait, it parks the message if the order allows that.
func (m *machine) awaitSchedule() {
	long := m.Schedule.Next.Sub(m.in.Now) > inPlaceMax
	beforeLastTry := m.CrashCopy && !m.Ran && m.copyable && !m.unparkable
	if long && (m.mayPark() || beforeLastTry) {
		m.park(ForRetry)
		return
	}
	m.waitInPlace()
}

func (m *machine) waitInPlace() {
	m.signal(Yield)
	untilRun := m.Schedule.Next.Sub(m.in.Now)
	if untilMarker := m.untilProgress(); untilMarker < untilRun {
		m.waitForRun(Scheduled, untilMarker)
		return
	}
	m.waitForRun(Backoff, untilRun)
}

func (m *machine) waitForRun(phase Phase, d time.Duration) {
	m.await(phase, Effect{Kind: Wait, Delay: d, Watched: m.keepsPlace()})
}

func (m *machine) afterProgress() {
	switch more := m.addProgress(); {
	case more:
		m.recordProgress(m.Phase)
	case m.Phase == RecordingFailure:
		m.afterCountedFailure()
	default:
		m.waitInPlace()
	}
}
